//! What every layer over the store needs.
//!
//! A layer keeps all its state in the store, so that any part of it may be killed at any moment and
//! go on elsewhere. Three things are the same in each:
//!
//! - [`VersionedRecord`]: a value with a version, so that releases can share a store.
//! - [`RangeWatcher`]: everything in a range of keys, and then each change. [`RecordWatcher`] is the same for
//!   records of one type.
//! - [`LoopCandidate`]: a loop that one process of the cluster runs at a time. [`Epoch`] is its right to
//!   do so, and every write compares it.
//!
//! ```
//! # use std::{collections::BTreeMap, sync::Arc};
//! # use synod_controller::Follow;
//! # use synod_store::{EventKind, KeyRange, SYNOD, Store};
//! async fn count(store: Arc<dyn Store>) {
//!     let mut orders = BTreeMap::new();
//!     let mut follow = Follow::new(store, SYNOD, [KeyRange::prefix("orders/")]);
//!     loop {
//!         let news = follow.next().await;
//!         if news.is_all() {
//!             orders.clear();
//!         }
//!         for (kind, kv) in news.changes() {
//!             match kind {
//!                 EventKind::Delete => orders.remove(&kv.key),
//!                 EventKind::Put => orders.insert(kv.key.clone(), kv.value.clone()),
//!             };
//!         }
//!         println!("{} orders at revision {}", orders.len(), news.revision());
//!     }
//! }
//! ```

mod backoff;
mod candidate;
mod epoch;
mod lease;
mod list;
mod range_watcher;
mod record;
mod record_watcher;

pub use backoff::StoreBackoff;
pub use candidate::LoopCandidate;
pub use epoch::{Epoch, RoundError};
pub use lease::renew;
pub use list::{RangeListing, list};
pub use range_watcher::{RangeUpdate, RangeWatcher};
pub use record::{
    CorruptValueError, FIRST_FORMAT, RecordDecodeError, VersionedRecord, decode, encode,
};
pub use record_watcher::{RecordChange, RecordChanges, RecordSnapshot, RecordWatcher};
