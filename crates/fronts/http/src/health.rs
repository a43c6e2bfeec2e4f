//! Handlers for the daemon's health, version and shutdown.

use axum::extract::State;
use http::StatusCode;
use synod_api::{DaemonHealth, ShutdownParams, ShutdownResponse, VersionResponse};
use synod_jobs::{AppReadError, AppState};
use synod_rest::{Json, Problem, QueryParams};
use synod_task::TaskKind;

use crate::api::AdminApi;

pub(crate) async fn health(State(api): State<AdminApi>) -> Json<DaemonHealth> {
    let confinement_error =
        api.deps().gateway.as_ref().and_then(|gateway| gateway.confinement_error());
    Json(DaemonHealth {
        info: api.daemon_info().clone(),
        rejected: api.rejected_objects(),
        confinement_error,
    })
}

pub(crate) async fn version(State(api): State<AdminApi>) -> Json<VersionResponse> {
    Json(VersionResponse { version: api.daemon_info().version.clone() })
}

pub(crate) async fn shutdown(
    State(api): State<AdminApi>,
    QueryParams(query): QueryParams<ShutdownParams>,
) -> Result<(StatusCode, Json<ShutdownResponse>), Problem> {
    let stopping = !query.if_idle || mark_exiting_if_idle(&api).await?;
    if stopping {
        tracing::info!("shutdown requested");
        api.request_shutdown();
    } else if api.exits_when_idle() {
        // The last apps may still be stopping, and the client will not repeat its request.
        api.tasks().spawn(TaskKind::transient("idle-end"), exit_after_last_app(api.clone()));
    }
    Ok((StatusCode::ACCEPTED, Json(ShutdownResponse { stopping })))
}

/// Marks the daemon as exiting if it exits when idle and has no apps, and returns the mark. An
/// exiting daemon rejects new apps.
async fn mark_exiting_if_idle(api: &AdminApi) -> Result<bool, AppReadError> {
    // The write lock prevents an apply between the check and the mark.
    let mut is_exiting = api.is_exiting().write().await;
    *is_exiting |= api.exits_when_idle() && api.jobs().apps().await?.is_empty();
    if *is_exiting {
        api.environments().clear();
    }
    Ok(*is_exiting)
}

/// Shuts the daemon down once the stopping apps are gone, unless other apps remain.
async fn exit_after_last_app(api: AdminApi) -> Result<(), AppReadError> {
    for app in api.jobs().apps().await? {
        let mut watch = api.jobs().watch_status(&app.app).await?;
        while let Some(status) = watch.next().await? {
            if status.state == AppState::Run {
                return Ok(());
            }
        }
    }
    if mark_exiting_if_idle(&api).await? {
        api.request_shutdown();
    }
    Ok(())
}
