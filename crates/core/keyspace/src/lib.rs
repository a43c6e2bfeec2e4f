//! The store's state machine: keyspaces with dense revisions, transactions, one history, watches
//! and leases.
//!
//! [`Keyspaces`] is a value. Entries of the log change it through [`Keyspaces::apply`], the same
//! way on every member: no clock, no randomness, no iteration order that could differ. A request
//! is checked in full before its first write, so that a refused one leaves no trace.
//!
//! Each keyspace has a *key index* (each key's versions) and a *history* (each revision's events)
//! over the same shared versions. Readers of the past use the index, watchers are [`WatchCursor`]s over
//! the history, snapshots use both. Compaction is an agreed revision; freeing what lies below it
//! is each member's own affair, a few events with each entry.
//!
//! A request of a client's [`ClientSession`] is done once, however often it is in the log, and answered
//! each time as it was.
//!
//! Not here: who may do what, when a lease expires, and which watcher waits for whom. The replica
//! decides these.

#![no_std]

extern crate alloc;

mod append;
mod check;
mod codec;
mod codec_util;
mod command;
mod compare;
mod config;
mod digest;
mod effects;
mod error;
mod event;
mod execute;
mod history;
mod index;
mod keyspace;
mod keyspaces;
mod lease;
mod level;
mod name_hash;
mod pin;
mod plan;
mod range;
mod retention_hold;
mod scan;
mod session;
mod snapshot;
mod snapshot_map;
mod streams;
mod txn;
mod watch;
mod watch_index;
mod write_set;

pub use append::{
    Append, AppendCondition, RecordCriterion, RecordQuery, RecordSelector, StoredRecord,
    StoredRecordHeader, StreamRecord,
};
pub use check::NESTING_MAX;
pub use command::{Command, CommandRequest, LeaseExpiry, RequestOrigin};
pub use config::{
    FEATURE_LEVEL, HistoryBudget, HoldLimits, KeyspacesConfig, OPS_MAX, RequestLimits,
    SessionBudget,
};
pub use effects::{ApplyEffects, CommandOutcome};
pub use error::Error;
pub use event::{Event, EventKind, KeyValue};
pub use keyspace::KeyspaceStats;
pub use keyspaces::Keyspaces;
pub use lease::{AttachedKey, Lease};
pub use name_hash::NameHash;
pub use range::{KeyRange, RevisionFilter};
pub use range::{RangeRequest, RangeResponse, RangeSort, SortDirection, SortTarget};
pub use retention_hold::RETENTION_HOLDS;
pub use scan::RangeScan;
pub use session::{ClientSession, SESSION_WINDOW};
pub use snapshot::{KeyspacesRestorer, RestoreError, SnapshotAbortedError, SnapshotCursor};
pub use streams::RecordRetention;
pub use txn::{
    Compare, CompareOp, DeleteRange, KeyCheck, KeySuffix, LeaseAttachment, LeaseChange, OnExpiry,
    Op, OpResponse, Put, Txn, TxnResponse, ValueChange,
};
pub use watch::{PollBudget, WatchCursor, WatchPoll};
pub use watch_index::WatchIndex;
