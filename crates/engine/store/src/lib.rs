//! The store's port: the trait that services and fronts speak.
//!
//! What the port promises on every body: revisions strictly increase per keyspace; a transaction
//! compares and writes atomically; watches are ordered and complete; leases end; `Compacted` may
//! come at any time. [`StoreCapabilities`] declares the rest.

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

/// The keyspace of jobs, instances and registry. Every group is born with it.
pub const SYNOD: KeyspaceId = KeyspaceId::new(1);
