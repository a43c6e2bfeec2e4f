//! Handlers that list, rebuild and prune read models.

use axum::extract::State;
use http::StatusCode;
use synod_api::ProjectionChange;
use synod_events::ProjectionStatus;
use synod_rest::{AppName, Json, Problem, ProblemKind, ServiceName};

use crate::api::AdminApi;

pub(crate) async fn list(
    State(api): State<AdminApi>,
    AppName(app): AppName,
) -> Result<Json<Vec<ProjectionStatus>>, Problem> {
    Ok(Json(api.app_api().projections().list(&app).await?))
}

pub(crate) async fn rebuild(
    State(api): State<AdminApi>,
    name: ServiceName,
) -> Result<(StatusCode, Json<ProjectionChange>), Problem> {
    if api.daemon_info().kubernetes.is_some() {
        let detail = "a read model cannot be rebuilt in place on Kubernetes; deploy it under a new \
             service name with a new subscription, and remove the old service once the new one has \
             caught up";
        return Err(Problem::new(ProblemKind::Unsupported, detail));
    }
    let node = &api.daemon_info().node;
    api.app_api().projections().rebuild(&name.app, &name.service, node).await?;
    let removed_before = api.app_api().projections().removed_before(&name.app).await?;
    Ok((StatusCode::ACCEPTED, Json(ProjectionChange { done: true, removed_before })))
}

pub(crate) async fn abort(
    State(api): State<AdminApi>,
    name: ServiceName,
) -> Result<Json<ProjectionChange>, Problem> {
    let reason = "aborted by `synod projection abort`";
    let done = api.jobs().abort_rebuild(&name.app, &name.service, reason).await?;
    Ok(Json(ProjectionChange { done, removed_before: None }))
}

pub(crate) async fn prune(
    State(api): State<AdminApi>,
    name: ServiceName,
) -> Result<Json<ProjectionChange>, Problem> {
    let done = api.jobs().prune_rebuild(&name.app, &name.service).await?;
    Ok(Json(ProjectionChange { done, removed_before: None }))
}
