use serde_json::json;
use synod_store::{CompareOp, KeySuffix, KeyspaceId, Revision};

use super::*;

const CONTROL: KeyspaceId = KeyspaceId::new(2);

fn rights(name: &str) -> NodeRights {
    NodeRights::new(name, &format!("id-of-{name}"))
}

/// Filters for node `a`, which runs the instance `own`. Node `ab` runs `foreign`.
fn filter(mut txn: Txn) -> Result<Txn, String> {
    let mut owners = InstanceOwners::new();
    collect_instances(&txn, &mut owners);
    for ((app, id), owner) in &mut owners {
        let node = match id.as_str() {
            "own" => "a",
            "foreign" => "ab",
            _ => continue,
        };
        *owner = Some(InstanceOwner { node: node.into(), app: app.clone(), service: "web".into() });
    }
    rights("a").filter(&mut txn, &owners).map(|()| txn)
}

fn status(id: &str) -> Put {
    let value = json!({"id": id, "phase": "running", "ready": true, "ports": {}});
    Put::new(SYNOD, keys::status("shop", id), value.to_string())
}

fn liveness(name: &str) -> Put {
    let value = json!({"name": name, "eligible": true, "capacity": 1, "attributes": {}});
    Put::new(SYNOD, keys::node(name), value.to_string()).with_lease(rights("a").lease(1))
}

fn registration(service: &str, id: &str, node: &str) -> Put {
    let value = json!({
        "app": "shop", "service": service, "instance": id, "node": node, "version": "1",
        "address": "127.0.0.1", "ports": {}, "health": "passing", "since_ms": 0,
    });
    let key = format!("registry/shop/{service}/{id}");
    Put::new(SYNOD, key, value.to_string()).with_lease(rights("a").lease(u64::MAX))
}

fn address(prefix: &str, ip: [u8; 4]) -> Put {
    let value = StableAddress::from(std::net::SocketAddr::from((ip, 20_000))).encode();
    Put::new(SYNOD, format!("{prefix}/shop/route/web"), value)
}

/// Checks `op` in both branches, at the top and nested.
#[track_caller]
fn check(name: &str, op: Op, is_allowed: bool) {
    let otherwise = |op| Txn { otherwise: vec![op], ..Txn::default() };
    let second = Txn::new(vec![Op::Put(status("own")), op.clone()]);
    for txn in [second.clone(), otherwise(op), otherwise(Op::Txn(second))] {
        assert_eq!(filter(txn.clone()).ok(), is_allowed.then_some(txn), "{name}");
    }
}

#[test]
fn puts_only_own_records() {
    let local = |prefix| address(prefix, [127, 0, 0, 1]);
    let own = || registration("web", "own", "a");
    for (name, put, is_allowed) in [
        ("status", status("own"), true),
        ("liveness", liveness("a"), true),
        ("registration", own(), true),
        ("health", Put { lease: LeaseChange::Keep, ..own() }, true),
        ("address", local("node-addresses/a"), true),
        ("foreign status", status("foreign"), false),
        ("status without instance", status("gone"), false),
        ("foreign id in value", Put { value: status("foreign").value, ..status("own") }, false),
        ("malformed status", Put::new(SYNOD, "status/shop/own", "x"), false),
        ("suffix", Put { suffix: Some(KeySuffix::Counter), ..status("own") }, false),
        ("other keyspace", Put { keyspace: CONTROL, ..status("own") }, false),
        ("foreign liveness", liveness("ab"), false),
        ("foreign name in value", Put { value: liveness("ab").value, ..liveness("a") }, false),
        ("no lease", Put { lease: LeaseChange::Clear, ..liveness("a") }, false),
        ("foreign lease", liveness("a").with_lease(rights("ab").lease(1)), false),
        ("foreign registration", registration("web", "foreign", "a"), false),
        ("as another service", registration("db", "own", "a"), false),
        ("as another node", registration("web", "own", "ab"), false),
        ("foreign address", local("node-addresses/ab"), false),
        ("shared address", local("addresses"), false),
        ("remote address", address("node-addresses/a", [192, 0, 2, 1]), false),
        ("labels", Put::new(SYNOD, "cluster-nodes/a", "{}"), false),
        ("assignment", Put::new(SYNOD, "instances/shop/own", "{}"), false),
    ] {
        check(name, Op::Put(put), is_allowed);
    }
}

#[test]
fn deletes_only_own_records() {
    for (key, is_allowed) in [
        ("registry/shop/web/own", true),
        ("registry/shop/web/gone", true),
        ("node-addresses/a/shop/route/web", true),
        ("registry/shop/web/foreign", false),
        ("node-addresses/ab/shop/route/web", false),
        ("nodes/ab", false),
        ("jobs/shop/web", false),
    ] {
        check(key, Op::Delete(DeleteRange::new(SYNOD, KeyRange::key(key))), is_allowed);
        check(key, Op::Delete(DeleteRange::new(SYNOD, KeyRange::prefix(key))), false);
        check(key, Op::Delete(DeleteRange::new(CONTROL, KeyRange::key(key))), false);
    }
}

#[test]
fn reads_reveal_no_hidden_value() {
    let read = |keyspace| Op::Range(RangeRequest::new(keyspace, KeyRange::all()));
    check("read", read(SYNOD), true);
    check("read control", read(CONTROL), false);
    let compare = |keyspace, check| {
        Op::Txn(Txn::default().when(Compare { keyspace, range: KeyRange::all(), check }))
    };
    check("compare", compare(SYNOD, KeyCheck::Absent), true);
    check("compare control", compare(CONTROL, KeyCheck::Absent), false);
    check("compare value", compare(SYNOD, KeyCheck::Value(CompareOp::Less, "m".into())), false);
}

#[test]
fn drops_reports_of_lost_instances_from_a_batch() {
    let report = |id| {
        Op::Txn(Txn::new(vec![Op::Put(status(id))]).when(Compare {
            keyspace: SYNOD,
            range: KeyRange::key(keys::instance("shop", id)),
            check: KeyCheck::CreateRevision(CompareOp::Greater, Revision::ZERO),
        }))
    };
    let batch = Txn::new(["gone", "own", "foreign"].map(report).into());
    let empty = || Op::Txn(Txn::default());
    assert_eq!(filter(batch), Ok(Txn::new(vec![empty(), report("own"), empty()])));
}

#[test]
fn limits_worker_in_consul_keyspace() {
    const CONSUL: KeyspaceId = KeyspaceId::new(9);
    let enabled = NodeRights { consul: Some(CONSUL), ..rights("a") };
    let read = |range| Op::Range(RangeRequest::new(CONSUL, range));
    let put = |key: &str| Op::Put(Put::new(CONSUL, key, ""));
    let leased =
        |key: &str, owner| Op::Put(Put::new(CONSUL, key, "").with_lease(rights(owner).lease(1)));
    let delete = |key: &str| Op::Delete(DeleteRange::new(CONSUL, KeyRange::key(key)));
    for (op, expected) in [
        (read(KeyRange::prefix("catalog/")), true),
        (read(KeyRange::prefix("checks/a\0")), true),
        (read(KeyRange::prefix("checks/")), false),
        (read(KeyRange::prefix("acl/")), false),
        (read(KeyRange::key("kv/a")), false),
        (read(KeyRange::Span("catalog/".into(), "z".into())), false),
        (read(KeyRange::From("catalog/".into())), false),
        (put("catalog/checks/a\0web"), true),
        (put("catalog/checks/ab\0web"), false),
        (put("catalog/services/a\0web"), false),
        (put("checks/a\0web"), false),
        (put("kv/a"), false),
        (leased("agents/a", "a"), true),
        (leased("agents/a", "ab"), false),
        (leased("catalog/head", "a"), false),
        (delete("catalog/services/a\0web"), true),
        (delete("catalog/services/ab\0web"), false),
        (delete("catalog/head"), false),
    ] {
        let mut txn = Txn::new(vec![op]);
        assert_eq!(enabled.filter(&mut txn, &InstanceOwners::new()).is_ok(), expected, "{txn:?}");
        assert!(filter(txn).is_err());
    }
}
