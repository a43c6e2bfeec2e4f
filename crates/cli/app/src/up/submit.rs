//! Has the daemon plan or apply an app, also one of an earlier release.

use std::fs;
use std::path::Path;

use anyhow::Result;
use synod_api::ApplyRequest;
use synod_cli_session::CliSession;
use synod_client::{AdminClient, ResponseFuture};
use synod_datadir::StoreChoice;
use synod_jobs::ApplyPlan;
use synod_operation::{Failure, FailureKind, kind_of};
use synod_spec::App;

/// [`AdminClient::plan_app`] or [`AdminClient::apply_app`].
type PlanRoute = for<'a> fn(&'a AdminClient, &ApplyRequest) -> ResponseFuture<'a, ApplyPlan>;

/// What the daemon answers, also where the manifest has moved since the last time.
pub(super) async fn submit(
    session: &CliSession,
    client: &AdminClient,
    route: PlanRoute,
    request: &mut ApplyRequest,
) -> Result<ApplyPlan> {
    match send_with_fallbacks(session, client, route, request).await {
        Err(error)
            if kind_of(&error) == FailureKind::Conflict
                && error.to_string().contains("[SYN-0002]") =>
        {
            let apps = client.list_apps().await?;
            let existing = apps.iter().find(|existing| existing.app == request.apply.app.name);
            match existing {
                Some(existing) if has_moved(session, &existing.path, &request.apply.app)? => {
                    request.apply.force = true;
                    send_with_fallbacks(session, client, route, request).await
                }
                _ => Err(error),
            }
        }
        response => response,
    }
}

async fn send_with_fallbacks(
    session: &CliSession,
    client: &AdminClient,
    route: PlanRoute,
    request: &mut ApplyRequest,
) -> Result<ApplyPlan> {
    loop {
        let response = route(client, request).await;
        let Err(error) = response else { return response };
        let is_unknown_field =
            |field: &str| error.to_string().contains(&format!("unknown field `{field}`"));
        // Only what the first release does not know is sent with a format.
        if is_unknown_field("format") {
            let message = "the daemon that runs is of an earlier release, which knows neither `data` nor \
                           `update`; nothing was changed. `synod daemon restart` finishes the upgrade and \
                           keeps every instance running [SYN-0012]";
            return Err(Failure::new(FailureKind::Failed, message).into());
        } else if is_unknown_field("surroundings") && request.caller_env.is_some() {
            // One of the first release gives instances its own environment.
            request.caller_env = None;
        } else if is_unknown_field("on_save") && request.apply.on_save {
            // One that starts on each save what was stopped.
            request.apply.on_save = false;
        } else if is_unknown_field("sources") && !request.apply.sources.is_empty() {
            session.terminal.info(
                "the daemon that runs is of an earlier release, which does not see edited files: `synod restart \
                 SERVICE` runs them. `synod daemon restart` finishes the upgrade and keeps every instance \
                 running [SYN-0012]",
            );
            request.apply.sources.clear();
        } else {
            return Err(error);
        }
    }
}

/// Whether the app that runs from the manifest at `known` runs from what is the same one under another path, or
/// was, until it was moved.
pub(super) fn has_moved(session: &CliSession, existing: &Path, app: &App) -> Result<bool> {
    Ok(match fs::canonicalize(existing) {
        Ok(path) => fs::canonicalize(&app.path).is_ok_and(|current| current == path),
        // With a store elsewhere it may be a file of another machine.
        Err(_) => !matches!(StoreChoice::load(&session.data_dir)?, StoreChoice::External(_)),
    })
}
