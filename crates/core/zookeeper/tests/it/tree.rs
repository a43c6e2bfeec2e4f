//! Tests of nodes, their stats and their ACLs.

use std::time::Duration;

use synod_base::{LogIndex, Revision};
use synod_keyspace::{
    Command, CommandRequest, Error, HoldLimits, Keyspaces, KeyspacesConfig, KeyspacesRestorer,
    RequestOrigin,
};
use synod_znode::{AclEntry, ErrorCode, Identity, NodeKind, Permissions, Stat, ZnodeOp};
use synod_zookeeper::wire::{ReadKind, Request, Response};

use crate::ensemble::*;

#[test]
fn stat_follows_data_and_children() {
    let mut zk = Ensemble::new();
    let mut client = zk.connect(0);
    let start = zk.revision().get();
    for request in [create("/a"), create("/a/x"), create("/a/y"), set("/a", "abc")] {
        zk.now = zk.now + Duration::from_millis(10);
        zk.call(&mut client, request);
    }
    zk.call(&mut client, write(delete_op("/a/x")));
    let expected = Stat {
        czxid: Revision::new(start + 1),
        mzxid: Revision::new(start + 4),
        pzxid: Revision::new(start + 5),
        ctime_ms: 10,
        mtime_ms: 40,
        version: 1,
        cversion: 3,
        data_length: 3,
        num_children: 1,
        ..Stat::default()
    };
    let children = Response::Children(vec!["y".into()], Some(expected));
    assert_eq!(zk.call(&mut client, read(ReadKind::ChildrenWithStat, "/a")), children);
    let all = Request::GetAllChildrenNumber { path: "/".into() };
    assert_eq!(zk.call(&mut client, all), Response::Count(5));
}

#[test]
fn sequence_counts_creates_and_restarts_with_its_parent() {
    let mut zk = Ensemble::new();
    let mut client = zk.connect(0);
    let next = || write(create_op("/q/n", NodeKind::Persistent, true));
    for request in [create("/q"), create("/q/x"), write(delete_op("/q/x"))] {
        zk.call(&mut client, request);
    }
    assert_eq!(created(zk.call(&mut client, next())), "/q/n0000000001");
    let again = create_op("/q", NodeKind::Persistent, false);
    zk.call(&mut client, multi([delete_op("/q/n0000000001"), delete_op("/q"), again]));
    assert_eq!(zk.stat(&mut client, "/q").unwrap().czxid, zk.revision());
    assert_eq!(created(zk.call(&mut client, next())), "/q/n0000000000");
}

#[test]
fn failed_write_has_no_effect() {
    let mut zk = Ensemble::new();
    let mut client = zk.connect(0);
    zk.call(&mut client, create("/a"));
    zk.call(&mut client, write(create_op("/a/e", EPHEMERAL, false)));
    let before = zk.revision();
    for (request, code) in [
        (create("/a"), ErrorCode::NodeExists),
        (create("/none/x"), ErrorCode::NoNode),
        (create("/a/"), ErrorCode::BadArguments),
        (create("/a/e/x"), ErrorCode::NoChildrenForEphemerals),
        (write(create_op("/t", NodeKind::Ttl(0), false)), ErrorCode::BadArguments),
        (write(delete_op("/a")), ErrorCode::NotEmpty),
        (write(delete_op("/zookeeper/quota")), ErrorCode::BadArguments),
        (write(ZnodeOp::Delete { path: "/a/e".into(), version: 1 }), ErrorCode::BadVersion),
        (set("/zookeeper/config", ""), ErrorCode::NoAuth),
        (Request::Reconfig, ErrorCode::ReconfigDisabled),
    ] {
        assert_eq!(zk.call(&mut client, request.clone()), error(code), "{request:?}");
    }
    let failing = multi([delete_op("/a/e"), delete_op("/none"), delete_op("/a")]);
    let parts = [Response::Error(0), error(ErrorCode::NoNode), Response::Error(-2)];
    assert_eq!(zk.call(&mut client, failing), Response::Multi(parts.into()));
    assert_eq!(zk.revision(), before);
}

#[test]
fn acl_admits_its_identities_and_the_superuser() {
    let mut zk = Ensemble::new();
    let [mut owner, mut other] = [zk.connect(0), zk.connect(0)];
    let entry =
        |permissions, scheme, id| AclEntry { permissions, identity: Identity::new(scheme, id) };
    let readers = entry(Permissions::READ, "ip", "127.0.0.0/8");
    let acl = vec![entry(Permissions::ALL, "auth", ""), readers.clone()];
    let set_acl = || write(ZnodeOp::SetAcl { path: "/a".into(), acl: acl.clone(), version: 0 });
    zk.call(&mut owner, create("/a"));
    assert_eq!(zk.call(&mut owner, set_acl()), error(ErrorCode::InvalidAcl));
    zk.call(&mut owner, auth("ann:pw"));
    assert!(matches!(zk.call(&mut owner, set_acl()), Response::Stat(Stat { aversion: 1, .. })));

    for (client, digest) in [(&mut owner, "ann:ann-pw"), (&mut other, "ann:x")] {
        let response = zk.call(client, Request::GetAcl { path: "/a".into() });
        let expected = [entry(Permissions::ALL, "digest", digest), readers.clone()];
        assert!(matches!(&response, Response::Acl(acl, _) if *acl == expected), "{response:?}");
    }
    zk.call(&mut other, auth("ann:wrong"));
    assert_eq!(zk.call(&mut other, create("/a/x")), error(ErrorCode::NoAuth));
    zk.call(&mut other, auth("root:secret"));
    assert_eq!(created(zk.call(&mut other, create("/a/x"))), "/a/x");
}

#[test]
fn used_containers_and_idle_ttl_nodes_expire() {
    let mut zk = Ensemble::new();
    let mut client = zk.connect(0);
    let containers = ["/unused", "/emptied", "/full"].map(|path| (path, NodeKind::Container));
    let ttls = ["/idle", "/touched", "/parent"].map(|path| (path, NodeKind::Ttl(15_000)));
    for (path, kind) in containers.into_iter().chain(ttls) {
        zk.call(&mut client, write(create_op(path, kind, false)));
    }
    for path in ["/emptied/x", "/full/x", "/parent/x"] {
        zk.call(&mut client, create(path));
    }
    zk.call(&mut client, write(delete_op("/emptied/x")));
    zk.tick(Duration::from_secs(10));
    zk.call(&mut client, set("/touched", ""));
    zk.tick(Duration::from_secs(10));
    let names = ["full", "parent", "touched", "unused", "zookeeper"].map(String::from);
    let children = zk.call(&mut client, read(ReadKind::Children, "/"));
    assert_eq!(children, Response::Children(names.into(), None));

    zk.call(&mut client, write(delete_op("/parent/x")));
    zk.tick(Duration::from_secs(10));
    assert_eq!((zk.stat(&mut client, "/parent"), zk.stat(&mut client, "/touched")), (None, None));
}

#[test]
fn ttl_ignores_clock_jumps_and_survives_a_reload() {
    const DAY_MS: u64 = 86_400_000;
    let mut zk = Ensemble::new();
    let mut client = zk.connect(0);
    zk.call(&mut client, write(create_op("/t", NodeKind::Ttl(15_000), false)));
    zk.servers[0].on_tick(zk.now, DAY_MS);
    zk.settle(0);
    assert!(zk.stat(&mut client, "/t").is_some());

    zk.tick(Duration::from_secs(10));
    zk.reload(0);
    zk.tick(Duration::from_secs(10));
    let mut client = zk.connect(0);
    assert_eq!(zk.stat(&mut client, "/t"), None);
}

#[test]
fn write_overtakes_a_pending_expiry() {
    let mut zk = Ensemble::new();
    let mut client = zk.connect(1);
    zk.call(&mut client, write(create_op("/t", NodeKind::Ttl(1), false)));
    zk.feed(0);
    zk.servers[0].on_tick(zk.now + Duration::from_secs(1), 0);
    zk.call(&mut client, set("/t", ""));
    assert!(zk.run_calls(0));
    zk.feed(1);
    assert!(zk.stat(&mut client, "/t").is_some());
}

#[test]
fn full_tree_still_admits_sessions_and_deletions() {
    let mut zk = Ensemble::new();
    let mut client = zk.connect(0);
    zk.call(&mut client, create("/a"));
    zk.apply(Command::SetBudgets { keyspace: TREE, quota_bytes: Some(1), history: None });
    let mut client = zk.connect(0);
    assert_eq!(zk.call(&mut client, create("/b")), error(ErrorCode::QuotaExceeded));
    assert_eq!(zk.call(&mut client, set("/a", "more")), error(ErrorCode::QuotaExceeded));
    assert_eq!(zk.call(&mut client, write(delete_op("/a"))), Response::Done);
}

#[test]
fn snapshot_holds_an_entry_with_many_revisions() {
    let mut zk = Ensemble::new();
    let mut client = zk.connect(0);
    let (index, revision) = (zk.store.applied_index(), zk.revision());
    zk.send(&mut client, [create("/a"), write(create_op("/a/e", EPHEMERAL, true)), set("/a", "")]);
    zk.settle(0);
    assert_eq!(zk.store.applied_index().get() - index.get(), 1);
    assert_eq!(zk.revision().get() - revision.get(), 3);

    let mut cursor = zk.store.start_snapshot();
    let mut restorer = KeyspacesRestorer::new(HoldLimits::default());
    while let Some(chunk) = zk.store.next_chunk(&mut cursor, 100).unwrap() {
        restorer.push(&chunk).unwrap();
    }
    assert_eq!(restorer.finish().unwrap().digest(), zk.store.digest());
}

#[test]
fn tree_needs_its_feature_level() {
    let config = KeyspacesConfig { feature_level: 5, ..KeyspacesConfig::default() };
    let command = Command::Tree { keyspace: TREE, commands: Vec::new() };
    let request =
        CommandRequest { origin: RequestOrigin::default(), time: Default::default(), command };
    let result = Keyspaces::new(config).apply(LogIndex::new(1), &request);
    assert_eq!(result, Err(Error::FeatureLevelTooLow { needed: 6, level: 5 }));
}
