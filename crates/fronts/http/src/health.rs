//! The daemon itself: how it is, which version, and its end.

use axum::extract::State;
use http::StatusCode;
use synod_api::{DaemonHealth, ShutdownParams, ShutdownResponse, VersionResponse};
use synod_jobs::{AppReadError, AppState};
use synod_rest::{Json, Params, Problem};
use synod_task::TaskKind;

use crate::api::Api;

pub(crate) async fn health(State(api): State<Api>) -> Json<DaemonHealth> {
    Json(DaemonHealth { info: api.health().clone(), rejected: api.rejected() })
}

pub(crate) async fn version(State(api): State<Api>) -> Json<VersionResponse> {
    Json(VersionResponse { version: api.health().version.clone() })
}

pub(crate) async fn shutdown(
    State(api): State<Api>,
    Params(query): Params<ShutdownParams>,
) -> Result<(StatusCode, Json<ShutdownResponse>), Problem> {
    let stopping = !query.if_idle || is_deserted(&api).await?;
    if stopping {
        tracing::info!("shutdown was asked for");
        api.request_shutdown();
    } else if api.ends_when_idle() {
        // The last apps may be on their way out, and then nobody asks again.
        api.tasks().spawn(TaskKind::transient("idle-end"), end_with_the_last(api.clone()));
    }
    Ok((StatusCode::ACCEPTED, Json(ShutdownResponse { stopping })))
}

/// Whether the daemon runs for its apps only, and has none. Then it takes none any more.
async fn is_deserted(api: &Api) -> Result<bool, AppReadError> {
    // No app comes between the look and the end.
    let mut is_deserted = api.is_deserted().write().await;
    *is_deserted |= api.ends_when_idle() && api.jobs().apps().await?.is_empty();
    if *is_deserted {
        api.surroundings().clear();
    }
    Ok(*is_deserted)
}

/// Has the daemon end when the apps that are being taken down have gone, unless others stay.
async fn end_with_the_last(api: Api) -> Result<(), AppReadError> {
    for app in api.jobs().apps().await? {
        let mut watch = api.jobs().watch_status(&app.app).await?;
        while let Some(status) = watch.next().await? {
            if status.state == AppState::Run {
                return Ok(());
            }
        }
    }
    if is_deserted(&api).await? {
        api.request_shutdown();
    }
    Ok(())
}
