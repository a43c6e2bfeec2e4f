//! Includes the watch hub's source files, without the client streams.

#[path = "../../src/watchers/hub.rs"]
mod hub;
#[path = "../../src/watchers/outbox.rs"]
mod outbox;
#[path = "../../src/watchers/reader.rs"]
mod reader;
#[path = "../../src/watchers/shared_event.rs"]
mod shared_event;
#[path = "../../src/watchers/waiter.rs"]
mod waiter;

pub(crate) use hub::WatchHub;
pub(crate) use waiter::ChangeWaiter;
