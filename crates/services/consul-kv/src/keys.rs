//! The key layout, and helpers that build store operations on it.

use synod_store::{
    Bytes, Compare, CompareOp, DeleteRange, KeyCheck, KeyRange, KeyspaceId, Op, Revision,
};

pub(crate) const ENTRIES: &str = "kv/entries/";
/// A held key's lock delay. The end of the session detaches the record, which starts the delay.
pub(crate) const LOCKS: &str = "kv/locks/";
pub(crate) const TOMBSTONES: &str = "kv/tombstones/";
pub(crate) const KEY_TOMBSTONES: &str = "kv/tombstones/keys/";
pub(crate) const TREE_TOMBSTONES: &str = "kv/tombstones/trees/";
/// Written when the tombstones are removed. Its revision replaces theirs.
pub(crate) const FLOOR: &str = "kv/floor";
/// A record without a lease is the tombstone of a session.
pub(crate) const SESSIONS: &str = "sessions/records/";
pub(crate) const SESSION_FLOOR: &str = "sessions/floor";
/// The live agents. This crate only reads them.
pub(crate) const AGENTS: &str = "agents/";

/// The first byte of every binary value.
pub(crate) const FORMAT: u8 = 1;

pub(crate) fn join(prefix: &str, key: &str) -> Bytes {
    [prefix, key].concat().into()
}

pub(crate) fn encode_number(number: u64) -> Vec<u8> {
    [&[FORMAT][..], &number.to_be_bytes()].concat()
}

pub(crate) fn decode_number(value: &[u8]) -> Option<u64> {
    value.strip_prefix(&[FORMAT])?.first_chunk().copied().map(u64::from_be_bytes)
}

/// Requires that `key` was last written at `revision`, or is missing if that is 0.
pub(crate) fn written_at(keyspace: KeyspaceId, key: Bytes, revision: u64) -> Compare {
    let check = KeyCheck::ModRevision(CompareOp::Equal, Revision::new(revision));
    Compare { keyspace, range: KeyRange::Key(key), check }
}

pub(crate) fn not_written_after(keyspace: KeyspaceId, range: KeyRange, revision: u64) -> Compare {
    let check = KeyCheck::ModRevision(CompareOp::Less, Revision::new(revision).next());
    Compare { keyspace, range, check }
}

pub(crate) fn delete(keyspace: KeyspaceId, range: KeyRange) -> Op {
    Op::Delete(DeleteRange::new(keyspace, range))
}

/// Returns the first key after those that start with `prefix`, whose first byte must not be 0xff.
pub(crate) fn prefix_end(prefix: &[u8]) -> Bytes {
    match KeyRange::prefix(prefix) {
        KeyRange::Span(_, end) => end,
        KeyRange::From(_) | KeyRange::Key(_) => unreachable!("the prefix has a successor"),
    }
}
