//! The store's state machine: keyspaces with dense revisions, transactions, history, watches and
//! leases.
//!
//! Log entries change [`Keyspaces`] through [`Keyspaces::apply`], which is deterministic: it uses
//! no clock, randomness or unspecified iteration order. A request is fully validated before its
//! first write, so a rejected request has no effect.
//!
//! Each keyspace has a *key index* (each key's versions) and a *history* (each revision's events),
//! which share the same versions. Historical reads use the index, a watch is a [`WatchCursor`] over
//! the history, and snapshots use both. The compaction revision is replicated. Each member frees
//! the memory below it independently, a few events per entry.
//!
//! A request in a [`ClientSession`] runs once, however often it appears in the log. Duplicates get
//! the original response.
//!
//! Authorization, lease timers and waking watchers are left to the layers above.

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
mod tree;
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
    SessionBudget, TREE_FEATURE_LEVEL,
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
