//! Between the store's words and the wire's. Values are shared, not copied, on their way out.

use bytes::Bytes;
use synod_access::KeyAccess;
use synod_etcd_proto::mvccpb;
use synod_store::{KeyRange, KeyValue, LeaseId, Revision};

/// The store's bytes of a request.
pub(crate) fn stored_bytes(bytes: &Bytes) -> synod_store::Bytes {
    (&**bytes).into()
}

/// The bytes of an answer, which hold on to the store's.
pub(crate) fn shared_bytes(bytes: &synod_store::Bytes) -> Bytes {
    if bytes.is_empty() { Bytes::new() } else { Bytes::from_owner(bytes.clone()) }
}

/// The keys meant by a key and an end, as in every request of etcd's: no end means the one key, and
/// an end of one zero byte means no end.
pub(crate) fn key_range(key: &Bytes, end: &Bytes) -> KeyRange {
    match &**end {
        [] => KeyRange::Key(stored_bytes(key)),
        // No key is below the one of a zero byte; the store finds this range faster.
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

/// A revision, version or count on the wire. None of them reaches the sign.
pub(crate) fn signed(number: u64) -> i64 {
    number.cast_signed()
}

pub(crate) fn revision_number(revision: Revision) -> i64 {
    signed(revision.get())
}

/// The revision asked for; zero and less mean the newest.
pub(crate) fn revision(number: i64) -> Option<Revision> {
    u64::try_from(number).ok().filter(|number| *number > 0).map(Revision::new)
}

/// A lease's id on the wire: the same bits.
pub(crate) fn lease_number(lease: LeaseId) -> i64 {
    lease.get().cast_signed()
}

/// The lease meant; zero means none.
pub(crate) fn lease(number: i64) -> Option<LeaseId> {
    (number != 0).then(|| LeaseId::new(number.cast_unsigned()))
}

/// What it takes to attach a key to the lease that a request names. All keys of a lease go when
/// it ends, so whoever adds one must be allowed to delete the others.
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
