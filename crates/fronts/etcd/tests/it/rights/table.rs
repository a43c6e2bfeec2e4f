//! The permission table. The test users have permissions on the prefix `a`, and none on `z`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

/// The permission that a request requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequiredPermission {
    /// Anonymous clients are allowed.
    Public,
    AnyUser,
    /// Only the user of this name, or root.
    OnlyUser(&'static str),
    /// Read permission on the prefix `a`.
    Read,
    Write,
    ReadWrite,
    Root,
}

use RequiredPermission::{AnyUser, OnlyUser, Public, Read, ReadWrite, Root, Write};

#[derive(Clone, Debug)]
pub(super) struct PermissionCase {
    /// The gRPC method, as `service/method`.
    pub(super) method: &'static str,
    /// The JSON API path, if the method has one.
    pub(super) json_path: Option<&'static str>,
    /// The request as JSON.
    pub(super) request: Value,
    pub(super) required: RequiredPermission,
}

/// Encodes a bytes field for JSON.
fn b64(text: &str) -> Value {
    STANDARD.encode(text).into()
}

type MethodCases = Vec<(Value, RequiredPermission)>;

/// Returns all cases. Lease 1 holds a key under `a`, and lease 2 a key under `z`. Lease 3 is empty,
/// so every user may use it.
pub(super) fn cases() -> Vec<PermissionCase> {
    let reads = || -> MethodCases {
        vec![
            (json!({"key": b64("a/1")}), Read),
            (json!({"key": b64("z")}), Root),
            (json!({"key": b64("a"), "range_end": b64("b")}), Read),
            (json!({"key": b64("a"), "range_end": b64("c")}), Root),
            (json!({"key": b64("a"), "range_end": b64("\0")}), Root),
        ]
    };
    let puts: MethodCases = vec![
        (json!({"key": b64("a/1")}), Write),
        (json!({"key": b64("z")}), Root),
        (json!({"key": b64("a/1"), "prev_kv": true}), ReadWrite),
        (json!({"key": b64("a/1"), "lease": 1}), Write),
        (json!({"key": b64("a/1"), "lease": 2}), Root),
        (json!({"key": b64("a/1"), "lease": 3}), Write),
    ];
    let deletes: MethodCases = vec![
        (json!({"key": b64("a/1")}), Write),
        (json!({"key": b64("z")}), Root),
        (json!({"key": b64("a/1"), "prev_kv": true}), ReadWrite),
        (json!({"key": b64("a"), "range_end": b64("b")}), Write),
        (json!({"key": b64("a"), "range_end": b64("c")}), Root),
    ];
    let watches =
        reads().into_iter().map(|(key, required)| (json!({"create_request": key}), required));
    let mut txns: MethodCases = vec![(json!({}), AnyUser)];
    let compares = reads().into_iter().map(|(key, required)| (json!({"compare": [key]}), required));
    txns.extend(compares);
    for (kind, requests) in [
        ("request_range", reads()),
        ("request_put", puts.clone()),
        ("request_delete_range", deletes.clone()),
    ] {
        for (request, required) in requests {
            let op = json!([{kind: request}]);
            txns.push((json!({"success": op}), required));
            txns.push((json!({"failure": op}), required));
            txns.push((json!({"success": [{"request_txn": {"failure": op}}]}), required));
        }
    }
    // A queue entry's key is attached to the lease.
    let queues: MethodCases = vec![
        (json!({"name": b64("a/q")}), ReadWrite),
        (json!({"name": b64("z/q")}), Root),
        (json!({"name": b64("a/q"), "lease": 1}), ReadWrite),
        (json!({"name": b64("a/q"), "lease": 2}), Root),
    ];
    let observer_cases = || -> MethodCases {
        vec![(json!({"name": b64("a/e")}), Read), (json!({"name": b64("z/e")}), Root)]
    };
    let leader = |key, lease| json!({"leader": {"key": b64(key), "rev": 1, "lease": lease}});
    let own_name_cases = |field: &str| {
        vec![
            (json!({field: "reads"}), OnlyUser("reads")),
            (json!({field: "writes"}), OnlyUser("writes")),
        ]
    };
    let empty_request = |required| vec![(json!({}), required)];

    let calls: Vec<(&str, &str, MethodCases)> = vec![
        ("etcdserverpb.KV/Compact", "kv/compaction", empty_request(Root)),
        ("etcdserverpb.KV/DeleteRange", "kv/deleterange", deletes),
        ("etcdserverpb.KV/Put", "kv/put", puts),
        ("etcdserverpb.KV/Range", "kv/range", reads()),
        ("etcdserverpb.KV/RangeStream", "kv/range/stream", reads()),
        ("etcdserverpb.KV/Txn", "kv/txn", txns),
        ("etcdserverpb.Watch/Watch", "watch", watches.collect()),
        ("etcdserverpb.Lease/LeaseGrant", "lease/grant", vec![(json!({"TTL": 60}), AnyUser)]),
        // As in etcd, any user may renew a lease.
        ("etcdserverpb.Lease/LeaseKeepAlive", "lease/keepalive", vec![(json!({"ID": 2}), AnyUser)]),
        ("etcdserverpb.Lease/LeaseLeases", "lease/leases", empty_request(AnyUser)),
        (
            "etcdserverpb.Lease/LeaseRevoke",
            "lease/revoke",
            vec![(json!({"ID": 1}), Write), (json!({"ID": 2}), Root), (json!({"ID": 3}), AnyUser)],
        ),
        (
            "etcdserverpb.Lease/LeaseTimeToLive",
            "lease/timetolive",
            vec![
                (json!({"ID": 2}), AnyUser),
                (json!({"ID": 1, "keys": true}), Read),
                (json!({"ID": 2, "keys": true}), Root),
            ],
        ),
        ("etcdserverpb.Cluster/MemberAdd", "cluster/member/add", empty_request(Root)),
        ("etcdserverpb.Cluster/MemberList", "cluster/member/list", empty_request(AnyUser)),
        ("etcdserverpb.Cluster/MemberPromote", "cluster/member/promote", empty_request(Root)),
        ("etcdserverpb.Cluster/MemberRemove", "cluster/member/remove", empty_request(Root)),
        ("etcdserverpb.Cluster/MemberUpdate", "cluster/member/update", empty_request(Root)),
        (
            "etcdserverpb.Maintenance/Alarm",
            "maintenance/alarm",
            vec![
                (json!({}), AnyUser),
                (json!({"action": "ACTIVATE"}), Root),
                (json!({"action": "DEACTIVATE"}), Root),
            ],
        ),
        ("etcdserverpb.Maintenance/Defragment", "maintenance/defragment", empty_request(Root)),
        ("etcdserverpb.Maintenance/Downgrade", "maintenance/downgrade", empty_request(Root)),
        ("etcdserverpb.Maintenance/Hash", "maintenance/hash", empty_request(Root)),
        ("etcdserverpb.Maintenance/HashKV", "maintenance/hashkv", empty_request(Root)),
        (
            "etcdserverpb.Maintenance/MoveLeader",
            "maintenance/transfer-leadership",
            empty_request(Root),
        ),
        ("etcdserverpb.Maintenance/Snapshot", "maintenance/snapshot", empty_request(Root)),
        ("etcdserverpb.Maintenance/Status", "maintenance/status", empty_request(AnyUser)),
        ("v3lockpb.Lock/Lock", "lock/lock", queues.clone()),
        (
            "v3lockpb.Lock/Unlock",
            "lock/unlock",
            vec![(json!({"key": b64("a/1")}), Write), (json!({"key": b64("z")}), Root)],
        ),
        ("v3electionpb.Election/Campaign", "election/campaign", queues),
        ("v3electionpb.Election/Leader", "election/leader", observer_cases()),
        ("v3electionpb.Election/Observe", "election/observe", observer_cases()),
        (
            "v3electionpb.Election/Proclaim",
            "election/proclaim",
            vec![
                (leader("a/e/1", 1), ReadWrite),
                (leader("z/e/1", 1), Root),
                (leader("a/e/1", 2), Root),
            ],
        ),
        (
            "v3electionpb.Election/Resign",
            "election/resign",
            vec![(leader("a/1", 2), ReadWrite), (leader("z", 2), Root)],
        ),
        ("grpc.health.v1.Health/Check", "", empty_request(Public)),
        ("grpc.health.v1.Health/Watch", "", empty_request(Public)),
        ("etcdserverpb.Auth/Authenticate", "auth/authenticate", empty_request(Public)),
        ("etcdserverpb.Auth/AuthEnable", "auth/enable", empty_request(Root)),
        ("etcdserverpb.Auth/AuthStatus", "auth/status", empty_request(Root)),
        ("etcdserverpb.Auth/RoleAdd", "auth/role/add", empty_request(Root)),
        ("etcdserverpb.Auth/RoleDelete", "auth/role/delete", empty_request(Root)),
        ("etcdserverpb.Auth/RoleGet", "auth/role/get", own_name_cases("role")),
        ("etcdserverpb.Auth/RoleGrantPermission", "auth/role/grant", empty_request(Root)),
        ("etcdserverpb.Auth/RoleList", "auth/role/list", empty_request(Root)),
        ("etcdserverpb.Auth/RoleRevokePermission", "auth/role/revoke", empty_request(Root)),
        (
            "etcdserverpb.Auth/UserAdd",
            "auth/user/add",
            vec![(json!({"name": "new", "options": {"no_password": true}}), Root)],
        ),
        ("etcdserverpb.Auth/UserChangePassword", "auth/user/changepw", empty_request(Root)),
        ("etcdserverpb.Auth/UserDelete", "auth/user/delete", empty_request(Root)),
        ("etcdserverpb.Auth/UserGet", "auth/user/get", own_name_cases("name")),
        ("etcdserverpb.Auth/UserGrantRole", "auth/user/grant", empty_request(Root)),
        ("etcdserverpb.Auth/UserList", "auth/user/list", empty_request(Root)),
        ("etcdserverpb.Auth/UserRevokeRole", "auth/user/revoke", empty_request(Root)),
        // This must come last, because root's call disables authentication.
        ("etcdserverpb.Auth/AuthDisable", "auth/disable", empty_request(Root)),
    ];
    let cases = calls.into_iter().flat_map(|(call, path, requests)| {
        let path = Some(path).filter(|path| !path.is_empty());
        requests.into_iter().map(move |(request, required)| PermissionCase {
            method: call,
            json_path: path,
            request,
            required,
        })
    });
    cases.collect()
}
