//! Tests the oracles for client responses.

use synod_base::Revision;
use synod_record::{CallOutcome, FIRST_LOCK_KEY, KeyRead, StoreCall};

use super::harness::{
    CheckResult, OracleHarness, condition_failed, event, failed_oracle, read, read_outcome,
    write_outcome,
};

const GET: StoreCall = StoreCall::Get { key: 1, linearizable: true };

#[test]
fn accepts_valid_history() {
    let mut harness = OracleHarness::new();
    harness.put(0, 1, 10).expect("a write");
    harness.call(1, GET, read_outcome(2, &[(1, 10, 2, 2)])).expect("a read of it");
    harness.put(0, 1, 11).expect("a write over it");
    let stale = StoreCall::Get { key: 1, linearizable: false };
    harness
        .call(1, stale, read_outcome(2, &[(1, 10, 2, 2)]))
        .expect("a serializable read may be stale");
    let all = StoreCall::GetAll { linearizable: true };
    harness.call(1, all, read_outcome(3, &[(1, 11, 3, 2)])).expect("a read of everything");
    let delete = harness.invoke(2, StoreCall::Delete { key: 1 });
    harness.apply(&[(1, None)]).expect("a deletion");
    harness.respond(2, delete, write_outcome(4)).expect("a delete response");
    harness.call(1, GET, read_outcome(4, &[])).expect("nothing is left");
    let end = harness.member_end_state(1);
    harness.finish(true, vec![end]).expect("a valid end state");
}

#[test]
fn detects_phantom_write() {
    let mut harness = OracleHarness::new();
    assert_eq!(failed_oracle(harness.apply(&[(1, Some(666))])), "serial");
}

#[test]
fn detects_stale_read() {
    let mut harness = OracleHarness::new();
    harness.put(0, 1, 10).expect("a write");
    harness.put(0, 1, 11).expect("a write over it");
    assert_eq!(failed_oracle(harness.call(1, GET, read_outcome(2, &[(1, 10, 2, 2)]))), "serial");
}

#[test]
fn concurrent_read_may_miss_write() {
    let mut harness = OracleHarness::new();
    harness.put(0, 1, 10).expect("a write");
    let put = harness.invoke(0, StoreCall::Put { key: 1, serial: 11 });
    let get = harness.invoke(1, GET);
    harness.apply(&[(1, Some(11))]).expect("a write meanwhile");
    harness.respond(0, put, write_outcome(3)).expect("a valid response");
    harness.respond(1, get, read_outcome(2, &[(1, 10, 2, 2)])).expect("the read is ordered first");
}

#[test]
fn detects_wrong_read_result() {
    let check = |call: StoreCall, outcome: CallOutcome| {
        let mut harness = OracleHarness::new();
        harness.put(0, 1, 10).expect("a write");
        failed_oracle(harness.call(1, call, outcome))
    };
    assert_eq!(check(GET, read_outcome(2, &[])), "serial");
    assert_eq!(check(GET, read_outcome(2, &[(1, 10, 2, 1)])), "serial");
    let all = StoreCall::GetAll { linearizable: true };
    assert_eq!(check(all, read_outcome(2, &[(1, 10, 2, 2), (2, 10, 2, 2)])), "serial");
}

#[test]
fn detects_wrong_write_revision() {
    let mut harness = OracleHarness::new();
    let put = harness.invoke(0, StoreCall::Put { key: 1, serial: 10 });
    let other = harness.invoke(1, StoreCall::Put { key: 1, serial: 11 });
    harness.apply(&[(1, Some(11))]).expect("a write");
    harness.apply(&[(1, Some(10))]).expect("a write over it");
    harness.respond(1, other, write_outcome(2)).expect("a valid response");
    assert_eq!(failed_oracle(harness.respond(0, put, write_outcome(2))), "serial");
}

#[test]
fn detects_write_before_invocation() {
    let mut harness = OracleHarness::new();
    harness.put(0, 1, 10).expect("a write");
    harness.put(0, 1, 11).expect("a write");
    let put = harness.invoke(0, StoreCall::Put { key: 2, serial: 12 });
    assert_eq!(failed_oracle(harness.respond(0, put, write_outcome(2))), "serial");
}

#[test]
fn allows_unknown_write_but_not_failed_write() {
    let put = |serial| StoreCall::Put { key: 1, serial };
    let mut harness = OracleHarness::new();
    harness.call(0, put(10), CallOutcome::Unknown).expect("a timeout");
    harness.put(1, 1, 11).expect("a write");
    harness.apply(&[(1, Some(10))]).expect("the write is applied late");

    let mut harness = OracleHarness::new();
    harness.call(0, put(10), CallOutcome::Failed("refused")).expect("a failure");
    assert_eq!(failed_oracle(harness.apply(&[(1, Some(10))])), "serial");

    let mut harness = OracleHarness::new();
    let op = harness.invoke(0, put(10));
    harness.apply(&[(1, Some(10))]).expect("the write is applied");
    assert_eq!(failed_oracle(harness.respond(0, op, CallOutcome::Failed("refused"))), "serial");
}

#[test]
fn detects_partial_transaction() {
    let both = StoreCall::PutBoth { first: 1, second: 2, serial: 10 };
    let mut harness = OracleHarness::new();
    harness.invoke(0, both.clone());
    harness.apply(&[(1, Some(10)), (2, Some(10))]).expect("both");
    let mut harness = OracleHarness::new();
    harness.invoke(0, both);
    assert_eq!(failed_oracle(harness.apply(&[(1, Some(10))])), "serial");
}

#[test]
fn checks_conditions_against_client_knowledge() {
    let swap = |serial| StoreCall::CompareAndPut { key: 1, serial };
    let mut harness = OracleHarness::new();
    let first = harness.invoke(0, swap(10));
    harness.apply(&[(1, Some(10))]).expect("nothing was there");
    harness.respond(0, first, write_outcome(2)).expect("as expected");
    let found = Some(read(1, 10, 2, 2));
    harness.call(1, swap(11), condition_failed(2, found)).expect("the client's version is stale");
    let third = harness.invoke(1, swap(12));
    harness.apply(&[(1, Some(12))]).expect("the client's version is current");
    harness.respond(1, third, write_outcome(3)).expect("as expected");
    let fourth = harness.invoke(0, swap(13));
    harness.apply(&[(1, Some(13))]).expect("conditions are checked on the response");
    assert_eq!(failed_oracle(harness.respond(0, fourth, write_outcome(4))), "serial");

    let mut harness = OracleHarness::new();
    harness.put(0, 1, 10).expect("a write");
    assert_eq!(failed_oracle(harness.call(0, swap(11), condition_failed(2, found))), "serial");
}

#[test]
fn detects_wrong_deletions() {
    let mut harness = OracleHarness::new();
    harness.put(0, 1, 10).expect("a write");
    let delete = harness.invoke(0, StoreCall::Delete { key: 1 });
    harness.apply(&[(1, None)]).expect("a deletion");
    harness.respond(0, delete, write_outcome(3)).expect("a valid response");
    harness.put(1, 1, 11).expect("a write");
    assert_eq!(failed_oracle(harness.apply(&[(1, None)])), "serial");

    let mut harness = OracleHarness::new();
    harness.put(0, 1, 10).expect("a write");
    assert_eq!(
        failed_oracle(harness.call(0, StoreCall::Delete { key: 1 }, condition_failed(2, None))),
        "serial"
    );
}

#[test]
fn detects_duplicate_write() {
    let mut harness = OracleHarness::new();
    harness.put(0, 1, 10).expect("a write");
    assert_eq!(failed_oracle(harness.apply(&[(1, Some(10))])), "sessions");
}

#[test]
fn linearizability_needs_no_ground_truth() {
    let put = |serial| StoreCall::Put { key: 1, serial };
    let mut harness = OracleHarness::new();
    harness.call(0, put(10), write_outcome(12)).expect("the revision has no ground truth");
    harness.call(0, put(11), write_outcome(13)).expect("the revision has no ground truth");
    harness
        .call(1, GET, read_outcome(14, &[(1, 10, 12, 12)]))
        .expect("the revision has no ground truth");
    assert_eq!(failed_oracle(harness.finish(false, Vec::new())), "linearizability");
}

#[test]
fn checks_watch_order_and_completeness() {
    let check = |events: &[(u64, u32, u64)], batch_revision: u64| {
        let mut harness = OracleHarness::new();
        harness.put(0, 1, 10).expect("a write");
        harness.put(0, 2, 11).expect("a write");
        harness.put(0, 3, 12).expect("a write");
        harness.watch(5, 2);
        let events: Vec<_> = events
            .iter()
            .map(|(revision, key, serial)| event(*revision, *key, Some(*serial), None, None))
            .collect();
        harness.deliver_batch(5, &events, batch_revision)
    };
    check(&[(2, 1, 10), (3, 2, 11)], 3).expect("the beginning");
    check(&[(2, 1, 10), (3, 2, 11), (4, 3, 12)], 4).expect("everything");
    assert_eq!(failed_oracle(check(&[(3, 2, 11)], 3)), "watch", "a gap");
    assert_eq!(failed_oracle(check(&[(3, 2, 11), (2, 1, 10)], 3)), "watch", "the wrong order");
    assert_eq!(failed_oracle(check(&[(2, 1, 10), (2, 1, 10)], 2)), "watch", "twice");
    assert_eq!(failed_oracle(check(&[(2, 1, 10), (2, 2, 11)], 2)), "watch", "too much");
    assert_eq!(failed_oracle(check(&[(2, 1, 11)], 2)), "watch", "another value");
    assert_eq!(failed_oracle(check(&[(2, 1, 10)], 3)), "watch", "less than is claimed");
}

#[test]
fn watch_from_now_starts_after_seen_revisions() {
    let check = |start: u64| -> CheckResult {
        let mut harness = OracleHarness::new();
        harness.put(0, 1, 10)?;
        harness.watch_now(5);
        harness.put(0, 1, 11)?;
        harness.watch_opened(5, start)
    };
    // The watch may or may not include the concurrent write.
    check(3).expect("right after the last seen revision");
    check(4).expect("after the concurrent write");
    assert_eq!(failed_oracle(check(2)), "watch", "from a member that is behind");
}

#[test]
fn detects_repeat_after_watch_resume() {
    let mut harness = OracleHarness::new();
    harness.put(0, 1, 10).expect("a write");
    harness.put(0, 1, 11).expect("a write");
    harness.watch(5, 3);
    assert_eq!(
        failed_oracle(harness.deliver_batch(5, &[event(2, 1, Some(10), None, None)], 2)),
        "watch"
    );
}

#[test]
fn checks_previous_value_of_event() {
    let check = |before: u64| {
        let mut harness = OracleHarness::new();
        harness.put(0, 1, 10).expect("a write");
        harness.put(0, 1, 11).expect("a write");
        harness.watch(5, 3);
        let before = event(2, 1, Some(before), None, None);
        harness.deliver_batch(5, &[event(3, 1, Some(11), None, Some(before.kv.clone()))], 3)
    };
    check(10).expect("the correct previous value");
    assert_eq!(failed_oracle(check(9)), "watch");
}

#[test]
fn detects_spurious_compaction_error() {
    let mut harness = OracleHarness::new();
    harness.put(0, 1, 10).expect("a write");
    harness.put(0, 1, 11).expect("a write");
    harness.watch(5, 2);
    harness.compacted(5, 3).expect("the watcher is behind");
    harness.watch(5, 1);
    harness.compacted(5, 2).expect("the start revision is compacted");
    harness.watch(5, 1);
    harness
        .deliver_batch(5, &[event(2, 1, Some(10), None, None)], 2)
        .expect("there is nothing at 1");
    harness.watch(5, 3);
    assert_eq!(failed_oracle(harness.compacted(5, 3)), "watch");
}

const LOCK: u32 = FIRST_LOCK_KEY + 3;

fn grant(harness: &mut OracleHarness, client: u32, id: u64) {
    let grant = StoreCall::LeaseGrant { lease: 1, ttl_ms: 2000 };
    harness.call(client, grant, CallOutcome::Lease { id, ttl_ms: 2000 }).expect("a lease");
}

/// Grants lease `id` to `client`, which then acquires lock 3 at the next revision.
fn lock(harness: &mut OracleHarness, client: u32, id: u64, serial: u64) -> CheckResult {
    grant(harness, client, id);
    let lock = harness.invoke(client, StoreCall::Lock { key: 3, lease: 1, serial });
    harness.apply_with_lease(Some(id), &[(LOCK, Some(serial))])?;
    harness.respond(client, lock, write_outcome(harness.newest_revision()))
}

#[test]
fn detects_early_lock_loss() {
    let mut harness = OracleHarness::new();
    lock(&mut harness, 0, 100, 10).expect("a lock");
    harness.wait(1500);
    let renew = StoreCall::LeaseKeepAlive { lease: 1 };
    harness.call(0, renew, CallOutcome::Lease { id: 100, ttl_ms: 2000 }).expect("a renewal");
    harness.wait(1500);
    assert_eq!(failed_oracle(harness.apply(&[(LOCK, None)])), "locks");
}

#[test]
fn allows_lock_expiry_and_release() {
    let mut harness = OracleHarness::new();
    lock(&mut harness, 0, 100, 10).expect("a lock");
    harness.wait(2100);
    harness.apply(&[(LOCK, None)]).expect("the lease has expired");
    lock(&mut harness, 1, 101, 11).expect("another holder");
    let unlock = harness.invoke(1, StoreCall::Unlock { key: 3 });
    harness.apply(&[(LOCK, None)]).expect("the lock was released");
    harness.respond(1, unlock, write_outcome(harness.newest_revision())).expect("a valid response");
    lock(&mut harness, 0, 102, 12).expect("the first again");
    let revoke = harness.invoke(0, StoreCall::LeaseRevoke { lease: 1 });
    harness.apply(&[(LOCK, None)]).expect("its lease was revoked");
    harness
        .respond(0, revoke, CallOutcome::Lease { id: 102, ttl_ms: 0 })
        .expect("a valid response");
    lock(&mut harness, 1, 103, 13).expect("the second again");
    assert_eq!(failed_oracle(harness.apply(&[(LOCK, None)])), "locks", "the first unlock is over");
}

#[test]
fn detects_two_holders_and_stale_tokens() {
    // No deletion of the first lock is observed, so the responses alone conflict.
    let lock = |serial| StoreCall::Lock { key: 3, lease: 1, serial };
    let mut harness = OracleHarness::new();
    grant(&mut harness, 0, 100);
    grant(&mut harness, 1, 101);
    harness.call(0, lock(10), write_outcome(12)).expect("a lock");
    assert_eq!(failed_oracle(harness.call(1, lock(11), write_outcome(14))), "locks");

    let mut harness = OracleHarness::new();
    grant(&mut harness, 0, 100);
    harness.call(0, lock(10), write_outcome(12)).expect("a lock");
    harness.wait(3000);
    grant(&mut harness, 1, 101);
    assert_eq!(failed_oracle(harness.call(1, lock(11), write_outcome(12))), "locks");
}

#[test]
fn detects_lock_outliving_lease() {
    let mut harness = OracleHarness::new();
    lock(&mut harness, 0, 100, 10).expect("a lock");
    let end = harness.member_end_state(1);
    harness.wait(3000);
    harness.finish(true, vec![end.clone()]).expect("expiry may take a while");
    harness.wait(30_000);
    assert_eq!(failed_oracle(harness.finish(true, vec![end])), "locks");
}

#[test]
fn final_scan_detects_missing_writes() {
    let check = |change: &dyn Fn(&mut Vec<KeyRead>, &mut Revision), converged| {
        let mut harness = OracleHarness::new();
        harness.put(0, 1, 10).expect("a write");
        harness.put(0, 2, 11).expect("a write");
        let (good, mut bad) = (harness.member_end_state(1), harness.member_end_state(2));
        bad.applied = super::harness::log_position(10, 1);
        change(&mut bad.reads, &mut bad.revision);
        harness.finish(converged, vec![good, bad])
    };
    check(&|_, _| (), true).expect("two good members");
    let lose_write = |reads: &mut Vec<KeyRead>, _: &mut Revision| reads.truncate(1);
    assert_eq!(failed_oracle(check(&lose_write, true)), "final-scan");
    let fall_behind = |reads: &mut Vec<KeyRead>, revision: &mut Revision| {
        reads.truncate(1);
        *revision = Revision::new(2);
    };
    check(&fall_behind, false).expect("it had no time to catch up");
    assert_eq!(failed_oracle(check(&fall_behind, true)), "final-scan");
}
