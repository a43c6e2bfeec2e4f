//! Conversions between store types and protobuf types. Responses share the store's values without
//! copying.

use bytes::Bytes;
use synod_access::KeyAccess;
use synod_etcd_proto::mvccpb;
use synod_store::{KeyRange, KeyValue, LeaseId, Revision};

/// Copies request bytes into the store's byte type.
pub(crate) fn stored_bytes(bytes: &Bytes) -> synod_store::Bytes {
    (&**bytes).into()
}

/// Wraps the store's bytes for a response, without copying.
pub(crate) fn shared_bytes(bytes: &synod_store::Bytes) -> Bytes {
    if bytes.is_empty() { Bytes::new() } else { Bytes::from_owner(bytes.clone()) }
}

/// Converts etcd's `key` and `range_end`. An empty end selects the single key, and a single zero
/// byte leaves the range unbounded.
pub(crate) fn key_range(key: &Bytes, end: &Bytes) -> KeyRange {
    match &**end {
        [] => KeyRange::Key(stored_bytes(key)),
        // `\0` is the smallest key, and the store scans `all` faster.
        [0] if **key == [0] => KeyRange::all(),
        [0] => KeyRange::From(stored_bytes(key)),
        _ => KeyRange::Span(stored_bytes(key), stored_bytes(end)),
    }
}

pub(crate) fn key_value(kv: &KeyValue) -> mvccpb::KeyValue {
    mvccpb::KeyValue {
        key: shared_bytes(&kv.key),
        create_revision: signed(kv.create_revision.get()),
        mod_revision: signed(kv.mod_revision.get()),
        version: signed(kv.version),
        value: shared_bytes(&kv.value),
        lease: kv.lease.map_or(0, lease_number),
    }
}

/// Converts a revision, version or count for the wire. These never reach the sign bit.
pub(crate) fn signed(number: u64) -> i64 {
    number.cast_signed()
}

pub(crate) fn revision_number(revision: Revision) -> i64 {
    signed(revision.get())
}

/// Converts a requested revision. Zero or less gives `None`, which selects the newest.
pub(crate) fn revision(number: i64) -> Option<Revision> {
    u64::try_from(number).ok().filter(|number| *number > 0).map(Revision::new)
}

/// Converts a lease id for the wire, keeping its bits.
pub(crate) fn lease_number(lease: LeaseId) -> i64 {
    lease.get().cast_signed()
}

/// Converts a requested lease id. Zero means no lease.
pub(crate) fn lease(number: i64) -> Option<LeaseId> {
    (number != 0).then(|| LeaseId::new(number.cast_unsigned()))
}

/// Returns the access needed to attach a key to a lease. A lease's keys are deleted together, so
/// the caller must be allowed to delete the other keys.
pub(crate) fn attach_access(number: i64) -> Option<KeyAccess> {
    lease(number).map(KeyAccess::WriteAttached)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn converts_key_ranges() {
        let range = |key: &'static [u8], end: &'static [u8]| {
            key_range(&Bytes::from_static(key), &Bytes::from_static(end))
        };
        assert_eq!(range(b"a", b""), KeyRange::key("a"));
        assert_eq!(range(b"a", b"b"), KeyRange::Span("a".into(), "b".into()));
        assert_eq!(range(b"a", b"\0"), KeyRange::From("a".into()));
        assert_eq!(range(b"\0", b"\0"), KeyRange::all());
        assert_eq!(range(b"\0", b""), KeyRange::key("\0"));
    }
}
