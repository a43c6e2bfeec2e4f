//! Stateless validation of commands.

use synod_base::{Bytes, Revision};

use crate::write_set::WriteSet;
use crate::{Append, Command, DeleteRange, Error, Op, RequestLimits, Txn};

/// Maximum nesting depth of transactions. This is part of the format: decoders reject deeper
/// nesting.
pub const NESTING_MAX: usize = 16;

/// Maximum number of tags per record. The tags of recent records are held in memory.
const TAGS_MAX: usize = 16;

/// The highest revision that a keyspace may skip to. etcd clients use signed revisions, and later
/// writes need headroom.
const SKIP_TARGET_MAX: Revision = Revision::new(1 << 62);

impl Command {
    /// Validates the command without reading any state. Applying does this too, but a member must
    /// also do it before proposing, because a request that is nested too deeply could not be
    /// decoded from the log.
    ///
    /// # Errors
    /// Fails if the command is invalid in every state: for example, it has too many or too deeply
    /// nested operations, an empty key, or a key written twice.
    pub fn check(&self, limits: &RequestLimits) -> Result<(), Error> {
        match self {
            Self::LeaseRevokeIf { compares, .. } => {
                compares.iter().try_for_each(|compare| compare.range.check())
            }
            Self::SkipRevisions { past, .. } => check_skip_target(*past),
            Self::Txn(txn) => check_txn(txn, limits),
            Self::Compact { .. }
            | Self::CreateKeyspace { .. }
            | Self::DropRecords { .. }
            | Self::LeaseExpire { .. }
            | Self::LeaseGrant { .. }
            | Self::LeaseRevoke { .. }
            | Self::Noop
            | Self::RaiseFeatures { .. }
            | Self::SessionClose { .. }
            | Self::SessionOpen
            | Self::SetBudgets { .. }
            | Self::SetRetention { .. }
            | Self::Tree { .. } => Ok(()),
        }
    }
}

pub(crate) fn check_skip_target(past: Revision) -> Result<(), Error> {
    if past > SKIP_TARGET_MAX {
        return Err(Error::FutureRevision { requested: past, newest: SKIP_TARGET_MAX });
    }
    Ok(())
}

pub(crate) fn check_txn(txn: &Txn, limits: &RequestLimits) -> Result<(), Error> {
    check_shape(txn, limits.ops_max, limits.ops_max, NESTING_MAX)?;
    if needs_write_sets(txn) {
        collect_writes(&txn.then)?;
        collect_writes(&txn.otherwise)?;
    }
    Ok(())
}

/// Checks list lengths and keys. As in etcd, each nesting level subtracts the length of its longest
/// list from `ops_left`.
fn check_shape(txn: &Txn, ops_left: usize, ops_max: usize, depth_left: usize) -> Result<(), Error> {
    if depth_left == 0 {
        return Err(Error::NestedTooDeep { max: NESTING_MAX });
    }
    let longest = txn.compares.len().max(txn.then.len()).max(txn.otherwise.len());
    let Some(remaining) = ops_left.checked_sub(longest) else {
        return Err(Error::TooManyOps { max: ops_max });
    };
    for compare in &txn.compares {
        compare.range.check()?;
    }
    for op in txn.then.iter().chain(&txn.otherwise) {
        match op {
            Op::Append(append) => check_append(append, ops_max)?,
            Op::Delete(delete) => delete.range.check()?,
            Op::Put(put) if put.key.is_empty() => return Err(Error::EmptyKey),
            Op::Put(_) => {}
            Op::Range(range) => range.range.check()?,
            Op::Txn(nested) => check_shape(nested, remaining, ops_max, depth_left - 1)?,
        }
    }
    Ok(())
}

fn check_append(append: &Append, records_max: usize) -> Result<(), Error> {
    if append.stream.is_empty() {
        return Err(Error::EmptyStreamName);
    }
    if append.records.len() > records_max {
        return Err(Error::TooManyOps { max: records_max });
    }
    if append.records.iter().any(|record| record.tags.len() > TAGS_MAX) {
        return Err(Error::TooManyTags { max: TAGS_MAX });
    }
    Ok(())
}

/// Returns whether the transaction could write a key twice. Most write once per branch, and skip
/// the cost of building a `WriteSet`.
fn needs_write_sets(txn: &Txn) -> bool {
    [&txn.then, &txn.otherwise].into_iter().any(|ops| {
        let writes = ops.iter().filter(|op| !matches!(op, Op::Append(_) | Op::Range(_))).count();
        writes > 1 || ops.iter().any(|op| matches!(op, Op::Txn(_)))
    })
}

/// Collects the writes of one branch, including nested ones. Puts with a suffix have no key yet, so
/// planning checks them later.
fn collect_writes(ops: &[Op]) -> Result<WriteSet, Error> {
    let mut set = WriteSet::default();
    for op in ops {
        match op {
            Op::Append(_) => {}
            Op::Delete(DeleteRange { keyspace, range, .. }) => set.delete(*keyspace, range)?,
            Op::Put(put) if put.suffix.is_none() => set.put(put.keyspace, &put.key)?,
            Op::Put(_) | Op::Range(_) => {}
            Op::Txn(nested) => {
                let mut nested_writes = collect_writes(&nested.then)?;
                nested_writes.merge_alternative(collect_writes(&nested.otherwise)?);
                set.merge(nested_writes)?;
            }
        }
    }
    Ok(set)
}

/// Returns `prefix` followed by `number`, zero-padded to `width` digits.
pub(crate) fn suffixed_key(prefix: &Bytes, number: u64, width: usize) -> Bytes {
    alloc::vec::Vec::from(&**prefix)
        .into_iter()
        .chain(alloc::format!("{number:0width$}").into_bytes())
        .collect::<alloc::vec::Vec<u8>>()
        .into()
}
