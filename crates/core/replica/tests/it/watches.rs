//! Tests that watches are complete, ordered and limited by the watcher's credit.

use std::time::Duration;

use synod_base::Revision;
use synod_keyspace::{Command, HoldLimits, KeyRange, Op, Put, TREE_FEATURE_LEVEL, Txn};
use synod_replica::{DiskLane, Error, MachineResponse, ReplicaInput, ReplicaOptions, WatchId};
use synod_znode::{PasswordHash, TreeCommand};

use crate::fixture::{ReplicaFixture, SYNOD, put, small_options, without_snapshots};

const WATCH: WatchId = WatchId::new(1);

fn open_watch(
    node: &mut ReplicaFixture,
    range: KeyRange,
    from: Option<u64>,
    credit: u32,
) -> Option<Revision> {
    let token = node.token();
    let from = from.map(Revision::new);
    node.step(ReplicaInput::WatchOpen {
        token,
        watch: WATCH,
        keyspace: SYNOD,
        range,
        from,
        credit,
    });
    node.finish_jobs();
    match node.replies.remove(&token).expect("response exists") {
        Ok(MachineResponse::WatchOpened { start }) => Some(start),
        Ok(other) => panic!("unexpected response to a watch request: {other:?}"),
        Err(_) => None,
    }
}

/// Returns the revisions delivered so far.
fn delivered(node: &ReplicaFixture) -> Vec<u64> {
    let events = node.watch_batches.iter().flat_map(|(_, events, _)| events);
    events.map(|event| event.kv.mod_revision.get()).collect()
}

#[test]
fn delivers_later_writes_in_range() {
    let mut node = ReplicaFixture::new(small_options());
    node.apply(put("a/0", "before")).expect("applied");
    let start = open_watch(&mut node, KeyRange::prefix("a/"), None, 100);
    assert_eq!(start, Some(Revision::new(3)));
    for n in 0..3 {
        node.apply(put(&format!("a/{n}"), "x")).expect("applied");
        node.apply(put(&format!("b/{n}"), "x")).expect("applied");
    }
    assert_eq!(delivered(&node), [3, 5, 7]);
}

/// Watches a keyspace whose quota leaves no history, and then applies one entry with five revisions.
fn watch_entry_of_full_keyspace(hold_limits: HoldLimits, credit: u32) -> ReplicaFixture {
    let options =
        ReplicaOptions { feature_level: TREE_FEATURE_LEVEL, hold_limits, ..small_options() };
    let mut node = ReplicaFixture::new(options);
    node.apply(Command::RaiseFeatures { level: TREE_FEATURE_LEVEL }).expect("applied");
    node.apply(Command::SetBudgets { keyspace: SYNOD, quota_bytes: Some(1), history: None })
        .expect("applied");
    let open = |id| {
        let session = node.grant_lease(id, 60);
        TreeCommand::OpenSession { session, timeout_ms: 1, password: PasswordHash([0; 32]) }
    };
    let commands = (1..=5).map(open).collect();
    open_watch(&mut node, KeyRange::prefix("s"), None, credit);
    node.apply(Command::Tree { keyspace: SYNOD, commands }).expect("applied");
    node
}

#[test]
fn delivers_every_revision_of_an_entry_that_compacts_itself() {
    for credit in [0, 100] {
        let mut node = watch_entry_of_full_keyspace(HoldLimits::default(), credit);
        node.step(ReplicaInput::WatchCredit { watch: WATCH, batches: 1 });
        assert_eq!(delivered(&node), [2, 3, 4, 5, 6]);
    }
}

#[test]
fn fails_if_an_entry_frees_its_own_revisions() {
    let node =
        watch_entry_of_full_keyspace(HoldLimits { bytes_max: 1, ..HoldLimits::default() }, 100);
    assert_eq!((delivered(&node), node.watch_errors.len()), (vec![], 1));
}

#[test]
fn delivers_history_from_past_revision() {
    let mut node = ReplicaFixture::new(small_options());
    for n in 0..5 {
        node.apply(put(&n.to_string(), "x")).expect("applied");
    }
    open_watch(&mut node, KeyRange::all(), Some(3), 1);
    assert_eq!(delivered(&node), [3, 4, 5, 6]);
    assert_eq!(node.watch_batches[0].2, Revision::new(6));
}

#[test]
fn holds_events_until_credit_arrives() {
    let mut node = ReplicaFixture::new(small_options());
    open_watch(&mut node, KeyRange::all(), None, 1);
    for n in 0..4 {
        node.apply(put(&n.to_string(), "x")).expect("applied");
    }
    assert_eq!(delivered(&node), [2], "one credit, one batch");
    node.step(ReplicaInput::WatchCredit { watch: WATCH, batches: 1 });
    assert_eq!(delivered(&node), [2, 3, 4, 5]);
}

fn compact(revision: u64) -> Command {
    Command::Compact { keyspace: SYNOD, revision: Revision::new(revision) }
}

#[test]
fn rejects_compacted_start_revision() {
    let mut node = ReplicaFixture::new(small_options());
    for n in 0..5 {
        node.apply(put(&n.to_string(), "x")).expect("applied");
    }
    node.apply(compact(5)).expect("compacted");
    assert_eq!(open_watch(&mut node, KeyRange::all(), Some(3), 1), None);
}

/// Guards against etcd bug E8 (etcd #17612): compaction passed a slow watcher, which got no error.
#[test]
fn long_stalled_watch_fails_as_compacted() {
    let mut node = ReplicaFixture::new(small_options());
    open_watch(&mut node, KeyRange::all(), None, 0);
    for n in 0..300 {
        node.apply(put(&n.to_string(), "x")).expect("applied");
    }
    node.now = node.now + Duration::from_secs(61);
    node.apply(put("late", "x")).expect("applied");
    node.apply(compact(300)).expect("compacted");
    for n in 0..20 {
        node.apply(put(&n.to_string(), "y")).expect("applied");
    }
    node.step(ReplicaInput::WatchCredit { watch: WATCH, batches: 1 });
    assert!(node.watch_batches.is_empty(), "no event may be skipped silently");
    let [(WATCH, Error::Rejected(synod_keyspace::Error::Compacted { .. }))] = node.watch_errors[..]
    else {
        panic!("{:?}", node.watch_errors);
    };
}

#[test]
fn briefly_stalled_watch_survives_compaction() {
    let mut node = ReplicaFixture::new(small_options());
    open_watch(&mut node, KeyRange::all(), None, 0);
    for n in 0..300 {
        node.apply(put(&n.to_string(), "x")).expect("applied");
    }
    node.apply(compact(300)).expect("compacted");
    node.apply(put("after", "x")).expect("applied");
    node.step(ReplicaInput::WatchCredit { watch: WATCH, batches: 1 });
    assert_eq!(delivered(&node), (2..=302).collect::<Vec<u64>>());
}

#[test]
fn closed_watch_delivers_nothing() {
    let mut node = ReplicaFixture::new(small_options());
    open_watch(&mut node, KeyRange::all(), None, 100);
    node.step(ReplicaInput::WatchClose { watch: WATCH });
    node.apply(put("a", "x")).expect("applied");
    node.step(ReplicaInput::WatchCredit { watch: WATCH, batches: 1 });
    assert!(node.watch_batches.is_empty() && node.watch_errors.is_empty());
}

#[test]
fn steadily_lagging_watch_survives_compaction() {
    let options = ReplicaOptions {
        pending_bytes_max: 8 << 20,
        request_bytes_max: 1 << 20,
        ..small_options()
    };
    let mut node =
        ReplicaFixture::new(ReplicaOptions { snapshot_after_bytes: u64::MAX, ..options });
    open_watch(&mut node, KeyRange::all(), None, 0);
    // Two such values fill a batch, so the watch stays two events behind for ten rounds.
    let value = "x".repeat(600 << 10);
    for n in 0..10 {
        for half in 0..2 {
            node.apply(put(&format!("{n}-{half}"), &value)).expect("applied");
        }
        if n > 0 {
            node.step(ReplicaInput::WatchCredit { watch: WATCH, batches: 1 });
        }
        node.now = node.now + Duration::from_secs(10);
    }
    assert_eq!(delivered(&node), (2..20).collect::<Vec<u64>>());
    node.apply(compact(21)).expect("compacted");
    for n in 0..4 {
        node.apply(put(&n.to_string(), "x")).expect("applied");
    }
    node.step(ReplicaInput::WatchCredit { watch: WATCH, batches: 2 });
    assert_eq!(delivered(&node), (2..26).collect::<Vec<u64>>());
}

#[test]
fn watch_survives_compaction_in_same_log_batch() {
    for credit in [0, 1] {
        let mut node = ReplicaFixture::new(without_snapshots());
        open_watch(&mut node, KeyRange::all(), None, credit);
        for n in 0..50 {
            node.put(&n.to_string(), "x");
        }
        node.propose(compact(51));
        for n in 0..10 {
            node.put(&n.to_string(), "y");
        }
        node.finish_jobs();
        node.step(ReplicaInput::WatchCredit { watch: WATCH, batches: 5 });
        assert!(node.watch_errors.is_empty(), "{:?}", node.watch_errors);
        assert_eq!(delivered(&node), (2..=61).collect::<Vec<u64>>());
    }
}

#[test]
fn scans_long_history_in_multiple_steps() {
    let mut node = ReplicaFixture::new(without_snapshots());
    let fill = |n: u32| {
        let puts = (0..128).map(|key| Op::Put(Put::new(SYNOD, format!("{key}"), n.to_string())));
        Command::Txn(Txn::new(puts.collect()))
    };
    for n in 0..200 {
        node.apply(fill(n)).expect("applied");
    }
    node.apply(put("wanted", "x")).expect("applied");
    open_watch(&mut node, KeyRange::key("wanted"), Some(2), 1);
    assert!(node.watch_batches.is_empty(), "25,600 events were scanned in one step");
    let mut steps = 0;
    while node.watch_batches.is_empty() {
        assert_eq!(node.replica.next_timeout(), Some(node.now), "the scan resumes immediately");
        node.step(ReplicaInput::Timeout);
        steps += 1;
    }
    assert_eq!((steps, delivered(&node)), (2, vec![202]));
    assert_eq!(node.replica.next_timeout(), None);
}

#[test]
fn history_survives_restart_from_snapshot() {
    let mut node = ReplicaFixture::new(without_snapshots());
    for n in 0..20 {
        node.apply(put(&(n % 4).to_string(), &n.to_string())).expect("applied");
    }
    node.apply(compact(6)).expect("compacted");
    node.snapshot();
    node.finish_jobs();
    for n in 0..5 {
        node.apply(put(&n.to_string(), "tail")).expect("applied");
    }
    let mut node = node.reopen().expect("intact");
    assert!(node.replica.recovery_report().snapshot.get() > 20);
    open_watch(&mut node, KeyRange::all(), Some(6), 1);
    assert_eq!(delivered(&node), (6..=26).collect::<Vec<u64>>());
    assert!(!node.has_work(DiskLane::Log));
}

#[test]
fn idle_replica_frees_compacted_history() {
    let mut node = ReplicaFixture::new(without_snapshots());
    for n in 0..2000 {
        node.apply(put("a", &n.to_string())).expect("applied");
    }
    node.apply(compact(2001)).expect("compacted");
    let retained_bytes = |node: &ReplicaFixture| {
        node.replica.keyspaces().stats(SYNOD).expect("default keyspace exists").held_bytes
    };
    assert!(retained_bytes(&node) > 0, "one entry frees only a part");
    let mut steps = 0;
    while node.replica.next_timeout().is_some() {
        node.run_timeout();
        steps += 1;
    }
    assert_eq!(retained_bytes(&node), 0);
    assert!((2..20).contains(&steps), "in {steps} steps");
}

#[test]
fn frees_history_of_stalled_watch_after_grace_period() {
    let mut node = ReplicaFixture::new(without_snapshots());
    open_watch(&mut node, KeyRange::all(), None, 0);
    for n in 0..100 {
        node.apply(put("a", &n.to_string())).expect("applied");
    }
    node.apply(compact(101)).expect("compacted");
    let start = node.now;
    let retained_bytes = |node: &ReplicaFixture| {
        node.replica.keyspaces().stats(SYNOD).expect("default keyspace exists").held_bytes
    };
    while retained_bytes(&node) > 0 {
        assert!(node.now.since(start) < Duration::from_secs(120), "the history was never freed");
        node.run_timeout();
    }
    assert!(node.now.since(start) >= Duration::from_secs(60), "the history was freed too early");
    assert_eq!(node.replica.next_timeout(), None);
}

#[test]
fn frees_retained_history_after_snapshot() {
    let mut node = ReplicaFixture::new(without_snapshots());
    for n in 0..300 {
        node.apply(put("a", &n.to_string())).expect("applied");
    }
    node.snapshot();
    node.propose(compact(301));
    while node.has_work(DiskLane::Log) {
        node.disk_step(DiskLane::Log);
    }
    let retained_bytes = |node: &ReplicaFixture| {
        node.replica.keyspaces().stats(SYNOD).expect("default keyspace exists").held_bytes
    };
    assert!(retained_bytes(&node) > 0);
    node.finish_jobs();
    while node.replica.next_timeout().is_some() {
        node.run_timeout();
    }
    assert_eq!(retained_bytes(&node), 0);
}

#[test]
fn idle_watch_survives_compaction_of_other_keys() {
    let mut node = ReplicaFixture::new(without_snapshots());
    open_watch(&mut node, KeyRange::key("wanted"), None, 1);
    for n in 0..200 {
        node.apply(put("other", &n.to_string())).expect("applied");
    }
    node.apply(compact(201)).expect("compacted");
    while node.replica.next_timeout().is_some() {
        node.run_timeout();
    }
    node.apply(put("wanted", "x")).expect("applied");
    assert_eq!(delivered(&node), [202], "{:?}", node.watch_errors);
}
