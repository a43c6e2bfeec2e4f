//! Maps JSON API paths to gRPC methods.

use std::collections::HashMap;
use std::sync::LazyLock;

use http::uri::PathAndQuery;
use prost_reflect::{DescriptorPool, MethodDescriptor};
use synod_etcd_proto::DESCRIPTORS;

/// Equivalent prefixes, used by clients of different etcd versions.
const PREFIXES: &[&str] = &["/v3/", "/v3beta/", "/v3alpha/"];

/// Each service's paths, without the prefix, and their method names.
const PATHS: &[(&str, &[(&str, &str)])] = &[
    (
        "etcdserverpb.Auth",
        &[
            ("auth/authenticate", "Authenticate"),
            ("auth/disable", "AuthDisable"),
            ("auth/enable", "AuthEnable"),
            ("auth/role/add", "RoleAdd"),
            ("auth/role/delete", "RoleDelete"),
            ("auth/role/get", "RoleGet"),
            ("auth/role/grant", "RoleGrantPermission"),
            ("auth/role/list", "RoleList"),
            ("auth/role/revoke", "RoleRevokePermission"),
            ("auth/status", "AuthStatus"),
            ("auth/user/add", "UserAdd"),
            ("auth/user/changepw", "UserChangePassword"),
            ("auth/user/delete", "UserDelete"),
            ("auth/user/get", "UserGet"),
            ("auth/user/grant", "UserGrantRole"),
            ("auth/user/list", "UserList"),
            ("auth/user/revoke", "UserRevokeRole"),
        ],
    ),
    (
        "etcdserverpb.Cluster",
        &[
            ("cluster/member/add", "MemberAdd"),
            ("cluster/member/list", "MemberList"),
            ("cluster/member/promote", "MemberPromote"),
            ("cluster/member/remove", "MemberRemove"),
            ("cluster/member/update", "MemberUpdate"),
        ],
    ),
    (
        "etcdserverpb.KV",
        &[
            ("kv/compaction", "Compact"),
            ("kv/deleterange", "DeleteRange"),
            ("kv/put", "Put"),
            ("kv/range", "Range"),
            ("kv/range/stream", "RangeStream"),
            ("kv/txn", "Txn"),
        ],
    ),
    (
        "etcdserverpb.Lease",
        &[
            ("kv/lease/leases", "LeaseLeases"),
            ("kv/lease/revoke", "LeaseRevoke"),
            ("kv/lease/timetolive", "LeaseTimeToLive"),
            ("lease/grant", "LeaseGrant"),
            ("lease/keepalive", "LeaseKeepAlive"),
            ("lease/leases", "LeaseLeases"),
            ("lease/revoke", "LeaseRevoke"),
            ("lease/timetolive", "LeaseTimeToLive"),
        ],
    ),
    (
        "etcdserverpb.Maintenance",
        &[
            ("maintenance/alarm", "Alarm"),
            ("maintenance/defragment", "Defragment"),
            ("maintenance/downgrade", "Downgrade"),
            ("maintenance/hash", "Hash"),
            ("maintenance/hashkv", "HashKV"),
            ("maintenance/snapshot", "Snapshot"),
            ("maintenance/status", "Status"),
            ("maintenance/transfer-leadership", "MoveLeader"),
        ],
    ),
    ("etcdserverpb.Watch", &[("watch", "Watch")]),
    (
        "v3electionpb.Election",
        &[
            ("election/campaign", "Campaign"),
            ("election/leader", "Leader"),
            ("election/observe", "Observe"),
            ("election/proclaim", "Proclaim"),
            ("election/resign", "Resign"),
        ],
    ),
    ("v3lockpb.Lock", &[("lock/lock", "Lock"), ("lock/unlock", "Unlock")]),
];

pub(super) struct GrpcMethod {
    /// The gRPC path, `/service/method`.
    pub(super) path: PathAndQuery,
    pub(super) descriptor: MethodDescriptor,
}

static METHODS: LazyLock<HashMap<&str, GrpcMethod>> = LazyLock::new(|| {
    let pool = DescriptorPool::decode(DESCRIPTORS).expect("generated descriptors are valid");
    let mut methods = HashMap::new();
    for (service, paths) in PATHS {
        let service = pool.get_service_by_name(service).expect("every service has a descriptor");
        for (path, name) in *paths {
            let descriptor = service.methods().find(|method| method.name() == *name);
            let descriptor = descriptor.expect("every method has a descriptor");
            let grpc = format!("/{}/{name}", service.full_name());
            let grpc = PathAndQuery::try_from(grpc).expect("names need no escapes");
            methods.insert(*path, GrpcMethod { path: grpc, descriptor });
        }
    }
    methods
});

/// Returns whether a path has a JSON API prefix, even if no method matches it.
pub(crate) fn is_json_api_path(path: &str) -> bool {
    without_prefix(path).is_some()
}

/// Returns the gRPC method for a JSON API path.
pub(super) fn find(path: &str) -> Option<&'static GrpcMethod> {
    METHODS.get(without_prefix(path)?)
}

fn without_prefix(path: &str) -> Option<&str> {
    PREFIXES.iter().find_map(|prefix| path.strip_prefix(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routes::CALLS;

    #[test]
    fn every_method_has_json_path() {
        let paths: Vec<_> = METHODS.values().map(|method| method.path.as_str()).collect();
        let calls = CALLS.iter().filter(|(_, service, _)| !service.starts_with("grpc."));
        for (_, service, method) in calls {
            let call = format!("/{service}/{method}");
            assert!(paths.contains(&&*call), "{call} can't be reached by JSON");
        }
        assert_eq!(find("/v3/kv/range").unwrap().path, "/etcdserverpb.KV/Range");
        assert_eq!(find("/v3beta/watch").unwrap().path, "/etcdserverpb.Watch/Watch");
        assert!(find("/v3/kv").is_none() && !is_json_api_path("/v2/keys"));
    }
}
