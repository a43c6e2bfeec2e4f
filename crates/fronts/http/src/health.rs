//! The daemon itself: how it is, which version, and its end.

use axum::extract::State;
use http::StatusCode;
use synod_api::{DaemonHealth, ShutdownParams, ShutdownResponse, VersionResponse};
use synod_jobs::{AppReadError, AppState};
use synod_rest::{Json, Problem, QueryParams};
use synod_task::TaskKind;

use crate::api::AdminApi;

pub(crate) async fn health(State(api): State<AdminApi>) -> Json<DaemonHealth> {
    Json(DaemonHealth { info: api.daemon_info().clone(), rejected: api.rejected() })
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
        tracing::info!("shutdown was asked for");
        api.request_shutdown();
    } else if api.exits_when_idle() {
        // The last apps may be on their way out, and then nobody asks again.
        api.tasks().spawn(TaskKind::transient("idle-end"), exit_after_last_app(api.clone()));
    }
    Ok((StatusCode::ACCEPTED, Json(ShutdownResponse { stopping })))
}

/// Whether the daemon runs for its apps only, and has none. Then it takes none any more.
async fn mark_exiting_if_idle(api: &AdminApi) -> Result<bool, AppReadError> {
    // No app comes between the look and the end.
    let mut is_exiting = api.is_exiting().write().await;
    *is_exiting |= api.exits_when_idle() && api.jobs().apps().await?.is_empty();
    if *is_exiting {
        api.environments().clear();
    }
    Ok(*is_exiting)
}

/// Has the daemon end when the apps that are being taken down have gone, unless others stay.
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
