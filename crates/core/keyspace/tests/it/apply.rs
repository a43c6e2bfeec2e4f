//! Tests of transactions and reads.

use std::time::Duration;

use synod_base::{KeyspaceId, LeaseId, LogIndex, Position, Revision};
use synod_keyspace::{
    Append, AppendCondition, ApplyEffects, Command, CommandOutcome, Compare, CompareOp,
    DeleteRange, Error, KeyCheck, KeyRange, KeySuffix, KeyspacesConfig, LeaseChange, OnExpiry, Op,
    OpResponse, Put, RangeRequest, RangeSort, RecordCriterion, RecordQuery, RequestLimits,
    SortDirection, SortTarget, StreamRecord, Txn, TxnResponse, ValueChange,
};

use crate::group::{SYNOD, TestGroup, delete, get, leased_put, put, when};
use crate::snapshot::{restore, snapshot_chunks};

#[test]
fn new_group_has_system_keyspace_at_revision_1() {
    let group = TestGroup::new();
    assert_eq!(group.state.keyspace_named("synod"), Some(SYNOD));
    assert_eq!(group.state.revision(SYNOD), Ok(Revision::new(1)));
    assert_eq!(group.value_at("k", Some(1)), Ok(None));
}

#[test]
fn version_restarts_after_delete() {
    let mut group = TestGroup::new();
    group.put("k", "a");
    group.put("k", "b");
    let read = |group: &TestGroup| {
        let response = group.state.range(&RangeRequest::new(SYNOD, KeyRange::key("k")));
        let kv = response.expect("readable").kvs[0].clone();
        (kv.create_revision.get(), kv.mod_revision.get(), kv.version)
    };
    assert_eq!(read(&group), (2, 3, 2));
    group.delete(KeyRange::key("k"));
    assert_eq!(group.value("k"), None);
    group.put("k", "c");
    assert_eq!(read(&group), (5, 5, 1));
    assert_eq!(group.value_at("k", Some(3)), Ok(Some("b".into())));
    assert_eq!(group.value_at("k", Some(4)), Ok(None));
    let expected = ["2+k=a<", "3+k=b<a", "4-k=<b", "5+k=c<"];
    assert_eq!(group.watch(1).expect("readable"), expected);
}

#[test]
fn empty_delete_keeps_revision() {
    let mut group = TestGroup::new();
    let response = group.delete(KeyRange::all());
    assert_eq!(response.changed, []);
    assert_eq!(group.state.revision(SYNOD), Ok(Revision::new(1)));
}

#[test]
fn missing_key_compares_as_zero_without_value() {
    let mut group = TestGroup::new();
    let checks = [
        (KeyCheck::Absent, true),
        (KeyCheck::Version(CompareOp::Equal, 0), true),
        (KeyCheck::Version(CompareOp::Greater, 0), false),
        (KeyCheck::CreateRevision(CompareOp::Less, Revision::new(1)), true),
        (KeyCheck::ModRevision(CompareOp::NotEqual, Revision::ZERO), false),
        (KeyCheck::Lease(CompareOp::Equal, 0), true),
        (KeyCheck::Value(CompareOp::Equal, "".into()), false),
        (KeyCheck::Value(CompareOp::NotEqual, "x".into()), false),
    ];
    for range in [KeyRange::key("k"), KeyRange::prefix("k")] {
        for (check, holds) in &checks {
            let response = group.txn(when(range.clone(), check.clone())).expect("accepted");
            assert_eq!(response.succeeded, *holds, "{check:?} of {range:?}");
        }
    }
}

#[test]
fn range_compare_checks_every_key() {
    let mut group = TestGroup::new();
    group.put("k/1", "a");
    group.put("k/2", "b");
    let mut holds = |check: KeyCheck| {
        group.txn(when(KeyRange::prefix("k/"), check)).expect("accepted").succeeded
    };
    assert!(holds(KeyCheck::Version(CompareOp::Equal, 1)));
    assert!(holds(KeyCheck::Value(CompareOp::Less, "c".into())));
    assert!(!holds(KeyCheck::Value(CompareOp::Equal, "a".into())));
    assert!(!holds(KeyCheck::Absent));
    assert!(holds(KeyCheck::ModRevision(CompareOp::Greater, Revision::new(1))));
}

#[test]
fn txn_reads_own_writes_and_old_revisions() {
    let mut group = TestGroup::new();
    group.put("k", "old");
    let past = RangeRequest {
        revision: Some(Revision::new(2)),
        ..RangeRequest::new(SYNOD, KeyRange::key("k"))
    };
    let ops = vec![get("k"), put("k", "new"), get("k"), Op::Range(past)];
    let response = group.txn(Txn::new(ops)).expect("accepted");
    let values: Vec<_> = response
        .responses
        .iter()
        .filter_map(|response| match response {
            OpResponse::Range(range) => {
                Some((range.kvs[0].value.to_text_lossy(), range.revision.get()))
            }
            _ => None,
        })
        .collect();
    let expected = [("old".into(), 2), ("new".into(), 3), ("old".into(), 3)];
    assert_eq!(values, expected);
}

#[test]
fn nested_compares_see_state_before_txn() {
    let mut group = TestGroup::new();
    let mut nested = when(KeyRange::key("a"), KeyCheck::Absent);
    nested.then = vec![put("b", "a was absent")];
    nested.otherwise = vec![put("b", "a was there")];
    let response = group.txn(Txn::new(vec![put("a", "1"), Op::Txn(nested)])).expect("accepted");
    assert_eq!(response.changed, [(SYNOD, Revision::new(2))]);
    assert_eq!(group.value("b").as_deref(), Some("a was absent"));
}

#[test]
fn rejects_duplicate_writes() {
    let nested =
        |then: Vec<Op>, otherwise: Vec<Op>| Op::Txn(Txn { compares: Vec::new(), then, otherwise });
    let span = || KeyRange::Span("a".into(), "c".into());
    let rejected = [
        vec![put("a", ""), put("a", "")],
        vec![put("a", ""), delete(KeyRange::key("a"))],
        vec![delete(KeyRange::key("a")), put("a", "")],
        vec![delete(span()), put("b", "")],
        vec![delete(KeyRange::all()), nested(vec![put("b", "")], vec![])],
        vec![nested(vec![put("b", "")], vec![]), delete(KeyRange::From("a".into()))],
        vec![nested(vec![], vec![put("b", "")]), put("b", "")],
        vec![nested(vec![put("b", "")], vec![]), nested(vec![delete(span())], vec![])],
        vec![nested(vec![delete(span())], vec![]), nested(vec![], vec![put("b", "")])],
        vec![
            delete(KeyRange::key("a")),
            delete(KeyRange::Span("b".into(), "d".into())),
            put("c", ""),
        ],
    ];
    for ops in rejected {
        let mut group = TestGroup::new();
        let on_branch_not_taken =
            Txn { compares: Vec::new(), then: Vec::new(), otherwise: ops.clone() };
        assert_eq!(group.txn(Txn::new(ops.clone())), Err(Error::DuplicateKey), "{ops:?}");
        assert_eq!(group.txn(on_branch_not_taken), Err(Error::DuplicateKey), "{ops:?}");
    }
    let accepted = [
        vec![nested(vec![put("b", "")], vec![put("b", "")])],
        vec![nested(vec![put("b", "")], vec![delete(span())])],
        vec![delete(span()), delete(KeyRange::all())],
        vec![delete(span()), put("c", "")],
        vec![delete(KeyRange::Span("c".into(), "a".into())), put("b", "")],
        vec![delete(KeyRange::key("a")), put("a\0", "")],
    ];
    for ops in accepted {
        assert!(TestGroup::new().txn(Txn::new(ops.clone())).is_ok(), "{ops:?}");
    }
}

#[test]
fn limits_ops_and_nesting() {
    let mut group = TestGroup::with_config(KeyspacesConfig {
        limits: RequestLimits { ops_max: 4, ..RequestLimits::default() },
        ..KeyspacesConfig::default()
    });
    let gets = |count: usize| vec![get("k"); count];
    assert!(group.txn(Txn::new(gets(4))).is_ok());
    assert_eq!(group.txn(Txn::new(gets(5))), Err(Error::TooManyOps { max: 4 }));
    let with_nested = |ops: Vec<Op>| Txn::new(vec![get("k"), Op::Txn(Txn::new(ops))]);
    assert!(group.txn(with_nested(gets(2))).is_ok());
    assert_eq!(group.txn(with_nested(gets(3))), Err(Error::TooManyOps { max: 4 }));

    let mut group = TestGroup::new();
    let nested =
        |levels: usize| (1..levels).fold(Txn::default(), |txn, _| Txn::new(vec![Op::Txn(txn)]));
    let max = synod_keyspace::NESTING_MAX;
    assert!(group.txn(nested(max)).is_ok());
    assert_eq!(group.txn(nested(max + 1)), Err(Error::NestedTooDeep { max }));
}

/// Guards against etcd bug E12 (etcd #21432): a transaction that failed at a later operation had
/// applied the earlier ones.
#[test]
fn rejected_op_aborts_whole_txn() {
    let mut group = TestGroup::new();
    group.put("k", "a");
    group.put("k", "b");
    group.compact(3).expect("accepted");
    let read_at = |revision: u64| {
        let mut request = RangeRequest::new(SYNOD, KeyRange::key("k"));
        request.revision = Some(Revision::new(revision));
        Op::Range(request)
    };
    let mut keep = Put::new(SYNOD, "missing", "");
    keep.value = ValueChange::Keep;
    let mut keep_lease = Put::new(SYNOD, "missing", "");
    keep_lease.lease = LeaseChange::Keep;
    let (requested, compacted) = (Revision::new(2), Revision::new(3));
    let newest = compacted;
    let cases = [
        (read_at(2), Error::Compacted { requested, compacted }),
        (read_at(4), Error::FutureRevision { requested: Revision::new(4), newest }),
        (Op::Put(keep), Error::KeyNotFound),
        (Op::Put(keep_lease), Error::KeyNotFound),
        (leased_put("l", 9, OnExpiry::Delete), Error::LeaseNotFound(LeaseId::new(9))),
        (
            Op::Put(Put::new(KeyspaceId::new(7), "k", "")),
            Error::UnknownKeyspace(KeyspaceId::new(7)),
        ),
        (put("", "v"), Error::EmptyKey),
        (get(""), Error::EmptyKey),
        (delete(KeyRange::key("")), Error::EmptyKey),
    ];
    for (op, expected) in cases {
        let txn = Txn::new(vec![put("first", "written"), Op::Txn(Txn::new(vec![op]))]);
        assert_eq!(group.txn(txn), Err(expected));
        assert_eq!(group.value("first"), None);
    }
    assert_eq!(group.state.revision(SYNOD), Ok(Revision::new(3)));
}

#[test]
fn txn_advances_each_changed_keyspace_once() {
    let mut group = TestGroup::new();
    let other = group.create_keyspace("other", 0);
    let idle = group.create_keyspace("idle", 0);
    assert_eq!(group.create_keyspace("other", 9), other, "the name is taken already");
    let puts = vec![
        put("a", "1"),
        Op::Put(Put::new(other, "a", "2")),
        put("b", "3"),
        Op::Delete(DeleteRange::new(idle, KeyRange::all())),
    ];
    let response = group.txn(Txn::new(puts)).expect("accepted");
    let two = Revision::new(2);
    assert_eq!(response.changed, [(SYNOD, two), (other, two)]);
    assert_eq!(group.state.revision(idle), Ok(Revision::new(1)));
    let indexes: Vec<_> = [SYNOD, other]
        .into_iter()
        .flat_map(|keyspace| group.state.events(keyspace, two))
        .map(|event| event.index)
        .collect();
    assert_eq!(indexes, [LogIndex::new(group.index); 3]);
}

#[test]
fn limits_keyspace_names_and_count() {
    let mut group = TestGroup::with_config(KeyspacesConfig {
        limits: RequestLimits { keyspaces_max: 2, ..RequestLimits::default() },
        ..KeyspacesConfig::default()
    });
    let create = |name: String| Command::CreateKeyspace { name, quota_bytes: 0 };
    assert_eq!(group.apply(create(String::new())), Err(Error::InvalidName));
    assert_eq!(group.apply(create("x".repeat(256))), Err(Error::InvalidName));
    assert!(group.apply(create("x".repeat(255))).is_ok());
    assert_eq!(group.apply(create("y".into())), Err(Error::TooManyKeyspaces { max: 2 }));
}

#[test]
fn suffixes_use_revision_or_unique_counter() {
    let mut group = TestGroup::new();
    let suffixed = |suffix: KeySuffix| {
        let mut put = Put::new(SYNOD, "q/", "v");
        put.suffix = Some(suffix);
        Op::Put(put)
    };
    let keys = |response: TxnResponse| -> Vec<String> {
        let key = |response: &OpResponse| match response {
            OpResponse::Put { key, .. } => key.to_text_lossy(),
            other => panic!("expected a put response, got {other:?}"),
        };
        response.responses.iter().map(key).collect()
    };
    let two = Txn::new(vec![suffixed(KeySuffix::Counter), suffixed(KeySuffix::Counter)]);
    let first = keys(group.txn(two.clone()).expect("accepted"));
    assert_eq!(first, ["q/0000000000", "q/0000000001"]);
    group.delete(KeyRange::all());
    assert_eq!(keys(group.txn(two).expect("accepted")), ["q/0000000002", "q/0000000003"]);
    let revision = Txn::new(vec![suffixed(KeySuffix::Revision)]);
    assert_eq!(keys(group.txn(revision).expect("accepted")), ["q/00000000000000000005"]);

    // Keys known only at apply are checked for duplicates too.
    let revisions = Txn::new(vec![suffixed(KeySuffix::Revision), suffixed(KeySuffix::Revision)]);
    assert_eq!(group.txn(revisions), Err(Error::DuplicateKey));
    let taken = Txn::new(vec![put("q/0000000004", ""), suffixed(KeySuffix::Counter)]);
    assert_eq!(group.txn(taken), Err(Error::DuplicateKey));
    let deleted = Txn::new(vec![delete(KeyRange::all()), suffixed(KeySuffix::Counter)]);
    assert_eq!(group.txn(deleted), Err(Error::DuplicateKey));
    let next = Txn::new(vec![suffixed(KeySuffix::Counter)]);
    assert_eq!(keys(group.txn(next).expect("accepted")), ["q/0000000004"]);
}

#[test]
fn range_options_match_etcd() {
    let mut group = TestGroup::new();
    for (key, value) in [("a", "3"), ("b", "1"), ("c", "2")] {
        group.put(key, value);
    }
    group.put("a", "3");
    let read = |change: &dyn Fn(&mut RangeRequest)| {
        let mut request = RangeRequest::new(SYNOD, KeyRange::all());
        change(&mut request);
        let response = group.state.range(&request).expect("readable");
        let keys: String = response.kvs.iter().map(|kv| kv.key.to_text_lossy()).collect();
        (keys, response.more, response.count)
    };
    let sort = |target, order| Some(RangeSort { target, order });
    assert_eq!(read(&|_| {}), ("abc".into(), false, 3));
    assert_eq!(read(&|r| r.limit = Some(2)), ("ab".into(), true, 3));
    assert_eq!(read(&|r| r.limit = Some(3)), ("abc".into(), false, 3));
    assert_eq!(read(&|r| r.count_only = true), (String::new(), false, 3));
    assert_eq!(
        read(&|r| (r.sort, r.limit) = (sort(SortTarget::Value, SortDirection::Ascending), Some(2))),
        ("bc".into(), true, 3)
    );
    assert_eq!(read(&|r| r.sort = sort(SortTarget::Key, SortDirection::Descending)).0, "cba");
    assert_eq!(
        read(&|r| r.sort = sort(SortTarget::ModRevision, SortDirection::Ascending)).0,
        "bca"
    );
    assert_eq!(
        read(&|r| r.sort = sort(SortTarget::CreateRevision, SortDirection::Descending)).0,
        "cba"
    );
    assert_eq!(read(&|r| r.sort = sort(SortTarget::Version, SortDirection::Descending)).0, "abc");
    assert_eq!(
        read(&|r| (r.filter.min_mod, r.limit) = (Some(Revision::new(4)), Some(2))),
        ("ac".into(), false, 3)
    );
    assert_eq!(read(&|r| r.filter.max_create = Some(Revision::new(3))), ("ab".into(), false, 3));
    let mut keys_only = RangeRequest::new(SYNOD, KeyRange::all());
    keys_only.keys_only = true;
    let response = group.state.range(&keys_only).expect("readable");
    assert!(response.kvs.iter().all(|kv| kv.value.is_empty()));
    assert_eq!(group.value("a").as_deref(), Some("3"));
}

#[test]
fn nested_txns_branch_independently() {
    let mut group = TestGroup::new();
    for n in (0..100).step_by(3) {
        group.put(&format!("{n}"), "there");
    }
    let nested = |n: usize| {
        let key = format!("{n}");
        let mut txn = when(KeyRange::key(key.as_str()), KeyCheck::Absent);
        txn.then = vec![put(&key, "new")];
        txn.otherwise = vec![put(&key, "old")];
        Op::Txn(txn)
    };
    let response = group.txn(Txn::new((0..100).map(nested).collect())).expect("accepted");
    for (n, response) in response.responses.iter().enumerate() {
        let OpResponse::Txn(response) = response else { panic!("expected a nested response") };
        assert_eq!(response.succeeded, n % 3 != 0, "transaction {n}");
        let expected = if n % 3 == 0 { "old" } else { "new" };
        assert_eq!(group.value(&format!("{n}")).as_deref(), Some(expected));
    }
}

#[test]
fn feature_level_never_decreases() {
    let mut group = TestGroup::new();
    assert_eq!(group.state.feature_level(), 1);
    let before = group.state.digest();
    for (level, expected) in [(3, 3), (2, 3), (3, 3)] {
        group.apply(Command::RaiseFeatures { level }).expect("accepted");
        assert_eq!(group.state.feature_level(), expected);
    }
    assert_ne!(group.state.digest(), before);
}

#[test]
fn skip_keeps_values_and_drops_history() {
    let mut group = TestGroup::new();
    group.put("k", "a");
    let newest = group.put("k", "b");
    group.state.skip_revisions(1000);
    let after = group.state.revision(SYNOD).expect("keyspace exists");
    assert!(after.get() > newest.get() + 1000, "{after}");
    assert_eq!(group.value("k").as_deref(), Some("b"));
    assert!(matches!(group.value_at("k", Some(newest.get())), Err(Error::Compacted { .. })));
    assert_eq!(group.state.digest(), group.state.recomputed_digest());
    assert_eq!(group.put("k", "c"), after.next());
}

#[test]
fn dedup_survives_repeated_restores_from_level_5() {
    let append = |group: &mut TestGroup, name: usize| {
        let record =
            StreamRecord { dedup_key: Some(name.to_string().into()), ..StreamRecord::default() };
        let txn = Txn::new(vec![Op::Append(Append::new(SYNOD, "s", vec![record]))]);
        match &group.txn(txn).expect("accepted").responses[..] {
            [OpResponse::Append { positions, .. }] => positions[0],
            other => panic!("an append returned {other:?}"),
        }
    };
    for level in [4, 5] {
        let (mut group, mut positions) = (TestGroup::new(), Vec::new());
        group.apply(Command::RaiseFeatures { level }).expect("accepted");
        for (records, skipped) in [(0, 50), (3, 1000), (0, 1), (2, 2), (4, 700)] {
            for _ in 0..records {
                positions.push(append(&mut group, positions.len()));
            }
            group.state.skip_revisions(skipped);
            assert_eq!(group.state.digest(), group.state.recomputed_digest());
            group.state = restore(&snapshot_chunks(&mut group.state, 100)).expect("valid snapshot");
        }
        for (name, position) in positions.into_iter().enumerate() {
            let is_remembered = level == 5 || name >= 5;
            assert_eq!(append(&mut group, name) == position, is_remembered, "{name} at {level}");
        }
    }
}

#[test]
fn put_initial_survives_snapshot() {
    let mut group = TestGroup::new();
    let before = group.put("k", "a");
    group.state.put_initial(SYNOD, &"k".into(), "b".into()).expect("the keyspace exists");
    group.state = restore(&snapshot_chunks(&mut group.state, 100)).expect("valid snapshot");
    assert_eq!(group.state.revision(SYNOD), Ok(before.next()));
    assert_eq!(group.value("k").as_deref(), Some("b"));
}

/// A reader that resumes from a position of the old cluster must see every new record.
#[test]
fn skip_keeps_records_and_dedup_keys() {
    let mut group = TestGroup::new();
    group.apply(Command::RaiseFeatures { level: 4 }).expect("accepted");
    let append = |group: &mut TestGroup, name: &str, expect| {
        let record = StreamRecord {
            dedup_key: Some(name.into()),
            kind: name.into(),
            ..StreamRecord::default()
        };
        let append = Append { expect, ..Append::new(SYNOD, "s", vec![record]) };
        let response = group.txn(Txn::new(vec![Op::Append(append)]))?;
        match &response.responses[..] {
            [OpResponse::Append { revision, positions }] => {
                Ok((revision.get(), positions[0].get()))
            }
            other => panic!("an append returned {other:?}"),
        }
    };
    assert_eq!(append(&mut group, "a", AppendCondition::Any), Ok((1, 1)));
    assert_eq!(append(&mut group, "b", AppendCondition::Any), Ok((2, 2)));
    for (name, expect) in [("c", (3, 1003)), ("d", (4, 2004))] {
        group.state.skip_revisions(1000);
        assert_eq!(group.state.digest(), group.state.recomputed_digest());
        let chunks = snapshot_chunks(&mut group.state, 100);
        group.state = restore(&chunks).expect("valid snapshot");
        assert_eq!(append(&mut group, name, AppendCondition::Any), Ok(expect));
        assert_eq!(
            append(&mut group, name, AppendCondition::Any),
            Ok(expect),
            "duplicate is detected"
        );
    }
    assert_eq!(
        append(&mut group, "c", AppendCondition::Any),
        Ok((4, 1003)),
        "from before the last gap"
    );
    let query = RecordQuery { any: vec![RecordCriterion::default()] };
    let since =
        |after| AppendCondition::Unmatched { query: query.clone(), after: Position::new(after) };
    let position = Position::new(2004);
    assert_eq!(append(&mut group, "e", since(2003)), Err(Error::AppendConflict { position }));
    assert_eq!(append(&mut group, "e", since(2004)), Ok((5, 2005)));
    let position = Position::new(7);
    assert_eq!(append(&mut group, "f", since(7)), Err(Error::PositionTooOld { position }));
    // The old cluster may have had this keyspace, so its readers may hold positions in it.
    let create = Command::CreateKeyspace { name: "younger than the backup".into(), quota_bytes: 0 };
    group.apply(create).expect("accepted");
    let append = Append::new(KeyspaceId::new(2), "s", vec![StreamRecord::default()]);
    let response = group.txn(Txn::new(vec![Op::Append(append)])).expect("accepted");
    let positions = vec![Position::new(2004)];
    let expect = OpResponse::Append { revision: Revision::new(1), positions };
    assert_eq!(response.responses, [expect]);
}

#[test]
fn command_requires_its_feature_level() {
    let mut group = TestGroup::new();
    let skip = || Command::SkipRevisions { keyspace: SYNOD, past: Revision::new(1000) };
    let rejected = Error::FeatureLevelTooLow { needed: 2, level: 1 };
    assert_eq!(group.state.check(&skip()), Err(rejected.clone()));
    assert_eq!(group.apply(skip()), Err(rejected));
    group.apply(Command::RaiseFeatures { level: 2 }).expect("accepted");
    assert_eq!(group.state.check(&skip()), Ok(()));
    group.apply(skip()).expect("accepted");
}

#[test]
fn conditional_revoke_checks_keys_and_compares() {
    let mut group = TestGroup::new();
    group.apply(Command::RaiseFeatures { level: 3 }).expect("accepted");
    let id = LeaseId::new(7);
    group.apply(Command::LeaseGrant { id, ttl: Duration::from_secs(9) }).expect("accepted");
    let attach = |key| Txn::new(vec![leased_put(key, 7, OnExpiry::Delete)]);
    group.txn(attach("a")).expect("accepted");
    let mut revoke = |keys: &[&str], other: KeyCheck| {
        let compare = Compare { keyspace: SYNOD, range: KeyRange::key("other"), check: other };
        let keys = keys.iter().map(|key| (SYNOD, (*key).into())).collect();
        group.apply(Command::LeaseRevokeIf { id, keys, compares: vec![compare] })
    };
    let exists = KeyCheck::Version(CompareOp::Greater, 0);
    for (keys, other) in [(&["b"][..], KeyCheck::Absent), (&[], KeyCheck::Absent), (&["a"], exists)]
    {
        assert_eq!(revoke(keys, other), Ok(ApplyEffects::default()));
    }
    let revoked = revoke(&["a", "gone"], KeyCheck::Absent).expect("accepted");
    assert_eq!(revoked.outcome, CommandOutcome::LeaseRevoked(id));
    assert_eq!(revoke(&["a"], KeyCheck::Absent), Err(Error::LeaseNotFound(id)));
    assert_eq!(group.value("a"), None);
}

#[test]
fn skip_command_advances_past_revision() {
    let mut group = TestGroup::new();
    group.apply(Command::RaiseFeatures { level: 2 }).expect("accepted");
    let seen = group.put("k", "v");
    let other = group.create_keyspace("other", 0);
    let mut skip = |past: u64| {
        let past = Revision::new(past);
        let applied = group.apply(Command::SkipRevisions { keyspace: SYNOD, past });
        (applied.expect("accepted"), group.state.revision(SYNOD).expect("keyspace exists"))
    };
    let (applied, revision) = skip(1000);
    assert!(revision.get() > 1000);
    assert_eq!(applied.changed, [(SYNOD, revision)]);
    assert_eq!(applied.compacted, [(SYNOD, revision)]);
    // Repeating the command, or skipping to an older revision, is a no-op.
    for past in [1000, 5] {
        assert_eq!(skip(past), (ApplyEffects::default(), revision));
    }
    assert_eq!(group.value("k").as_deref(), Some("v"));
    for old in [seen.get(), 999, 1000] {
        assert!(matches!(group.value_at("k", Some(old)), Err(Error::Compacted { .. })), "{old}");
        assert!(matches!(group.watch(old), Err(Error::Compacted { .. })), "{old}");
    }
    assert_eq!(group.put("k", "w"), revision.next());
    assert_eq!(group.state.revision(other), Ok(Revision::new(1)), "other keyspaces are unchanged");
}

/// Regression: skipping to `u64::MAX` crashed every member that applied it, and again on each
/// restart.
#[test]
fn rejects_skip_without_headroom() {
    let mut group = TestGroup::new();
    group.apply(Command::RaiseFeatures { level: 2 }).expect("accepted");
    let skip = |past| Command::SkipRevisions { keyspace: SYNOD, past: Revision::new(past) };
    let (requested, newest) = (Revision::new(u64::MAX), Revision::new(1 << 62));
    let rejected = Error::FutureRevision { requested, newest };
    assert_eq!(group.state.check(&skip(u64::MAX)), Err(rejected.clone()));
    assert_eq!(group.apply(skip(u64::MAX)), Err(rejected));
    group.apply(skip(1 << 62)).expect("accepted");
    group.put("k", "v");
}

/// The snapshot needs history that the skip discards.
#[test]
fn skip_aborts_snapshot() {
    let mut group = TestGroup::new();
    group.apply(Command::RaiseFeatures { level: 2 }).expect("accepted");
    group.put("k", "v");
    let mut cursor = group.state.start_snapshot();
    let past = Revision::new(1000);
    group.apply(Command::SkipRevisions { keyspace: SYNOD, past }).expect("accepted");
    assert!(group.state.next_chunk(&mut cursor, 100).is_err());
    let chunks = crate::snapshot::snapshot_chunks(&mut group.state, 100);
    let restored = crate::snapshot::restore(&chunks).expect("valid snapshot");
    assert_eq!(restored.digest(), group.state.digest());
}

#[test]
fn duplicate_record_rejects_whole_txn() {
    let mut group = TestGroup::new();
    group.apply(Command::RaiseFeatures { level: 4 }).expect("applied");
    let record = |dedup_key: &str| StreamRecord {
        dedup_key: Some(dedup_key.into()),
        ..StreamRecord::default()
    };
    let request = |value: &str| {
        let records = vec![record("one"), record("two")];
        let append = Append { expect: AppendCondition::New, ..Append::new(SYNOD, "s", records) };
        Txn::new(vec![put("k", value), Op::Append(append)])
    };
    let other = Op::Append(Append::new(SYNOD, "s", vec![record("other")]));
    group.txn(Txn::new(vec![other])).expect("accepted");
    group.txn(request("a")).expect("accepted");
    let position = Position::new(2);
    assert_eq!(group.txn(request("b")), Err(Error::RecordExists { position }));
    assert_eq!(group.value("k"), Some("a".into()));
}

#[test]
fn record_quota_rejects_appends_until_drop() {
    let mut group = TestGroup::new();
    group.apply(Command::RaiseFeatures { level: 4 }).expect("applied");
    let create = Command::CreateKeyspace { name: "other".into(), quota_bytes: 0 };
    group.apply(create).expect("applied");
    let set = |quota_bytes| Command::SetRetention {
        keyspace: SYNOD,
        quota_bytes: Some(quota_bytes),
        retention: None,
    };
    group.apply(set(1000)).expect("applied");
    let append = |keyspace, stream: &str| {
        let record = StreamRecord { body: vec![0; 400].into(), ..StreamRecord::default() };
        Txn::new(vec![Op::Append(Append::new(keyspace, stream, vec![record]))])
    };
    // Each record takes 450 bytes.
    for stream in ["a", "b"] {
        group.txn(append(SYNOD, stream)).expect("within quota");
    }
    let full = Error::RecordQuotaExceeded { keyspace: SYNOD, used: 900, quota: 1000 };
    assert_eq!(group.txn(append(SYNOD, "c")), Err(full));
    group.txn(append(KeyspaceId::new(2), "c")).expect("it has no quota");
    group.put("k", "v");
    let (from, below) = (Position::ZERO, Position::new(2));
    for _ in 0..2 {
        // Two leaders may propose the same drop.
        let drop = Command::DropRecords { keyspace: SYNOD, from, below, bytes: 450 };
        group.apply(drop).expect("applied");
    }
    assert_eq!(group.state.stream(SYNOD, b"a"), Ok((Revision::new(1), Position::ZERO)));
    group.txn(append(SYNOD, "a")).expect("within quota again");
    let expected = Ok((Revision::new(2), Position::new(3)));
    assert_eq!(group.state.stream(SYNOD, b"a"), expected, "revisions are not reused");
    assert_eq!(
        group.txn(append(SYNOD, "b")).map(drop),
        Err(Error::RecordQuotaExceeded { keyspace: SYNOD, used: 900, quota: 1000 })
    );
}
