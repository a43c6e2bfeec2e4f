//! The store's port: the trait that services and fronts speak.
//!
//! What the port promises on every body: revisions strictly increase per keyspace; a transaction
//! compares and writes atomically; watches are ordered and complete; leases end; `Compacted` may
//! come at any time. [`Capabilities`] declares the rest.

mod checkup;
mod cluster;
mod codec;
mod error;
mod measured;
mod member_status;
mod port;
mod sync;
mod together;

pub use checkup::{CertificateEnd, Checked, DiskSpace, Vitals};
pub use cluster::{ChangeError, Cluster, MemberInfo, NewMember, SnapshotStream};
pub use error::Error;
pub use measured::{Durations, Measured, PeerTraffic, SlowWrite, Watched};
pub use member_status::MemberStatus;
pub use port::{
    BoxFuture, Capabilities, Consistency, LeaseStatus, RecordsRequest, RecordsResponse, Store,
    Watch, WatchBatch, WatchRequest,
};
pub use synod_base::{
    Bytes, ClusterId, Digest, KeyspaceId, LeaseId, LogIndex, MemberId, Position, Revision, Term,
};
pub use synod_keyspace::{
    Append, AppendCondition, AttachedKey, Compare, CompareOp, DeleteRange, Event, EventKind,
    KeyCheck, KeyRange, KeySuffix, KeyValue, KeyspaceStats, LeaseAttachment, LeaseChange, OnExpiry,
    Op, OpResponse, Put, RangeRequest, RangeResponse, RangeSort, RecordCriterion, RecordQuery,
    RecordSelector, RevisionFilter, SortDirection, SortTarget, StoredRecord, StreamRecord, Txn,
    TxnResponse, ValueChange,
};
pub use together::{gather, send_gathered, together, when_together};

/// The keyspace of jobs, instances and registry. Every group is born with it.
pub const SYNOD: KeyspaceId = KeyspaceId::new(1);
