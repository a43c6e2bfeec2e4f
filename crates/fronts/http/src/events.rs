//! What apps keep in Synod: their events, and what goes with them.
//!
//! The same handlers are mounted twice: at `/v1/...` for an app's programs, whose token says which app is meant, and
//! at `/v1/apps/{app}/...` of the admin API. They ask [`Whose`].

mod again;
mod ahead;
mod answer;
mod commit;
mod groups;
mod keys;
mod list;
mod programs;
mod publish;
mod publisher;
mod query;
mod read;
mod reader;
mod timers;
mod tx;
mod whose;

use axum::Router;
use axum::extract::State;
use axum::routing::{get, post};
use http::StatusCode;

pub(crate) use ahead::Ahead;
pub(crate) use commit::idempotency_key;
pub use programs::ForPrograms;
pub(crate) use whose::Whose;

use crate::api::Api;
use crate::problem::Problem;
use crate::{sagas, subscriptions};

/// The routes, below whatever says which app is meant.
pub(crate) fn routes() -> Router<Api> {
    Router::new()
        .route("/events", get(read::events).post(publish::publish).delete(clear))
        .route("/events/{position}", get(read::event))
        .route("/events/{position}/answer", get(answer::answer))
        .route("/keys", get(keys::list))
        .route("/keys/{*key}", get(keys::get).put(keys::put).delete(keys::delete))
        .route("/streams/{stream}", get(read::stream_of).post(publish::publish_to))
        .route("/timers", get(timers::list).delete(timers::delete))
        .route("/tx", post(tx::run))
        .merge(sagas::routes())
        .merge(subscriptions::routes())
}

async fn clear(State(api): State<Api>, whose: Whose) -> Result<StatusCode, Problem> {
    whose.clear(&api).await.map(|()| StatusCode::NO_CONTENT)
}
