//! Which keys are watched on a member.

use axum::extract::State;
use synod_api::{WatchedRange, Watchers};
use synod_rest::Json;

use crate::cluster::ClusterApi;

pub(crate) async fn list(State(api): State<ClusterApi>) -> Json<Watchers> {
    let watched = api.cluster().watch_revisions();
    Json(Watchers { watched: watched.map(|all| all.into_iter().map(WatchedRange::from).collect()) })
}
