//! The API that apps call at `$SYNOD_URL`: events, keys, subscriptions, sagas and configurations.
//!
//! Most handlers are mounted twice. [`AppFront`] serves them at `/v1`, where the token identifies the app. The admin API
//! serves [`AppApi::admin_routes`], where the path does.
//!
//! These routes are hot. The entry points are not generic, so the handlers are compiled in this optimised crate.

mod config;
mod config_feed;
mod events;
mod front;
mod peer_routes;
mod pod_callers;
mod prefetch;
mod relay;
mod router;
mod sagas;
mod scope;
mod state;
mod subscriptions;

pub use front::AppFront;
pub use pod_callers::PodCallers;
pub use relay::{AppRelay, standby_routes, standby_sender};
#[cfg(feature = "schema")]
pub use router::{config_operations, operations};
pub use state::{AppApi, WAITS_MAX};
