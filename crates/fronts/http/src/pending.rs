//! Reports an app's undelivered events and unfinished sagas, and how a new manifest affects them.

mod saga_notes;

use axum::extract::State;
use synod_api::PendingWork;
use synod_events::Subscriptions;
use synod_jobs::{AppReadError, Jobs};
use synod_rest::{AppName, Json, Problem};
use synod_sagas::{SagaError, Sagas};
use synod_spec::App;

use crate::api::AdminApi;

pub(crate) async fn show(
    State(api): State<AdminApi>,
    AppName(name): AppName,
) -> Result<Json<PendingWork>, Problem> {
    let keyspace = api.existing_keyspace(&name).await?;
    let app = match api.jobs().app(&name).await {
        Err(AppReadError::NotFound(_)) if keyspace.is_some() => None,
        app => Some(app?),
    };
    let Some(keyspace) = keyspace else { return Ok(Json(PendingWork::default())) };
    let running = api.sagas().running(keyspace).await?;
    let mut notes = saga_notes::pending(&running, &api.sagas().backlog(keyspace).await?);
    notes.extend(api.subscriptions().pending_notes(keyspace, app.as_ref()).await?);
    Ok(Json(PendingWork { notes }))
}

/// Describes how applying `app` affects pending events and unfinished sagas.
///
/// A failed check becomes a note, because it must not prevent the deploy.
pub async fn change_notes(
    jobs: &Jobs,
    subscriptions: &Subscriptions,
    sagas: &Sagas,
    app: &App,
) -> Vec<String> {
    let old_app = jobs.app(&app.name).await.ok();
    let events = subscriptions.update_notes(old_app.as_ref(), app).await;
    let sagas = affected_sagas(subscriptions, sagas, old_app.as_ref(), app).await;
    [
        events.unwrap_or_else(|error| vec![format!("cannot check for pending events: {error}")]),
        sagas.unwrap_or_else(|error| vec![format!("cannot check for unfinished sagas: {error}")]),
    ]
    .concat()
}

async fn affected_sagas(
    subscriptions: &Subscriptions,
    sagas: &Sagas,
    old_app: Option<&App>,
    new_app: &App,
) -> Result<Vec<String>, SagaError> {
    // Most deploys affect no saga, and need not read them all.
    let is_harmless = old_app.is_some_and(|old_app| {
        old_app.services.keys().all(|name| new_app.services.contains_key(name))
            && old_app.sagas.iter().all(|(name, saga)| new_app.sagas.get(name) == Some(saga))
    });
    let keyspaces = subscriptions.keyspaces();
    if is_harmless || !keyspaces.exists(&new_app.name).await? {
        return Ok(Vec::new());
    }
    let keyspace = keyspaces.get_or_create(&new_app.name).await?;
    let (running, backlog) = (sagas.running(keyspace).await?, sagas.backlog(keyspace).await?);
    let mut notes = saga_notes::missing_services(&running, &backlog, new_app);
    if let Some(old_app) = old_app {
        notes.extend(saga_notes::changed_definitions(&running, &backlog, old_app, new_app));
    }
    Ok(notes)
}
