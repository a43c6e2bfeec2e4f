//! The feature level that each command requires: that of the release that introduced the command or
//! any of its parts. Earlier releases could not decode it.
//!
//! The patterns name every variant and field, so that adding one fails to compile until it has a
//! level.

use crate::{
    Append, AppendCondition, Command, Compare, DeleteRange, HistoryBudget, KeyCheck, KeyRange,
    KeySuffix, LeaseAttachment, LeaseChange, LeaseExpiry, OnExpiry, Op, Put, RangeRequest,
    RangeSort, RecordCriterion, RecordQuery, RecordRetention, RevisionFilter, SortDirection,
    SortTarget, StreamRecord, TREE_FEATURE_LEVEL, Txn, ValueChange,
};

impl Command {
    /// Returns the feature level that a cluster needs for this command. Recurses without a depth
    /// limit, so call [`check`](Self::check) first.
    #[must_use]
    pub fn feature_level(&self) -> u32 {
        match self {
            Self::Compact { keyspace: _, revision: _ }
            | Self::CreateKeyspace { name: _, quota_bytes: _ }
            | Self::LeaseGrant { id: _, ttl: _ }
            | Self::LeaseRevoke { id: _ }
            | Self::Noop
            | Self::RaiseFeatures { level: _ }
            | Self::SessionClose { client: _ }
            | Self::SessionOpen => 1,
            Self::LeaseExpire { expired } => {
                max_level(expired, |LeaseExpiry { lease: _, generation: _ }| 1)
            }
            Self::LeaseRevokeIf { id: _, keys: _, compares } => {
                max_level(compares, Compare::feature_level).max(3)
            }
            Self::SetBudgets { keyspace: _, quota_bytes: _, history } => match history {
                None | Some(HistoryBudget { bytes: _, age: _, revisions_min: _ }) => 2,
            },
            Self::DropRecords { keyspace: _, from: _, below: _, bytes: _ } => 4,
            Self::SetRetention { keyspace: _, quota_bytes: _, retention } => match retention {
                None | Some(RecordRetention { age: _, bytes: _, records: _ }) => 4,
            },
            Self::SkipRevisions { keyspace: _, past: _ } => 2,
            Self::Tree { keyspace: _, commands: _ } => TREE_FEATURE_LEVEL,
            Self::Txn(txn) => txn.feature_level(),
        }
    }
}

fn max_level<T>(parts: &[T], level: impl Fn(&T) -> u32) -> u32 {
    parts.iter().map(level).max().unwrap_or(1)
}

impl Txn {
    fn feature_level(&self) -> u32 {
        let Self { compares, then, otherwise } = self;
        let ops = max_level(then, Op::feature_level).max(max_level(otherwise, Op::feature_level));
        ops.max(max_level(compares, Compare::feature_level))
    }
}

impl Compare {
    fn feature_level(&self) -> u32 {
        let Self { keyspace: _, range, check } = self;
        let check = match check {
            KeyCheck::Absent
            | KeyCheck::CreateRevision(..)
            | KeyCheck::Lease(..)
            | KeyCheck::ModRevision(..)
            | KeyCheck::Value(..)
            | KeyCheck::Version(..) => 1,
        };
        range.feature_level().max(check)
    }
}

impl Op {
    fn feature_level(&self) -> u32 {
        match self {
            Self::Append(append) => append.feature_level(),
            Self::Delete(DeleteRange { keyspace: _, range, return_prev: _ }) => {
                range.feature_level()
            }
            Self::Put(put) => put.feature_level(),
            Self::Range(range) => range.feature_level(),
            Self::Txn(txn) => txn.feature_level(),
        }
    }
}

impl Append {
    fn feature_level(&self) -> u32 {
        let Self { keyspace: _, stream: _, expect, records } = self;
        let expect = match expect {
            AppendCondition::Any | AppendCondition::New | AppendCondition::Revision(_) => 4,
            AppendCondition::Unmatched { query: RecordQuery { any }, after: _ } => {
                max_level(any, |RecordCriterion { kinds: _, tags: _ }| 4)
            }
        };
        max_level(records, |StreamRecord { kind: _, tags: _, dedup_key: _, body: _ }| 4)
            .max(expect)
            .max(4)
    }
}

impl Put {
    fn feature_level(&self) -> u32 {
        let Self { keyspace: _, key: _, suffix, value, lease, return_prev: _ } = self;
        let suffix = match suffix {
            None | Some(KeySuffix::Counter | KeySuffix::Revision) => 1,
        };
        let value = match value {
            ValueChange::Keep | ValueChange::Set(_) => 1,
        };
        let lease = match lease {
            LeaseChange::Clear | LeaseChange::Keep => 1,
            LeaseChange::Set(LeaseAttachment { lease: _, on_expiry }) => match on_expiry {
                OnExpiry::Delete | OnExpiry::Detach => 1,
            },
        };
        suffix.max(value).max(lease)
    }
}

impl RangeRequest {
    fn feature_level(&self) -> u32 {
        let Self {
            keyspace: _,
            range,
            revision: _,
            limit: _,
            sort,
            keys_only: _,
            count_only: _,
            filter,
        } = self;
        let sort = match sort {
            None => 1,
            Some(RangeSort {
                target,
                order: SortDirection::Ascending | SortDirection::Descending,
            }) => match target {
                SortTarget::CreateRevision
                | SortTarget::Key
                | SortTarget::ModRevision
                | SortTarget::Value
                | SortTarget::Version => 1,
            },
        };
        let RevisionFilter { min_create: _, max_create: _, min_mod: _, max_mod: _ } = filter;
        range.feature_level().max(sort)
    }
}

impl KeyRange {
    fn feature_level(&self) -> u32 {
        match self {
            Self::From(_) | Self::Key(_) | Self::Span(..) => 1,
        }
    }
}
