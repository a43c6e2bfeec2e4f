//! Decides what the gateway process may read and write.

use synod_controller::VersionedRecord;
use synod_jobs::keys::{self, ObjectKey};
use synod_nodes::NodeRecord;
use synod_registry::{Registration, StableAddress};
use synod_store::{
    Compare, DeleteRange, KeyCheck, KeyRange, Op, Put, RangeRequest, SYNOD, Txn, ValueChange,
};

/// Returns whether the gateway mirrors this key of the keyspace `synod`.
pub(super) fn is_readable(key: &[u8]) -> bool {
    let is_registry =
        |key| Registration::parse_key(key).is_some() || StableAddress::parse_key(key).is_some();
    key.starts_with(NodeRecord::PREFIX.as_bytes())
        || key == synod_k8s::INSTALLATION_KEY.as_bytes()
        || ObjectKey::parse(key).is_some()
        || str::from_utf8(key).is_ok_and(is_registry)
}

/// Allows plain reads, whose results are then filtered. Limits, counts and sorting would reveal
/// something about the other keys.
pub(super) fn allows_range(request: &RangeRequest) -> bool {
    let plain = RangeRequest::new(SYNOD, request.range.clone());
    *request == RangeRequest { revision: request.revision, ..plain }
}

/// Allows one write of an address record by the gateway of `node`.
pub(super) fn allows_txn(node: &str, txn: &Txn) -> bool {
    let ([op], []) = (&*txn.then, &*txn.otherwise) else { return false };
    let (key, value) = match op {
        Op::Put(put @ Put { key, value: ValueChange::Set(value), .. })
            if *put == Put::new(SYNOD, key.clone(), value.clone()) =>
        {
            (key, Some(value))
        }
        Op::Delete(DeleteRange { keyspace, range: KeyRange::Key(key), .. })
            if *keyspace == SYNOD =>
        {
            (key, None)
        }
        _ => return false,
    };
    let Ok(key) = str::from_utf8(key) else { return false };
    let Some(address) = StableAddress::parse_key(key) else { return false };
    let is_own = StableAddress::node_of(key).is_none_or(|owner| owner == node);
    match (value, &*txn.compares) {
        (Some(value), []) => {
            is_own && StableAddress::decode(&address, value).is_ok_and(|new| new.host.is_loopback())
        }
        (None, []) => is_own,
        // Any gateway deletes the records of a removed app.
        (None, [condition]) => *condition == app_is_absent(address.app()),
        _ => false,
    }
}

fn app_is_absent(app: &str) -> Compare {
    Compare { keyspace: SYNOD, range: KeyRange::key(keys::app(app)), check: KeyCheck::Absent }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use synod_store::{KeyspaceId, LeaseChange};

    use super::*;

    const OWN: &str = "node-addresses/a/shop/route/web";
    const FOREIGN: &str = "node-addresses/ab/shop/route/web";
    const OTHER_KEYSPACE: KeyspaceId = KeyspaceId::new(77);

    #[test]
    fn reads_only_what_it_mirrors() {
        for key in [
            "apps/a",
            "jobs/a/b",
            "instances/a/b",
            "status/a/b",
            "nodes/a",
            "cluster-nodes/a",
            "registry/a/b/c",
            FOREIGN,
        ] {
            assert!(is_readable(key.as_bytes()), "{key}");
        }
        for key in ["", "members/1", "events/a", "loops/jobs", "directories/a/b", "secrets/a/b"] {
            assert!(!is_readable(key.as_bytes()), "{key}");
        }
        let all = || RangeRequest::new(SYNOD, KeyRange::all());
        assert!(allows_range(&all()));
        assert!(!allows_range(&RangeRequest { keyspace: OTHER_KEYSPACE, ..all() }));
        assert!(!allows_range(&RangeRequest { count_only: true, ..all() }));
    }

    #[test]
    fn writes_only_address_records() {
        let record = |ip: [u8; 4]| StableAddress::from(SocketAddr::from((ip, 20_000))).encode();
        let local = |key: &str| Put::new(SYNOD, key, record([127, 0, 0, 1]));
        let one = |op| Txn::new(vec![op]);
        let put = |put| one(Op::Put(put));
        let delete = |range| one(Op::Delete(DeleteRange::new(SYNOD, range)));
        let delete_foreign = || delete(KeyRange::key(FOREIGN));
        let job = || Op::Put(local("jobs/shop/web"));
        for (name, txn, expected) in [
            ("own record", put(local(OWN)), true),
            ("shared record", put(local("addresses/shop/service/web/http")), true),
            ("delete own", delete(KeyRange::key(OWN)), true),
            ("delete of a removed app", delete_foreign().when(app_is_absent("shop")), true),
            ("another app is removed", delete_foreign().when(app_is_absent("blog")), false),
            ("delete foreign", delete_foreign(), false),
            ("delete a range", delete(KeyRange::prefix(OWN)), false),
            ("delete an app", delete(KeyRange::key("apps/shop")), false),
            ("foreign record", put(local(FOREIGN)), false),
            ("job", one(job()), false),
            ("remote address", put(Put::new(SYNOD, OWN, record([192, 0, 2, 1]))), false),
            ("malformed value", put(Put::new(SYNOD, OWN, "x")), false),
            ("other keyspace", put(Put { keyspace: OTHER_KEYSPACE, ..local(OWN) }), false),
            ("lease", put(Put { lease: LeaseChange::Keep, ..local(OWN) }), false),
            ("condition", put(local(OWN)).when(app_is_absent("shop")), false),
            ("second write", Txn::new(vec![Op::Put(local(OWN)), job()]), false),
            ("else branch", Txn { otherwise: vec![job()], ..put(local(OWN)) }, false),
            ("nested", one(Op::Txn(one(job()))), false),
            ("read", one(Op::Range(RangeRequest::new(SYNOD, KeyRange::all()))), false),
        ] {
            assert_eq!(allows_txn("a", &txn), expected, "{name}");
        }
    }
}
