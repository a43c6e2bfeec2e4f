//! Lists the keys that are watched on this member.

use axum::extract::State;
use synod_api::{WatchList, WatchedRange};
use synod_rest::Json;

use crate::cluster::ClusterApi;

pub(crate) async fn list(State(api): State<ClusterApi>) -> Json<WatchList> {
    let watched = api.cluster().watched_ranges();
    Json(WatchList {
        watched: watched.map(|all| all.into_iter().map(WatchedRange::from).collect()),
    })
}
