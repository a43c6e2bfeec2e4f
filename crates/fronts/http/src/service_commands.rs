//! Handlers that scale a service, promote or abort its rollout, and start or cancel a task's runs.

use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use http::StatusCode;
use synod_api::{PromoteBody, RolloutChange, RunBody, RunResponse, ScaleBody, ScaleResponse};
use synod_rest::{Json, JsonBody, Problem, ProblemKind, ServiceName, check_name, path_problem};
use synod_sys::clock::now_ms;

use crate::api::AdminApi;

type AcceptedResult<T> = Result<(StatusCode, Json<T>), Problem>;

fn accepted<T>(body: T) -> (StatusCode, Json<T>) {
    (StatusCode::ACCEPTED, Json(body))
}

pub(crate) async fn scale(
    State(api): State<AdminApi>,
    name: ServiceName,
    JsonBody(body): JsonBody<ScaleBody>,
) -> AcceptedResult<ScaleResponse> {
    let from = api.jobs().scale(&name.app, &name.service, body.instances, now_ms()).await?;
    Ok(accepted(ScaleResponse { from, to: body.instances }))
}

pub(crate) async fn promote(
    State(api): State<AdminApi>,
    name: ServiceName,
    JsonBody(body): JsonBody<PromoteBody>,
) -> AcceptedResult<RolloutChange> {
    let rollout = api.jobs().promote_rollout(&name.app, &name.service, body.full).await?;
    Ok(accepted(RolloutChange { id: rollout.id, description: rollout.describe() }))
}

pub(crate) async fn abort(
    State(api): State<AdminApi>,
    name: ServiceName,
) -> AcceptedResult<RolloutChange> {
    let rollout = api.jobs().abort_rollout(&name.app, &name.service).await?;
    Ok(accepted(RolloutChange { id: rollout.id, description: rollout.describe() }))
}

pub(crate) async fn start_run(
    State(api): State<AdminApi>,
    name: ServiceName,
    JsonBody(body): JsonBody<RunBody>,
) -> AcceptedResult<RunResponse> {
    let number = api.jobs().start_run(&name.app, &name.service, &body.args, now_ms()).await?;
    Ok(accepted(RunResponse { number }))
}

pub(crate) async fn cancel_run(
    State(api): State<AdminApi>,
    path: Result<Path<(String, String, u64)>, PathRejection>,
) -> AcceptedResult<RunResponse> {
    let Path((app, task, number)) = path.map_err(path_problem)?;
    check_name("app", &app, ProblemKind::AppNotFound)?;
    check_name("service", &task, ProblemKind::ServiceNotFound)?;
    api.jobs().cancel_run(&app, &task, number).await?;
    Ok(accepted(RunResponse { number }))
}
