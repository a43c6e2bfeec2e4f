//! Building blocks for controllers on top of the store.
//!
//! A controller keeps all its state in the store, so that it can be killed at any time and resume
//! in another process. Controllers share these parts:
//!
//! - [`VersionedRecord`]: a value with a format version, so that releases can share a store.
//! - [`RangeWatcher`]: lists ranges of keys and then reports each change. [`RecordWatcher`] does
//!   the same for records of one type.
//! - [`LoopCandidate`]: runs a loop in one process of the cluster at a time. Every write is fenced
//!   by its [`Epoch`].
//!
//! ```
//! # use std::{collections::BTreeMap, sync::Arc};
//! # use synod_controller::RangeWatcher;
//! # use synod_store::{EventKind, KeyRange, SYNOD, Store};
//! async fn count(store: Arc<dyn Store>) {
//!     let mut orders = BTreeMap::new();
//!     let mut watcher = RangeWatcher::new(store, SYNOD, [KeyRange::prefix("orders/")]);
//!     loop {
//!         let update = watcher.next().await;
//!         if update.is_snapshot() {
//!             orders.clear();
//!         }
//!         for (kind, kv) in update.changes() {
//!             match kind {
//!                 EventKind::Delete => orders.remove(&kv.key),
//!                 EventKind::Put => orders.insert(kv.key.clone(), kv.value.clone()),
//!             };
//!         }
//!         println!("{} orders at revision {}", orders.len(), update.revision());
//!     }
//! }
//! ```

mod backoff;
mod candidate;
mod change_note;
mod control_keyspace;
mod epoch;
mod fenced_store;
mod lease;
mod list;
mod range_watcher;
mod record;
mod record_watcher;

pub use backoff::StoreBackoff;
pub use candidate::LoopCandidate;
pub use change_note::ChangeNote;
pub use control_keyspace::ControlKeyspace;
pub use epoch::{Epoch, RoundError};
pub use fenced_store::FencedStore;
pub use lease::renew;
pub use list::{RangeListing, list};
pub use range_watcher::{RangeUpdate, RangeWatcher};
pub use record::{
    CorruptValueError, FIRST_FORMAT, RecordDecodeError, VersionedRecord, decode, encode,
};
pub use record_watcher::{RecordChange, RecordChanges, RecordSnapshot, RecordWatcher};
