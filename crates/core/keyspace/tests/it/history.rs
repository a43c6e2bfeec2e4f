//! Tests of compaction, budgets, quotas and watches.

use std::time::Duration;

use synod_base::{KeyspaceId, Revision};
use synod_keyspace::{
    Command, CompareOp, DeleteRange, Error, HistoryBudget, HoldLimits, KeyCheck, KeyRange,
    KeyspacesConfig, Op, PollBudget, Put, RangeRequest, Txn,
};

use crate::group::{SYNOD, TestGroup, when};
use crate::snapshot::{restore, snapshot_chunks};

/// Guards against etcd bug E10 (etcd #18089 and #19179): a deletion was missing in watches from the
/// compaction revision on.
#[test]
fn compaction_keeps_reads_and_events_at_its_revision() {
    let mut group = TestGroup::new();
    group.put("k", "a");
    group.put("k", "b");
    group.delete(KeyRange::key("k"));
    group.put("j", "c");
    let applied = group.compact(4).expect("accepted");
    assert_eq!(applied.compacted, [(SYNOD, Revision::new(4))]);
    let (requested, compacted) = (Revision::new(3), Revision::new(4));
    let error = Error::Compacted { requested, compacted };
    assert_eq!(group.value_at("k", Some(3)), Err(error.clone()));
    assert_eq!(group.value_at("k", Some(4)), Ok(None));
    assert_eq!(group.watch(4).expect("readable"), ["4-k=<b", "5+j=c<"]);
    assert_eq!(group.watch(3), Err(error));
    let again = Error::Compacted { requested: compacted, compacted };
    assert_eq!(group.compact(4), Err(again));
    let newest = Revision::new(5);
    let ahead = Error::FutureRevision { requested: Revision::new(6), newest };
    assert_eq!(group.compact(6), Err(ahead));
}

#[test]
fn history_budget_compacts_oldest() {
    let budget = |bytes, revisions_min| {
        let history = HistoryBudget { bytes, age: Duration::from_secs(60), revisions_min };
        TestGroup::with_config(KeyspacesConfig { history, ..KeyspacesConfig::default() })
    };
    // 80 bytes an event: ten fit.
    let mut group = budget(800, 3);
    (0..50).for_each(|n| _ = group.put(&format!("{n:02}"), "v"));
    let stats = group.state.stats(SYNOD).expect("exists");
    assert_eq!((stats.history_bytes, stats.revisions), (800, 10));
    assert_eq!(stats.compaction, Revision::new(42));
    // Old revisions are compacted down to `revisions_min`, even if only another keyspace changes.
    group.now = group.now + Duration::from_secs(61);
    let other = group.create_keyspace("other", 0);
    for _ in 0..4 {
        group.txn(Txn::new(vec![Op::Put(Put::new(other, "k", "v"))])).expect("accepted");
    }
    assert_eq!(group.state.stats(SYNOD).expect("exists").revisions, 3);
    // `revisions_min` revisions are kept regardless of size.
    let mut group = budget(0, 5);
    (0..50).for_each(|n| _ = group.put(&format!("{n:02}"), "v"));
    assert_eq!(group.state.stats(SYNOD).expect("exists").revisions, 5);
}

/// Uses the simulator's budgets: fifty revisions, or one second of writes.
#[test]
fn tiny_budget_compacts_and_survives_snapshot() {
    let age = Duration::from_secs(1);
    let history = HistoryBudget { bytes: 0, age, revisions_min: 50 };
    let mut group =
        TestGroup::with_config(KeyspacesConfig { history, ..KeyspacesConfig::default() });
    (0..60).for_each(|_| _ = group.put("k", "v"));
    let compaction = |group: &TestGroup| group.state.stats(SYNOD).expect("exists").compaction.get();
    assert_eq!(compaction(&group), 12, "revisions 12 to 61 are kept");
    let chunks = snapshot_chunks(&mut group.state, 100);
    group.state = restore(&chunks).expect("valid snapshot");
    (0..5).for_each(|_| _ = group.put("k", "v"));
    assert_eq!(compaction(&group), 17);
    let by_age = HistoryBudget { bytes: 1 << 20, age, revisions_min: 1 };
    let mut group =
        TestGroup::with_config(KeyspacesConfig { history: by_age, ..KeyspacesConfig::default() });
    for _ in 0..30 {
        group.now = group.now + Duration::from_millis(100);
        group.put("k", "v");
    }
    assert_eq!(group.state.stats(SYNOD).expect("exists").revisions, 11);
}

/// The limits survive a snapshot, and `None` leaves a limit unchanged.
#[test]
fn keyspace_budget_overrides_group_budget() {
    let mut group = TestGroup::new();
    group.apply(Command::RaiseFeatures { level: 2 }).expect("accepted");
    let set = |quota_bytes, history| Command::SetBudgets { keyspace: SYNOD, quota_bytes, history };
    let history = HistoryBudget { bytes: 0, age: Duration::ZERO, revisions_min: 3 };
    group.apply(set(None, Some(history))).expect("accepted");
    let put = |group: &mut TestGroup| (0..9).for_each(|_| _ = group.put("k", "v"));
    put(&mut group);
    assert_eq!(group.state.stats(SYNOD).expect("exists").revisions, 3);
    group.apply(set(Some(4_000), None)).expect("accepted");
    let chunks = snapshot_chunks(&mut group.state, 100);
    let digest = group.state.digest();
    group.state = restore(&chunks).expect("valid snapshot");
    assert_eq!(group.state.digest(), digest);
    put(&mut group);
    let stats = group.state.stats(SYNOD).expect("exists");
    assert_eq!((stats.revisions, stats.quota_bytes), (3, 4_000));
    let unknown = KeyspaceId::new(9);
    let error =
        group.apply(Command::SetBudgets { keyspace: unknown, quota_bytes: None, history: None });
    assert_eq!(error, Err(Error::UnknownKeyspace(unknown)));
}

/// Otherwise repeated writes to one key would fill the keyspace until a manual compaction.
#[test]
fn history_takes_at_most_half_of_quota() {
    let bytes_kept = |level| {
        let mut group = TestGroup::new();
        group.apply(Command::RaiseFeatures { level }).expect("accepted");
        let quota_bytes = Some(10_000);
        let set = Command::SetBudgets { keyspace: SYNOD, quota_bytes, history: None };
        group.apply(set).expect("accepted");
        let value = "v".repeat(1_000);
        (0..7).for_each(|_| _ = group.put("k", &value));
        group.state.stats(SYNOD).expect("exists").history_bytes
    };
    assert!((1_000..=5_000).contains(&bytes_kept(3)));
    assert!(bytes_kept(2) > 5_000, "members of the first release must agree");
}

/// Writes and compactions between the steps of a scan are invisible to it.
#[test]
fn scan_reads_its_starting_revision() {
    let history = HistoryBudget { bytes: 0, age: Duration::ZERO, revisions_min: 1 };
    let mut group =
        TestGroup::with_config(KeyspacesConfig { history, ..KeyspacesConfig::default() });
    (0..100).for_each(|n| _ = group.put(&format!("{n:02}"), "old"));
    let mut request = RangeRequest::new(SYNOD, KeyRange::Span("10".into(), "90".into()));
    request.limit = Some(50);
    let expected = group.state.range(&request).expect("readable");
    let mut scan = group.state.scan(request.clone()).expect("readable");
    let (keyspace, from) = scan.required_history();
    group.state.hold_history(keyspace, Some(from)).expect("exists");
    let mut steps = 0;
    let read = loop {
        if let Some(read) = group.state.continue_scan(&mut scan, 7).expect("history is held") {
            break read;
        }
        steps += 1;
        group.put(&format!("{:02}", 95 - 7 * steps), "new");
        group.delete(KeyRange::key(format!("{:02}", 94 - 7 * steps)));
        group.put(&format!("{:02}x", 93 - 7 * steps), "new");
        group.state.trim(1000);
    };
    assert!(steps > 10);
    assert_eq!(read, expected);

    // Without a hold the versions are trimmed, and the scan restarts.
    let mut scan = group.state.scan(request.clone()).expect("readable");
    group.state.hold_history(keyspace, None).expect("exists");
    assert_eq!(group.state.continue_scan(&mut scan, 7), Ok(None));
    group.put("11", "newest");
    group.delete(KeyRange::key("12"));
    group.state.trim(1000);
    assert_eq!(group.state.continue_scan(&mut scan, 7), Ok(None), "the scan restarts");
    group.put("11", "later");
    group.put("11", "last");
    group.state.trim(1000);
    let read = group.state.continue_scan(&mut scan, 7).expect("readable");
    assert_eq!(read, Some(group.state.range(&request).expect("readable")));
}

/// Guards against etcd bug E18 (etcd #16659): a write was rejected for lack of space but still
/// applied. `TestGroup` checks that each rejected request has no effect.
#[test]
fn full_keyspace_allows_deletes_and_compaction() {
    let mut group = TestGroup::new();
    let small = group.create_keyspace("small", 4_000);
    let put =
        |n: usize| Txn::new(vec![Op::Put(Put::new(small, format!("{n}"), [0; 100].as_slice()))]);
    let mut stored = 0;
    let error = loop {
        match group.txn(put(stored)) {
            Ok(_) => stored += 1,
            Err(error) => break error,
        }
    };
    assert!(matches!(error, Error::QuotaExceeded { quota: 4_000, .. }), "{error}");
    assert_eq!(stored, 10, "each takes 1 + 100 + 192 bytes and 80 of history");
    assert!(
        group.txn(Txn::new(vec![crate::group::put("k", "v")])).is_ok(),
        "other keyspaces accept puts"
    );
    let all = Op::Delete(DeleteRange::new(small, KeyRange::all()));
    group.txn(Txn::new(vec![all])).expect("deletions are always accepted");
    assert!(group.txn(put(0)).is_err(), "the history still holds the deleted keys");
    let revision = group.state.revision(small).expect("exists");
    let delete = Op::Delete(DeleteRange::new(small, KeyRange::all()));
    group.txn(Txn::new(vec![delete])).expect("accepted");
    group.apply(Command::Compact { keyspace: small, revision }).expect("accepted");
    // The events at the compaction revision hold the deleted versions until the next revision.
    let stats = group.state.stats(small).expect("exists");
    assert_eq!((stats.keys, stats.live_bytes, stats.revisions), (0, 0, 1));
}

/// The quota error advises deleting keys, so that must help immediately, not only once the history
/// expires.
#[test]
fn deletes_free_quota_immediately() {
    let mut group = TestGroup::new();
    group.apply(Command::RaiseFeatures { level: 4 }).expect("accepted");
    let small = group.create_keyspace("small", 4_000);
    let put = |group: &mut TestGroup, key: usize| {
        let put = Put::new(small, format!("{key:02}"), [0; 1_000].as_slice());
        group.txn(Txn::new(vec![Op::Put(put)]))
    };
    (0..3).for_each(|key| _ = put(&mut group, key).expect("within quota"));
    for key in 3..50 {
        let rejected = put(&mut group, key);
        assert!(matches!(rejected, Err(Error::QuotaExceeded { quota: 4_000, .. })), "{rejected:?}");
        let oldest = KeyRange::key(format!("{:02}", key - 3));
        let delete = Op::Delete(DeleteRange::new(small, oldest));
        group.txn(Txn::new(vec![delete])).expect("deletions are always accepted");
        put(&mut group, key).expect("within quota");
    }
    // Overwritten versions do not use up the quota either.
    group
        .txn(Txn::new(vec![Op::Delete(DeleteRange::new(small, KeyRange::key("49")))]))
        .expect("ok");
    (0..50).for_each(|_| _ = put(&mut group, 48).expect("within quota"));
    let stats = group.state.stats(small).expect("exists");
    assert!(stats.live_bytes + stats.history_bytes <= 4_000, "{stats:?}");
}

/// Guards against etcd bug E12 (etcd #18667 and #18799): whether a write transaction could read a
/// compacted revision depended on each member's local data, so the members diverged.
#[test]
fn held_history_does_not_affect_txn_reads() {
    let mut outcomes = Vec::new();
    let groups = two_members(SYNOD, |group| {
        let mut past = RangeRequest::new(SYNOD, KeyRange::key("k"));
        past.revision = Some(Revision::new(5));
        let result = group.txn(Txn::new(vec![crate::group::put("new", "v"), Op::Range(past)]));
        outcomes.push(result);
    });
    let (requested, compacted) = (Revision::new(5), Revision::new(9));
    assert_eq!(outcomes[0], Err(Error::Compacted { requested, compacted }));
    assert_eq!(outcomes[0], outcomes[1]);
    assert_eq!(groups[0].state.digest(), groups[1].state.digest());
}

/// Applies the same writes and compaction to two members, of which the first holds the history for
/// a slow watcher. Then runs `action` on each.
fn two_members(keyspace: KeyspaceId, mut action: impl FnMut(&mut TestGroup)) -> [TestGroup; 2] {
    let mut groups = [TestGroup::new(), TestGroup::new()];
    for group in &mut groups {
        group.create_keyspace("small", 3_000);
    }
    groups[0].state.hold_history(keyspace, Some(Revision::new(2))).expect("exists");
    for group in &mut groups {
        let put = || Txn::new(vec![Op::Put(Put::new(keyspace, "k", "v"))]);
        (0..8).for_each(|_| _ = group.txn(put()).expect("within quota"));
        let revision = Revision::new(9);
        group.apply(Command::Compact { keyspace, revision }).expect("accepted");
        group.state.trim(100);
    }
    let held = |group: &TestGroup| group.state.stats(keyspace).expect("exists").held_bytes;
    assert!(held(&groups[0]) > 0 && held(&groups[1]) == 0);
    groups.iter_mut().for_each(&mut action);
    groups
}

/// Guards against etcd bug E18: each member checked the quota against its own disk usage.
#[test]
fn held_history_does_not_count_toward_quota() {
    let small = KeyspaceId::new(2);
    let groups = two_members(small, |group| {
        let put = Op::Put(Put::new(small, "other", [0; 1_000].as_slice()));
        group.txn(Txn::new(vec![put])).expect("within quota");
    });
    assert_eq!(groups[0].state.digest(), groups[1].state.digest());
}

/// Guards against etcd bug E18 (etcd #22139): writes in nested transactions did not count toward
/// the quota.
#[test]
fn quota_covers_nested_writes() {
    let mut group = TestGroup::new();
    let small = group.create_keyspace("small", 4_000);
    let put = Op::Put(Put::new(small, "k", [0; 4_000].as_slice()));
    let nested = Op::Txn(Txn::new(vec![put.clone()]));
    let mut otherwise = when(KeyRange::key("none"), KeyCheck::Version(CompareOp::Greater, 0));
    otherwise.otherwise = vec![nested.clone()];
    for txn in [Txn::new(vec![put]), Txn::new(vec![nested]), otherwise] {
        let rejected = group.txn(txn);
        assert!(matches!(rejected, Err(Error::QuotaExceeded { .. })), "{rejected:?}");
    }
}

/// Guards against etcd bug E5 (etcd #20221): a watch from a future revision received earlier
/// events.
#[test]
fn future_watch_skips_earlier_events() {
    let mut group = TestGroup::new();
    let from = Some(Revision::new(4));
    let mut cursor = group.state.watch(SYNOD, KeyRange::all(), from).expect("accepted");
    for expected in [0, 0, 1, 1] {
        group.put("k", "v");
        let poll = group.state.poll(&mut cursor, PollBudget::default()).expect("readable");
        assert_eq!(poll.events.len(), expected);
        assert!(poll.caught_up);
    }
}

#[test]
fn compaction_fails_watch_unless_history_is_held() {
    let mut group = TestGroup::new();
    (0..10).for_each(|_| _ = group.put("k", "v"));
    let mut cursor = group.state.watch(SYNOD, KeyRange::all(), None).expect("accepted");
    let mut slow = cursor.clone();
    slow.next = Revision::new(3);
    group.state.hold_history(SYNOD, Some(slow.next)).expect("exists");
    group.compact(9).expect("accepted");
    let poll = |cursor: &mut synod_keyspace::WatchCursor, group: &TestGroup| {
        group.state.poll(cursor, PollBudget { events_max: 2, bytes_max: 1 << 20 })
    };
    assert_eq!(poll(&mut slow, &group).expect("history is held").events.len(), 2);
    group.state.hold_history(SYNOD, None).expect("exists");
    assert!(!group.state.trim(100), "nothing is left to free");
    let (requested, compacted) = (Revision::new(5), Revision::new(9));
    assert_eq!(poll(&mut slow, &group), Err(Error::Compacted { requested, compacted }));
    assert_eq!(poll(&mut cursor, &group).expect("readable").events.len(), 0);
    assert_eq!(group.state.stats(SYNOD).expect("exists").held_bytes, 0);
}

#[test]
fn held_history_is_bounded() {
    let held = HoldLimits { bytes_max: 5_000, ..HoldLimits::default() };
    let mut group =
        TestGroup::with_config(KeyspacesConfig { hold_limits: held, ..KeyspacesConfig::default() });
    group.state.hold_history(SYNOD, Some(Revision::new(2))).expect("exists");
    let mut cursor = group.state.start_snapshot();
    assert!(group.state.next_chunk(&mut cursor, 10).is_ok());
    for n in 0..100 {
        let newest = group.put("k", "v").get();
        if n > 0 {
            group.compact(newest).expect("accepted");
        }
        let held = group.state.stats(SYNOD).expect("exists").held_bytes;
        assert!(held <= 5_000 + 1_000, "{held} bytes held");
    }
    assert!(group.state.next_chunk(&mut cursor, 10).is_err(), "the snapshot was aborted");
}
