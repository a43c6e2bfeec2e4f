//! The keys of a queue, and the queries on them.

use synod_store::{
    Bytes, Compare, CompareOp, KeyCheck, KeyRange, KeyspaceId, LeaseId, RangeRequest, RangeSort,
    Revision, SortDirection, SortTarget,
};

/// Returns the range that holds all entries of the queue `name`.
pub fn queue_range(name: &[u8]) -> KeyRange {
    KeyRange::prefix([name, b"/"].concat())
}

pub(crate) fn entry_key(name: &[u8], lease: LeaseId) -> Bytes {
    [name, format!("/{:x}", lease.get()).as_bytes()].concat().into()
}

/// Whether a key is still the one that was created then.
pub(crate) fn created_at(keyspace: KeyspaceId, key: Bytes, created: Revision) -> Compare {
    let check = KeyCheck::CreateRevision(CompareOp::Equal, created);
    Compare { keyspace, range: KeyRange::Key(key), check }
}

/// The first key of a range in the order of creation.
pub(crate) fn first_by_creation(
    keyspace: KeyspaceId,
    range: KeyRange,
    order: SortDirection,
) -> RangeRequest {
    let sort = Some(RangeSort { target: SortTarget::CreateRevision, order });
    RangeRequest { sort, limit: Some(1), ..RangeRequest::new(keyspace, range) }
}
