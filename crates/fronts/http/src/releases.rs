//! Handlers that list, show and compare releases.

use axum::extract::{FromRequestParts, Path, State};
use http::request::Parts;
use synod_api::{ReleaseDiffParams, ReleaseList};
use synod_releases::{Release, ReleaseDiff, ReleaseError, UsedDigests};
use synod_rest::{AppName, Json, Problem, ProblemKind, QueryParams, check_name, path_problem};

use crate::api::AdminApi;

pub(crate) async fn list(
    State(api): State<AdminApi>,
    AppName(app): AppName,
) -> Result<Json<ReleaseList>, Problem> {
    Ok(Json(ReleaseList { releases: api.deployer().releases().list(&app).await? }))
}

pub(crate) async fn list_digests(
    State(api): State<AdminApi>,
) -> Result<Json<UsedDigests>, Problem> {
    Ok(Json(api.deployer().releases().used_digests().await?))
}

pub(crate) async fn show(
    State(api): State<AdminApi>,
    ReleasePath(app, number): ReleasePath,
) -> Result<Json<Release>, Problem> {
    Ok(Json(api.deployer().releases().get(&app, Some(number)).await?))
}

pub(crate) async fn diff(
    State(api): State<AdminApi>,
    ReleasePath(app, number): ReleasePath,
    QueryParams(params): QueryParams<ReleaseDiffParams>,
) -> Result<Json<ReleaseDiff>, Problem> {
    let to = api.deployer().releases().get(&app, Some(number)).await?;
    let from = match (params.from, number) {
        (Some(from), _) => from,
        (None, ..=1) => return Err(ReleaseError::NoEarlierRelease { app }.into()),
        (None, number) => number - 1,
    };
    let from = api.deployer().releases().get(&app, Some(from)).await?;
    Ok(Json(ReleaseDiff::load(&from, &to, api.deployer().configs()).await?))
}

/// The app and the release number in a request's path.
pub(crate) struct ReleasePath(String, u64);

#[cfg(test)]
impl synod_rest::openapi::OperationPart for ReleasePath {}

impl<S: Send + Sync> FromRequestParts<S> for ReleasePath {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let path = Path::<(String, u64)>::from_request_parts(parts, state).await;
        let Path((app, number)) = path.map_err(path_problem)?;
        check_name("app", &app, ProblemKind::AppNotFound)?;
        Ok(Self(app, number))
    }
}
