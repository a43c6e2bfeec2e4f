//! Tests of event delivery, with an in-memory store and tokio's paused clock.

mod checkpoints;
mod delivery_service;
mod harness;
mod pending_work;
mod pull;
mod quota;
mod rebuilds;
mod restart;
mod retention;
mod skipping;
mod time;
mod timer_order;
mod updates;
