//! Raft through its public API.

mod codec;
mod handlers;
mod network;
mod nonsense;
mod safety;
mod slow_link;
mod trace;
