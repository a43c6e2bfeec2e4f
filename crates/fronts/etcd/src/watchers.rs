//! Distributes events to the watchers of all clients. `watch` builds a client's stream on top of
//! this module.
//!
//! Regardless of the number of watchers, the store serves one watch of the whole keyspace, and a
//! second while watchers catch up from history. The hub routes each event to the watchers of its
//! key, which share its encoding. While no client watches, both readers are idle.
//!
//! ```text
//! store ──▶ head reader ──────┐                     ┌──▶ outbox ──▶ client stream
//!       ──▶ history reader ───┴──▶ hub ──▶ index ───┴──▶ outbox ──▶ client stream
//! ```
//!
//! A client's outbox is bounded in bytes. Once it is full, the client's watchers *lag*: they
//! receive nothing until it drains, and then catch up from history. A slow client therefore does
//! not delay other clients.

mod hub;
mod outbox;
mod reader;
mod shared_event;
#[cfg(test)]
mod tests;
mod waiter;

pub(crate) use hub::{HubSubscription, RangeWatcher, WatchHub};
pub(crate) use outbox::{OutboxItem, WatchOutbox};
pub(crate) use shared_event::SharedEvent;
pub(crate) use waiter::ChangeWaiter;
