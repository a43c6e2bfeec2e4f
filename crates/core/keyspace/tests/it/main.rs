//! Tests of the state machine's public API.

mod apply;
mod codec;
mod generate;
mod group;
mod history;
mod leases;
mod model;
mod random;
mod session_model;
mod sessions;
mod snapshot;
mod streams;
mod watch_index;
