//! Maps gRPC paths to handlers.

use std::sync::Arc;

use http::{Request, Response};
use synod_etcd_proto::etcdserverpb::*;
use synod_etcd_proto::health::HealthCheckRequest;
use synod_etcd_proto::v3electionpb::{
    CampaignRequest, LeaderRequest, ProclaimRequest, ResignRequest,
};
use synod_etcd_proto::v3lockpb::{LockRequest, UnlockRequest};
use synod_store::BoxFuture;
use tonic::Status;
use tonic::body::Body;

use crate::call::{CallContext, duplex, streamed, unary};
use crate::metrics::MethodLabels;
use crate::{deadline, lease, watch};

/// The future is boxed, because every call would otherwise be as large as the largest one.
type GrpcHandler = fn(Arc<CallContext>, Request<Body>) -> BoxFuture<'static, Response<Body>>;

/// Serves a gRPC call.
pub(crate) async fn handle(ctx: Arc<CallContext>, request: Request<Body>) -> Response<Body> {
    let path = request.uri().path();
    let Some((service, method, handler)) = route(path) else {
        return Status::unimplemented(format!("unknown method {path}")).into_http();
    };
    let guard = ctx.metrics.start(service, method);
    let timeout = deadline::from_headers(request.headers());
    guard.track(deadline::with_timeout(timeout, handler(ctx, request)).await)
}

macro_rules! routes {
    ($($service:literal { $($method:literal = $kind:ident $serve:expr;)+ })+) => {
        /// All gRPC methods.
        pub(crate) const CALLS: &[MethodLabels] = &[
            $($((stringify!($kind), $service, $method),)+)+
        ];

        /// Returns the service, the method and the handler of a path.
        fn route(path: &str) -> Option<(&'static str, &'static str, GrpcHandler)> {
            match path.strip_prefix('/')?.split_once('/')? {
                $($(($service, $method) => {
                    let handler: GrpcHandler = |shared, request| Box::pin($serve(shared, request));
                    Some(($service, $method, handler))
                })+)+
                _ => None,
            }
        }
    };
}

routes! {
    "etcdserverpb.KV" {
        "Compact" = unary unary::<CompactionRequest>;
        "DeleteRange" = unary unary::<DeleteRangeRequest>;
        "Put" = unary unary::<PutRequest>;
        "Range" = unary unary::<RangeRequest>;
        "RangeStream" = server_stream streamed::<RangeRequest>;
        "Txn" = unary unary::<TxnRequest>;
    }
    "etcdserverpb.Watch" {
        "Watch" = bidi_stream (|ctx, request| duplex(ctx, request, watch::open));
    }
    "etcdserverpb.Lease" {
        "LeaseGrant" = unary unary::<LeaseGrantRequest>;
        "LeaseKeepAlive" = bidi_stream (|ctx, request| duplex(ctx, request, lease::keep_alive));
        "LeaseLeases" = unary unary::<LeaseLeasesRequest>;
        "LeaseRevoke" = unary unary::<LeaseRevokeRequest>;
        "LeaseTimeToLive" = unary unary::<LeaseTimeToLiveRequest>;
    }
    "etcdserverpb.Cluster" {
        "MemberAdd" = unary unary::<MemberAddRequest>;
        "MemberList" = unary unary::<MemberListRequest>;
        "MemberPromote" = unary unary::<MemberPromoteRequest>;
        "MemberRemove" = unary unary::<MemberRemoveRequest>;
        "MemberUpdate" = unary unary::<MemberUpdateRequest>;
    }
    "etcdserverpb.Maintenance" {
        "Alarm" = unary unary::<AlarmRequest>;
        "Defragment" = unary unary::<DefragmentRequest>;
        "Downgrade" = unary unary::<DowngradeRequest>;
        "Hash" = unary unary::<HashRequest>;
        "HashKV" = unary unary::<HashKvRequest>;
        "MoveLeader" = unary unary::<MoveLeaderRequest>;
        "Snapshot" = server_stream streamed::<SnapshotRequest>;
        "Status" = unary unary::<StatusRequest>;
    }
    "etcdserverpb.Auth" {
        "AuthDisable" = unary unary::<AuthDisableRequest>;
        "AuthEnable" = unary unary::<AuthEnableRequest>;
        "AuthStatus" = unary unary::<AuthStatusRequest>;
        "Authenticate" = unary unary::<AuthenticateRequest>;
        "RoleAdd" = unary unary::<AuthRoleAddRequest>;
        "RoleDelete" = unary unary::<AuthRoleDeleteRequest>;
        "RoleGet" = unary unary::<AuthRoleGetRequest>;
        "RoleGrantPermission" = unary unary::<AuthRoleGrantPermissionRequest>;
        "RoleList" = unary unary::<AuthRoleListRequest>;
        "RoleRevokePermission" = unary unary::<AuthRoleRevokePermissionRequest>;
        "UserAdd" = unary unary::<AuthUserAddRequest>;
        "UserChangePassword" = unary unary::<AuthUserChangePasswordRequest>;
        "UserDelete" = unary unary::<AuthUserDeleteRequest>;
        "UserGet" = unary unary::<AuthUserGetRequest>;
        "UserGrantRole" = unary unary::<AuthUserGrantRoleRequest>;
        "UserList" = unary unary::<AuthUserListRequest>;
        "UserRevokeRole" = unary unary::<AuthUserRevokeRoleRequest>;
    }
    "v3electionpb.Election" {
        "Campaign" = unary unary::<CampaignRequest>;
        "Leader" = unary unary::<LeaderRequest>;
        "Observe" = server_stream streamed::<LeaderRequest>;
        "Proclaim" = unary unary::<ProclaimRequest>;
        "Resign" = unary unary::<ResignRequest>;
    }
    "v3lockpb.Lock" {
        "Lock" = unary unary::<LockRequest>;
        "Unlock" = unary unary::<UnlockRequest>;
    }
    "grpc.health.v1.Health" {
        "Check" = unary unary::<HealthCheckRequest>;
        "Watch" = server_stream streamed::<HealthCheckRequest>;
    }
}
