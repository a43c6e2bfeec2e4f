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

/// Returns a compare that holds if `key` still has the create revision `created`.
pub(crate) fn has_create_revision(keyspace: KeyspaceId, key: Bytes, created: Revision) -> Compare {
    let check = KeyCheck::CreateRevision(CompareOp::Equal, created);
    Compare { keyspace, range: KeyRange::Key(key), check }
}

/// Returns a request for the oldest or newest key of a range, depending on `order`.
pub(crate) fn first_by_creation(
    keyspace: KeyspaceId,
    range: KeyRange,
    order: SortDirection,
) -> RangeRequest {
    let sort = Some(RangeSort { target: SortTarget::CreateRevision, order });
    RangeRequest { sort, limit: Some(1), ..RangeRequest::new(keyspace, range) }
}
