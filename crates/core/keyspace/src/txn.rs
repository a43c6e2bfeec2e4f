//! Transactions: compare, then write, atomically.

use alloc::sync::Arc;
use alloc::vec::Vec;

use synod_base::{Bytes, KeyspaceId, LeaseId, Position, Revision};

use crate::{Append, KeyRange, KeyValue, RangeRequest, RangeResponse};

/// If all `compares` hold, runs `then`, else `otherwise`; all or nothing, at one revision per
/// changed keyspace.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Txn {
    /// All must hold. An empty list holds.
    pub compares: Vec<Compare>,
    /// Runs if all compares hold.
    pub then: Vec<Op>,
    /// Runs if any compare fails.
    pub otherwise: Vec<Op>,
}

impl Txn {
    /// Creates a transaction without conditions.
    #[must_use]
    pub fn new(then: Vec<Op>) -> Self {
        Self { compares: Vec::new(), then, otherwise: Vec::new() }
    }

    #[must_use]
    pub fn when(mut self, compare: Compare) -> Self {
        self.compares.push(compare);
        self
    }
}

/// A condition on one key or on every key of a range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Compare {
    pub keyspace: KeyspaceId,
    /// The keys that must satisfy the check. A missing key or an empty range counts as one key
    /// whose numeric fields are zero and which fails every value check.
    pub range: KeyRange,
    pub check: KeyCheck,
}

/// The condition that a [`Compare`] checks on each key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyCheck {
    /// The range holds no key.
    Absent,
    CreateRevision(CompareOp, Revision),
    /// The lease, 0 for none.
    Lease(CompareOp, u64),
    ModRevision(CompareOp, Revision),
    /// The value, bytewise.
    Value(CompareOp, Bytes),
    Version(CompareOp, u64),
}

/// A comparison operator, with the key's field on the left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompareOp {
    Equal,
    Greater,
    Less,
    NotEqual,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    Append(Append),
    Delete(DeleteRange),
    Put(Put),
    /// Reads keys, seeing the writes before it in the same transaction.
    Range(RangeRequest),
    /// A nested transaction.
    Txn(Txn),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Put {
    pub keyspace: KeyspaceId,
    /// The key, or its prefix if `suffix` is set.
    pub key: Bytes,
    pub suffix: Option<KeySuffix>,
    pub value: ValueChange,
    pub lease: LeaseChange,
    /// Whether to return the previous version.
    pub return_prev: bool,
}

impl Put {
    /// Writes `value` at `key`, without a lease.
    pub fn new(keyspace: KeyspaceId, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Self {
        Self {
            keyspace,
            key: key.into(),
            suffix: None,
            value: ValueChange::Set(value.into()),
            lease: LeaseChange::Clear,
            return_prev: false,
        }
    }

    /// Attaches the key to `lease`; its expiry deletes the key.
    #[must_use]
    pub fn with_lease(mut self, lease: LeaseId) -> Self {
        self.lease = LeaseChange::Set(LeaseAttachment { lease, on_expiry: OnExpiry::Delete });
        self
    }
}

/// A suffix that is appended to a key when the transaction applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeySuffix {
    /// Ten decimal digits of a per-prefix counter that starts at 0.
    Counter,
    /// Twenty decimal digits of the revision being written.
    Revision,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ValueChange {
    /// The value stays; the key must exist.
    Keep,
    Set(Bytes),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseChange {
    Clear,
    /// The lease stays; the key must exist.
    Keep,
    Set(LeaseAttachment),
}

/// An attachment of a key to a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseAttachment {
    /// The lease, which must exist.
    pub lease: LeaseId,
    pub on_expiry: OnExpiry,
}

/// The effect on a key when its lease expires or is revoked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnExpiry {
    /// The key is deleted.
    Delete,
    /// The key stays without a lease, at a new revision.
    Detach,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeleteRange {
    pub keyspace: KeyspaceId,
    pub range: KeyRange,
    /// Whether to return the deleted versions.
    pub return_prev: bool,
}

impl DeleteRange {
    #[must_use]
    pub fn new(keyspace: KeyspaceId, range: KeyRange) -> Self {
        Self { keyspace, range, return_prev: false }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TxnResponse {
    /// Whether the compares held.
    pub succeeded: bool,
    /// The new revision of each keyspace that changed, by keyspace id.
    pub changed: Vec<(KeyspaceId, Revision)>,
    /// One response per operation of the branch that ran.
    pub responses: Vec<OpResponse>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OpResponse {
    Append {
        /// The stream's new revision.
        revision: Revision,
        /// The position of each record. A duplicate gets the position of the original.
        positions: Vec<Position>,
    },
    Delete {
        deleted: usize,
        /// The deleted versions, if requested.
        prev: Vec<Arc<KeyValue>>,
    },
    Put {
        /// The key written, with its suffix.
        key: Bytes,
        /// The previous version, if it exists and was requested.
        prev: Option<Arc<KeyValue>>,
    },
    Range(RangeResponse),
    Txn(TxnResponse),
}
