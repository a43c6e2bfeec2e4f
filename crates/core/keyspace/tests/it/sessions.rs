//! Tests of client sessions.

use std::time::Duration;

use synod_base::{ClientId, LeaseId, Time};
use synod_keyspace::{
    ApplyEffects, Command, CommandOutcome, Error, KeyRange, KeySuffix, KeyspacesConfig, Op,
    OpResponse, Put, RangeRequest, SESSION_WINDOW, SessionBudget, Txn,
};

use crate::group::{SYNOD, TestGroup, put, when};
use crate::snapshot::{restore, snapshot_chunks};

/// Returns a put that creates a new key each time it runs.
fn counter_put() -> Command {
    let mut put = Put::new(SYNOD, "log/", "v");
    put.suffix = Some(KeySuffix::Counter);
    Command::Txn(Txn::new(vec![Op::Put(put)]))
}

/// Returns the key that a [`counter_put`] wrote.
fn written_key(applied: &ApplyEffects) -> String {
    match &applied.outcome {
        CommandOutcome::Txn(response) => match &response.responses[..] {
            [OpResponse::Put { key, .. }] => key.to_text_lossy(),
            other => panic!("expected a put, got {other:?}"),
        },
        other => panic!("expected a transaction, got {other:?}"),
    }
}

fn key_count(group: &TestGroup) -> usize {
    let request = RangeRequest::new(SYNOD, KeyRange::prefix("log/"));
    group.state.range(&request).expect("readable").count
}

fn with_sessions(sessions: SessionBudget) -> TestGroup {
    TestGroup::with_config(KeyspacesConfig { sessions, ..KeyspacesConfig::default() })
}

fn clients(group: &TestGroup) -> Vec<ClientId> {
    group.state.sessions().map(|session| session.client).collect()
}

#[test]
fn duplicate_gets_cached_response() {
    let mut group = TestGroup::new();
    let client = group.open_session();
    let first = group.apply_in_session(client, 1, counter_put()).expect("accepted");
    assert!(!first.duplicate);
    assert_eq!(first.changed.len(), 1);
    let before = group.state.digest();
    group.now = group.now + Duration::from_secs(60);
    for _ in 0..3 {
        let again = group.apply_in_session(client, 1, counter_put()).expect("accepted");
        assert!(again.duplicate);
        assert_eq!(again.outcome, first.outcome);
        assert_eq!(
            (again.changed.len(), again.compacted.len()),
            (0, 0),
            "a duplicate wakes no watchers"
        );
        assert_eq!(group.state.digest(), before);
        assert_eq!(group.state.applied_index().get(), group.index);
    }
    assert_eq!(key_count(&group), 1);
    assert_ne!(
        group.apply_in_session(client, 2, counter_put()).expect("accepted").outcome,
        first.outcome
    );
    assert_eq!(key_count(&group), 2);
}

#[test]
fn sequence_numbers_are_per_session() {
    let mut group = TestGroup::new();
    let (one, two) = (group.open_session(), group.open_session());
    assert_ne!(one, two);
    assert_ne!(one, ClientId::new(0));
    let first = group.apply_in_session(one, 1, counter_put()).expect("accepted");
    let second = group.apply_in_session(two, 1, counter_put()).expect("accepted");
    assert_ne!(written_key(&first), written_key(&second));
    assert_eq!(
        group.apply_in_session(one, 1, counter_put()).expect("accepted").outcome,
        first.outcome
    );
    assert_eq!(
        group.apply_in_session(two, 1, counter_put()).expect("accepted").outcome,
        second.outcome
    );
}

#[test]
fn errors_are_cached() {
    let mut group = TestGroup::new();
    let client = group.open_session();
    let id = LeaseId::new(7);
    let missing = Err(Error::LeaseNotFound(id));
    let revoke = || Command::LeaseRevoke { id };
    assert_eq!(group.apply_in_session(client, 1, revoke()), missing);
    group.grant_lease(7);
    let before = group.state.digest();
    assert_eq!(group.apply_in_session(client, 1, revoke()), missing);
    assert_eq!(group.state.digest(), before);
    assert!(group.state.lease(id).is_some());
    assert!(group.apply_in_session(client, 2, revoke()).is_ok());
}

#[test]
fn failed_compare_is_not_reevaluated() {
    let mut group = TestGroup::new();
    let client = group.open_session();
    let mut txn = when(KeyRange::key("k"), synod_keyspace::KeyCheck::Absent);
    txn.then = vec![put("k", "mine")];
    txn.otherwise = vec![put("lost", "1")];
    group.put("k", "theirs");
    let first = group.apply_in_session(client, 1, Command::Txn(txn.clone())).expect("accepted");
    group.delete(KeyRange::key("k"));
    let again = group.apply_in_session(client, 1, Command::Txn(txn)).expect("accepted");
    assert_eq!(again.outcome, first.outcome);
    assert_eq!(group.value("k"), None);
}

#[test]
fn accepts_any_order_within_window() {
    let mut group = TestGroup::new();
    let client = group.open_session();
    let mut order: Vec<u64> = (1..=SESSION_WINDOW).collect();
    order.reverse();
    order.swap(3, 40);
    let mut responses = Vec::new();
    for sequence in order.iter().copied() {
        let applied = group.apply_in_session(client, sequence, counter_put()).expect("accepted");
        assert!(!applied.duplicate, "request {sequence} is new");
        responses.push((sequence, applied.outcome));
    }
    for (sequence, outcome) in responses {
        assert_eq!(
            group.apply_in_session(client, sequence, counter_put()).expect("cached").outcome,
            outcome
        );
    }
    assert_eq!(key_count(&group), order.len());
}

#[test]
fn rejects_request_behind_window() {
    let mut group = TestGroup::new();
    let client = group.open_session();
    group.apply_in_session(client, 5, counter_put()).expect("accepted");
    group.apply_in_session(client, 4 + SESSION_WINDOW, counter_put()).expect("accepted");
    assert!(
        group.apply_in_session(client, 5, counter_put()).expect("still in the window").duplicate
    );
    group.apply_in_session(client, 5 + SESSION_WINDOW, counter_put()).expect("accepted");
    for sequence in [1, 4, 5] {
        let before = group.state.digest();
        let evicted = Err(Error::ResponseEvicted { client, sequence });
        assert_eq!(group.apply_in_session(client, sequence, counter_put()), evicted);
        assert_eq!(group.state.digest(), before);
    }
    assert!(!group.apply_in_session(client, 6, counter_put()).expect("in the window").duplicate);
    assert_eq!(key_count(&group), 4);
}

#[test]
fn long_response_is_not_cached_but_deduplicated() {
    let mut group = TestGroup::new();
    let client = group.open_session();
    let long = "v".repeat(16 << 10);
    group.put("long", &long);
    let mut put = Put::new(SYNOD, "long", "short");
    put.return_prev = true;
    let command = Command::Txn(Txn::new(vec![Op::Put(put)]));
    group.apply_in_session(client, 1, command.clone()).expect("accepted");
    let revision = group.state.revision(SYNOD);
    let evicted = Err(Error::ResponseEvicted { client, sequence: 1 });
    assert_eq!(group.apply_in_session(client, 1, command), evicted);
    assert_eq!(group.state.revision(SYNOD), revision);
}

#[test]
fn evicts_oldest_responses_over_budget() {
    let sessions = SessionBudget { response_bytes_max: 1_000, ..SessionBudget::default() };
    let mut group = with_sessions(sessions);
    let (one, two) = (group.open_session(), group.open_session());
    // Each response costs 128 bytes of overhead, plus 43 for a put.
    for sequence in 1..=5 {
        group.apply_in_session(one, sequence, counter_put()).expect("accepted");
        group.apply_in_session(two, sequence, counter_put()).expect("accepted");
    }
    let keys = key_count(&group);
    for sequence in 1..=5 {
        for client in [one, two] {
            let again = group.apply_in_session(client, sequence, counter_put());
            if sequence <= 2 || (sequence, client) == (3, one) {
                assert_eq!(again, Err(Error::ResponseEvicted { client, sequence }));
            } else {
                assert!(again.expect("cached").duplicate);
            }
        }
    }
    assert_eq!(key_count(&group), keys);
}

#[test]
fn rejects_unknown_session() {
    let mut group = TestGroup::new();
    let client = ClientId::new(77);
    let before = group.state.digest();
    assert_eq!(
        group.apply_in_session(client, 1, counter_put()),
        Err(Error::SessionExpired { client })
    );
    assert_eq!(group.state.digest(), before);
    let close = Command::SessionClose { client };
    assert_eq!(group.apply(close), Err(Error::SessionExpired { client }));
}

#[test]
fn close_drops_cached_responses() {
    let mut group = TestGroup::new();
    let before = group.state.digest();
    let client = group.open_session();
    group.apply_in_session(client, 1, Command::Noop).expect("accepted");
    let closed = group.apply(Command::SessionClose { client }).expect("accepted");
    assert_eq!(closed.outcome, CommandOutcome::SessionClosed(client));
    assert_ne!(before, group.state.digest(), "the clock advanced");
    assert_eq!(clients(&group), []);
    assert_eq!(
        group.apply_in_session(client, 1, Command::Noop),
        Err(Error::SessionExpired { client })
    );
    // A session may close itself.
    let client = group.open_session();
    let close = Command::SessionClose { client };
    assert!(group.apply_in_session(client, 1, close.clone()).is_ok());
    assert_eq!(group.apply_in_session(client, 1, close), Err(Error::SessionExpired { client }));
}

#[test]
fn idle_session_expires() {
    let idle = Duration::from_secs(10);
    let mut group = with_sessions(SessionBudget { idle, ..SessionBudget::default() });
    let (active_client, idle_client) = (group.open_session(), group.open_session());
    for sequence in 1..=3 {
        group.now = group.now + Duration::from_secs(5);
        group.apply_in_session(active_client, sequence, counter_put()).expect("in use");
        assert_eq!(
            clients(&group).contains(&idle_client),
            sequence < 3,
            "after {sequence} times 5 s"
        );
    }
    let expired = Err(Error::SessionExpired { client: idle_client });
    assert_eq!(group.apply_in_session(idle_client, 1, counter_put()), expired);
    // A late request expires the session, and an earlier timestamp does not revive it.
    let now = group.now;
    group.now = now + Duration::from_secs(11);
    let expired = Err(Error::SessionExpired { client: active_client });
    assert_eq!(group.apply_in_session(active_client, 4, counter_put()), expired);
    group.now = now;
    assert_eq!(group.apply_in_session(active_client, 4, counter_put()), expired);
    assert_eq!(key_count(&group), 3);
}

#[test]
fn evicts_longest_idle_session() {
    let mut group = with_sessions(SessionBudget { sessions_max: 3, ..SessionBudget::default() });
    let tick = |group: &mut TestGroup| group.now = group.now + Duration::from_secs(1);
    let first = group.open_session();
    tick(&mut group);
    let second = group.open_session();
    tick(&mut group);
    let third = group.open_session();
    tick(&mut group);
    group.apply_in_session(first, 1, counter_put()).expect("open");
    let fourth = group.open_session();
    assert_eq!(clients(&group), [first, third, fourth]);
    assert_eq!(
        group.apply_in_session(second, 1, counter_put()),
        Err(Error::SessionExpired { client: second })
    );
    assert!(group.apply_in_session(first, 1, counter_put()).expect("cached").duplicate);
}

#[test]
fn cached_responses_survive_snapshot() {
    let mut group = TestGroup::new();
    let client = group.open_session();
    group.apply_in_session(client, 1, counter_put()).expect("accepted");
    let original = group.apply_in_session(client, 2, counter_put()).expect("accepted");
    let missing = Command::LeaseRevoke { id: LeaseId::new(9) };
    let rejected = group.apply_in_session(client, 3, missing.clone());
    assert!(rejected.is_err());
    group.apply_in_session(client, 1 + SESSION_WINDOW, counter_put()).expect("accepted");
    let sessions: Vec<_> = group.state.sessions().collect();
    for bytes_max in [1, 100, 1 << 20] {
        let chunks = snapshot_chunks(&mut group.state, bytes_max);
        let state = restore(&chunks).expect("valid snapshot");
        assert_eq!(state.digest(), group.state.digest());
        assert_eq!(state.digest(), state.recomputed_digest());
        assert_eq!(state.sessions().collect::<Vec<_>>(), sessions);
        group.state = state;
    }
    let evicted = Err(Error::ResponseEvicted { client, sequence: 1 });
    assert_eq!(group.apply_in_session(client, 1, counter_put()), evicted);
    assert_eq!(
        group.apply_in_session(client, 2, counter_put()).expect("cached").outcome,
        original.outcome
    );
    group.grant_lease(9);
    assert_eq!(group.apply_in_session(client, 3, missing), rejected);
    assert!(
        group
            .apply_in_session(client, 1 + SESSION_WINDOW, counter_put())
            .expect("cached")
            .duplicate
    );
    assert_eq!(key_count(&group), 3);
}

#[test]
fn snapshot_holds_sessions_as_of_its_start() {
    let mut group = TestGroup::new();
    let (client, other) = (group.open_session(), group.open_session());
    group.apply_in_session(client, 1, counter_put()).expect("accepted");
    let digest = group.state.digest();
    let mut cursor = group.state.start_snapshot();
    group.apply_in_session(client, 2, counter_put()).expect("accepted");
    group.apply_in_session(client, 1 + SESSION_WINDOW, counter_put()).expect("accepted");
    group.apply(Command::SessionClose { client: other }).expect("open");
    group.open_session();
    let mut chunks = Vec::new();
    while let Some(chunk) = group.state.next_chunk(&mut cursor, 20).expect("pinned") {
        chunks.push(chunk);
    }
    let mut restored = TestGroup { state: restore(&chunks).expect("valid snapshot"), ..group };
    assert_eq!(restored.state.digest(), digest);
    assert_eq!(clients(&restored), [client, other]);
    assert!(restored.apply_in_session(client, 1, counter_put()).expect("cached").duplicate);
    assert!(!restored.apply_in_session(client, 2, counter_put()).expect("not done yet").duplicate);
}

#[test]
fn older_timestamp_does_not_shorten_session() {
    let idle = Duration::from_secs(10);
    let mut group = with_sessions(SessionBudget { idle, ..SessionBudget::default() });
    group.now = Time::ZERO + Duration::from_secs(100);
    let client = group.open_session();
    // Another leader, whose clock is behind.
    group.now = Time::ZERO + Duration::from_secs(95);
    group.apply_in_session(client, 1, counter_put()).expect("open");
    group.now = Time::ZERO + Duration::from_secs(110);
    group
        .apply_in_session(client, 2, counter_put())
        .expect("used at 100 s on the replicated clock");
}
