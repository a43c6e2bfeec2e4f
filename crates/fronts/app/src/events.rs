//! The routes for an app's events, streams, timers and keys.

pub(crate) mod batcher;
mod commit;
mod dedup;
pub(crate) mod fast_path;
mod fingerprint;
mod keys;
mod list_encoder;
mod lookup;
mod publish;
mod query;
mod read;
mod reader;
mod reply;
mod timers;
mod tx;

use axum::extract::State;
use http::StatusCode;
#[cfg(feature = "schema")]
use synod_rest::openapi::shapes;
use synod_rest::{Problem, routes};

pub(crate) use commit::idempotency_key;

use crate::scope::AppScope;
use crate::state::AppApi;

routes! {
    #[cfg(feature = "schema")]
    AppApi;
    "events" {
        /// Read events
        ///
        /// With `Accept: text/event-stream` the events come as server-sent events.
        list_events: get "/events" => read::events,
            header("Last-Event-ID", "Resumes server-sent events after this position."),
            json::<synod_api::EventPage>(200), text("text/event-stream");
        /// Publish one event or a batch
        publish_events: post "/events" => publish::publish, events(), idempotent();
        /// Delete all events and keys of an app that is down
        ///
        /// Only the admin API does this. `$SYNOD_URL` always refuses it with `app-runs`.
        clear_events: delete "/events" => clear;
        /// Read one event
        show_event: get "/events/{position}" => read::event, json::<synod_events::CloudEvent>(200);
        /// Wait for the reply to an event
        show_answer: get "/events/{position}/answer" => reply::get;
        /// Read the events of a stream
        read_stream: get "/streams/{stream}" => read::stream_events, json::<shapes::StreamEvents>(200);
        /// Append events to a stream, if a condition holds
        append_to_stream: post "/streams/{stream}" => publish::publish_to, events(), idempotent();
        /// List the events that are scheduled for later
        list_timers: get "/timers" => timers::list, json::<synod_api::TimerPage>(200);
        /// Cancel a scheduled event
        cancel_timer: delete "/timers" => timers::delete;
        /// Change events, timers and keys atomically
        run_transaction: post "/tx" => tx::run, idempotent();
    }
    "keys" {
        /// List the names of keys
        list_keys: get "/keys" => keys::list;
        /// Read a key
        get_key: get "/keys/{*key}" => keys::get,
            json::<serde_json::Value>(200), returns_header("ETag", "The key's revision.");
        /// Write a key
        put_key: put "/keys/{*key}" => keys::put, value(), conditional(),
            empty(), returns_header("ETag", "The key's revision.");
        /// Delete a key
        delete_key: delete "/keys/{*key}" => keys::delete, conditional(), empty();
    }
}

async fn clear(State(api): State<AppApi>, scope: AppScope) -> Result<StatusCode, Problem> {
    scope.clear(&api).await.map(|()| StatusCode::NO_CONTENT)
}
