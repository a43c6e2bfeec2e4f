//! Has the daemon plan or apply an app, also one of an earlier release.

use std::fs;
use std::path::Path;

use anyhow::Result;
use synod_api::ApplyRequest;
use synod_cli_session::Session;
use synod_client::{AdminClient, ResponseFuture};
use synod_datadir::StoreChoice;
use synod_jobs::ApplyPlan;
use synod_operation::{Failure, FailureKind, kind_of};
use synod_spec::App;

/// [`AdminClient::plan_app`] or [`AdminClient::apply_app`].
type Route = for<'a> fn(&'a AdminClient, &ApplyRequest) -> ResponseFuture<'a, ApplyPlan>;

/// What the daemon answers, also where the manifest has moved since the last time.
pub(super) async fn ask(
    session: &Session,
    client: &AdminClient,
    route: Route,
    call: &mut ApplyRequest,
) -> Result<ApplyPlan> {
    match send(session, client, route, call).await {
        Err(error)
            if kind_of(&error) == FailureKind::Conflict
                && error.to_string().contains("[SYN-0002]") =>
        {
            let apps = client.list_apps().await?;
            let known = apps.iter().find(|known| known.app == call.apply.app.name);
            match known {
                Some(known) if has_moved(session, &known.path, &call.apply.app)? => {
                    call.apply.force = true;
                    send(session, client, route, call).await
                }
                _ => Err(error),
            }
        }
        answer => answer,
    }
}

async fn send(
    session: &Session,
    client: &AdminClient,
    route: Route,
    call: &mut ApplyRequest,
) -> Result<ApplyPlan> {
    loop {
        let answer = route(client, call).await;
        let Err(error) = answer else { return answer };
        let is_refused =
            |field: &str| error.to_string().contains(&format!("unknown field `{field}`"));
        // Only what the first release does not know is sent with a format.
        if is_refused("format") {
            let message = "the daemon that runs is of an earlier release, which knows neither `data` nor \
                           `update`; nothing was changed. `synod daemon restart` finishes the upgrade and \
                           keeps every instance running [SYN-0012]";
            return Err(Failure::new(FailureKind::Failed, message).into());
        } else if is_refused("surroundings") && call.caller_env.is_some() {
            // One of the first release gives instances its own environment.
            call.caller_env = None;
        } else if is_refused("on_save") && call.apply.on_save {
            // One that starts on each save what was stopped.
            call.apply.on_save = false;
        } else if is_refused("sources") && !call.apply.sources.is_empty() {
            session.terminal.say(
                "the daemon that runs is of an earlier release, which does not see edited files: `synod restart \
                 SERVICE` runs them. `synod daemon restart` finishes the upgrade and keeps every instance \
                 running [SYN-0012]",
            );
            call.apply.sources.clear();
        } else {
            return Err(error);
        }
    }
}

/// Whether the app that runs from the manifest at `known` runs from what is the same one under another path, or
/// was, until it was moved.
pub(super) fn has_moved(session: &Session, known: &Path, app: &App) -> Result<bool> {
    Ok(match fs::canonicalize(known) {
        Ok(path) => fs::canonicalize(&app.path).is_ok_and(|own| own == path),
        // With a store elsewhere it may be a file of another machine.
        Err(_) => !matches!(StoreChoice::load(&session.data_dir)?, StoreChoice::External(_)),
    })
}
