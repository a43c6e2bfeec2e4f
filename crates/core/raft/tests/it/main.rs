//! Tests of Raft's public API.

mod codec;
mod handlers;
mod random_messages;
mod safety;
mod simulation;
mod slow_link;
mod trace;
