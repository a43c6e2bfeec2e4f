//! Fair locks and leader elections on top of the store. The crate knows no wire protocol.
//!
//! Both are a queue of keys below a name. Each client adds a key that is attached to its lease. The
//! client with the oldest key holds the lock, or leads. Every other client watches only the key before
//! its own, so a release wakes one client. The keys are laid out as in etcd's client-side recipe, and
//! clients that implement the recipe themselves share the queue.
//!
//! A front implements [`QueueBackend`], so that the queue uses its permission checks and its watches.

mod backend;
mod election;
mod entry;
mod keys;

pub use backend::{QueueBackend, WakeCondition};
pub use election::{LeaderObserver, leader, proclaim, release};
pub use entry::{QueueEntry, QueueError};
pub use keys::queue_range;
