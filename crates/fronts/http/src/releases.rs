//! Handlers that list, show and compare releases.

use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use synod_api::{ReleaseDiffParams, ReleaseList};
use synod_releases::{Release, ReleaseDiff, ReleaseError};
use synod_rest::{AppName, Json, Problem, ProblemKind, QueryParams, check_name, path_problem};

use crate::api::AdminApi;

type ReleasePath = Result<Path<(String, u64)>, PathRejection>;

pub(crate) async fn list(
    State(api): State<AdminApi>,
    AppName(app): AppName,
) -> Result<Json<ReleaseList>, Problem> {
    Ok(Json(ReleaseList { releases: api.deployer().releases().list(&app).await? }))
}

pub(crate) async fn show(
    State(api): State<AdminApi>,
    path: ReleasePath,
) -> Result<Json<Release>, Problem> {
    Ok(Json(load(&api, path).await?))
}

pub(crate) async fn diff(
    State(api): State<AdminApi>,
    path: ReleasePath,
    QueryParams(params): QueryParams<ReleaseDiffParams>,
) -> Result<Json<ReleaseDiff>, Problem> {
    let to = load(&api, path).await?;
    let app = &to.manifest.app.name;
    let from = match (params.from, to.summary.number) {
        (Some(from), _) => from,
        (None, ..=1) => return Err(ReleaseError::NoEarlierRelease { app: app.clone() }.into()),
        (None, number) => number - 1,
    };
    let from = api.deployer().releases().get(app, Some(from)).await?;
    Ok(Json(ReleaseDiff::load(&from, &to, api.deployer().configs()).await?))
}

async fn load(api: &AdminApi, path: ReleasePath) -> Result<Release, Problem> {
    let Path((app, number)) = path.map_err(path_problem)?;
    check_name("app", &app, ProblemKind::AppNotFound)?;
    Ok(api.deployer().releases().get(&app, Some(number)).await?)
}
