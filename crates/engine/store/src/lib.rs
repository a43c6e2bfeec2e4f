//! The [`Store`] trait, which services and fronts use.
//!
//! Every implementation guarantees that revisions strictly increase per keyspace, transactions
//! compare and write atomically, watches are ordered and complete, and leases expire. `Compacted`
//! may occur at any time. [`StoreCapabilities`] lists the optional features.

mod batch;
mod cluster;
mod codec;
mod error;
mod health;
mod member_status;
mod metrics;
mod store;
mod sync;

pub use batch::{batch_requests, enable_batching, flush_batch, run_or_defer};
pub use cluster::{Cluster, ClusterChangeError, MemberInfo, NewMember, SnapshotStream};
pub use error::Error;
pub use health::{CertificateExpiry, DiskSpace, HealthCheckResult, MemberHealth};
pub use member_status::MemberStatus;
pub use metrics::{DurationHistogram, MemberMetrics, PeerTraffic, SlowWrite, WatchedRange};
pub use store::{
    BoxFuture, Consistency, LeaseStatus, RecordsRequest, RecordsResponse, Store, StoreCapabilities,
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

/// The keyspace of jobs, instances and registry. Every group starts with it.
pub const SYNOD: KeyspaceId = KeyspaceId::new(1);
