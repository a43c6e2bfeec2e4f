//! Tests of aborted and corrupt snapshots. `random` covers successful ones.

use proptest::prelude::*;
use synod_base::{LeaseId, Revision};
use synod_keyspace::{
    Command, HoldLimits, KeySuffix, Keyspaces, KeyspacesRestorer, LeaseAttachment, LeaseChange,
    OnExpiry, Op, Put, RestoreError, SnapshotAbortedError, Txn,
};

use crate::group::{SYNOD, TestGroup, put};

/// Returns a group with keys, history, a lease, a counter and a session.
fn populated_group() -> TestGroup {
    let mut group = TestGroup::new();
    group.create_keyspace("other", 1 << 20);
    group.grant_lease(7);
    let mut leased = Put::new(SYNOD, "q/", "v");
    leased.suffix = Some(KeySuffix::Counter);
    let attach = LeaseAttachment { lease: LeaseId::new(7), on_expiry: OnExpiry::Detach };
    leased.lease = LeaseChange::Set(attach);
    for value in ["1", "2", "3"] {
        group.txn(Txn::new(vec![put("k", value), Op::Put(leased.clone())])).expect("accepted");
    }
    let client = group.open_session();
    let command = || Command::Txn(Txn::new(vec![put("k", "4")]));
    group.apply_in_session(client, 1, command()).expect("accepted");
    group
        .apply_in_session(client, 2, Command::LeaseRevoke { id: LeaseId::new(9) })
        .expect_err("no lease");
    group.delete(synod_keyspace::KeyRange::key("k"));
    let revision = Revision::new(3);
    group.apply(Command::Compact { keyspace: SYNOD, revision }).expect("accepted");
    group
}

pub(crate) fn snapshot_chunks(state: &mut Keyspaces, bytes_max: usize) -> Vec<Vec<u8>> {
    let mut cursor = state.start_snapshot();
    let mut chunks = Vec::new();
    while let Some(chunk) = state.next_chunk(&mut cursor, bytes_max).expect("pinned") {
        chunks.push(chunk);
    }
    state.end_snapshot(&cursor);
    chunks
}

pub(crate) fn restore(chunks: &[Vec<u8>]) -> Result<Keyspaces, RestoreError> {
    let mut restore = KeyspacesRestorer::new(HoldLimits::default());
    for chunk in chunks {
        restore.push(chunk)?;
    }
    restore.finish()
}

#[test]
fn new_snapshot_aborts_previous() {
    let mut group = populated_group();
    let mut earlier = group.state.start_snapshot();
    let mut later = group.state.start_snapshot();
    assert_eq!(group.state.next_chunk(&mut earlier, 100), Err(SnapshotAbortedError));
    group.state.end_snapshot(&earlier);
    assert!(group.state.next_chunk(&mut later, 100).expect("still pinned").is_some());
}

#[test]
fn rejects_missing_chunk() {
    let mut group = populated_group();
    let chunks = snapshot_chunks(&mut group.state, 40);
    assert!(chunks.len() > 10);
    let whole = restore(&chunks).expect("valid snapshot");
    assert_eq!(whole.digest(), group.state.digest());
    assert_eq!(restore(&chunks[..chunks.len() - 1]).err(), Some(RestoreError::Incomplete));
    for missing in 0..chunks.len() {
        let mut rest = chunks.clone();
        rest.remove(missing);
        assert!(restore(&rest).is_err(), "without chunk {missing}");
    }
    let mut twice = chunks.clone();
    twice.extend(chunks);
    assert!(restore(&twice).is_err(), "trailing chunks");
}

/// Guards against etcd bug E9 (etcd #17780): after a crash during compaction, the revision fell
/// back to that of the newest remaining key, so revisions were reused.
#[test]
fn compacted_revision_is_not_reused() {
    let mut group = populated_group();
    let newest = group.state.revision(SYNOD).expect("known");
    // The newest revision is a deletion, so no live key has it.
    for compaction in [newest.get() - 1, newest.get()] {
        group.compact(compaction).expect("accepted");
        group.state = restore(&snapshot_chunks(&mut group.state, 100)).expect("valid snapshot");
        assert_eq!(group.state.revision(SYNOD), Ok(newest));
    }
    assert_eq!(group.put("k", "v"), newest.next());
}

#[test]
fn rejects_unknown_format_version() {
    let mut group = populated_group();
    let chunks = snapshot_chunks(&mut group.state, 1 << 20);
    assert_eq!(chunks[0][..2], [2, 0], "format version 2, then the header");
    let mut other = chunks[0].clone();
    other[0] = 3;
    let error = restore(&[other]).expect_err("unknown format version");
    assert!(error.to_string().contains("snapshot format version 2 at byte 0"), "{error}");
}

proptest! {
    /// Corruption gives either an error or, if the bytes do not matter, the same state.
    #[test]
    fn corrupt_snapshot_never_panics(
        at in any::<prop::sample::Index>(),
        flip in 1_u8..,
        cut in prop::option::weighted(0.2, any::<prop::sample::Index>()),
    ) {
        let mut group = populated_group();
        let mut chunk = snapshot_chunks(&mut group.state, 1 << 20).remove(0);
        let at = at.index(chunk.len());
        chunk[at] ^= flip;
        if let Some(cut) = cut {
            chunk.truncate(cut.index(chunk.len()));
        }
        if let Ok(state) = restore(&[chunk]) {
            prop_assert_eq!(state.digest(), group.state.digest());
        }
    }
}
