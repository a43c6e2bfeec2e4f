//! The watchers of all clients. `watch` serves one client's stream with them.
//!
//! However many watchers there are, the store serves one watch of the whole keyspace, the *hub*'s,
//! and one more while somebody catches up with the past. The hub gives each event to the watchers
//! whose keys it changed; what they share is encoded once. While no client watches, nobody reads.
//!
//! ```text
//! store ──▶ head reader ───┐                     ┌──▶ outbox ──▶ stream of a client
//!       ──▶ past reader ───┴──▶ hub ──▶ index ───┴──▶ outbox ──▶ stream of a client
//! ```
//!
//! A client's outbox holds a bounded number of bytes. Past it the client's watchers *lag*: they get
//! nothing more until the outbox has room again, and then go on from the history. So a slow client
//! costs the others nothing.

mod change;
mod hub;
mod outbox;
mod reader;
#[cfg(test)]
mod tests;
mod waiting;

pub(crate) use change::SharedEvent;
pub(crate) use hub::{HubSubscription, RangeWatcher, WatchHub};
pub(crate) use outbox::{OutboxItem, WatchOutbox};
pub(crate) use waiting::ChangeWaiter;
