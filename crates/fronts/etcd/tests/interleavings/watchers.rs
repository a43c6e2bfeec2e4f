//! Includes the watch hub's source files, without the client streams.

#[path = "../../src/watchers/change.rs"]
mod change;
#[path = "../../src/watchers/hub.rs"]
mod hub;
#[path = "../../src/watchers/outbox.rs"]
mod outbox;
#[path = "../../src/watchers/reader.rs"]
mod reader;
#[path = "../../src/watchers/waiting.rs"]
mod waiting;

pub(crate) use hub::WatchHub;
pub(crate) use waiting::ChangeWaiter;
