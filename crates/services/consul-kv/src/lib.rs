//! Consul's keys, transactions, sessions and locks.
//!
//! Each server keeps a [`KvView`] of the keys and sessions, fed by one watch. Reads use the view.
//! A list of [`KvOp`]s is evaluated against the view, and its net effect is committed in a
//! transaction that compares what was read. A session is a lease, and a locked key is attached to
//! it, so the store itself releases or deletes the key when the session ends.

mod entry;
mod error;
mod keys;
mod kv_store;
mod maintenance;
mod op;
mod plan;
mod session;
mod session_lifecycle;
#[cfg(test)]
mod tests;
mod view;
mod waiters;

pub use entry::{KvEntry, KvValue};
pub use error::KvError;
pub use kv_store::KvStore;
pub use op::{KEY_BYTES_MAX, KvAction, KvFailure, KvOp, KvOutcome, TXN_OPS_MAX, VALUE_BYTES_MAX};
pub use session::{ConsulSession, SessionBehavior, SessionId};
pub use view::{KvQuery, KvView};
pub use waiters::KvWatch;
