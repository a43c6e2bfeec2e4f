//! Tests of users, roles, tokens and permissions.

use futures_util::Stream;
use http_body_util::Full;
use synod_etcd_proto::authpb::permission::Type;
use synod_etcd_proto::etcdserverpb::auth_client::AuthClient;
use synod_etcd_proto::etcdserverpb::kv_client::KvClient;
use synod_etcd_proto::etcdserverpb::lease_client::LeaseClient;
use synod_etcd_proto::etcdserverpb::request_op::Request as Op;
use synod_etcd_proto::etcdserverpb::watch_client::WatchClient;
use synod_etcd_proto::etcdserverpb::watch_request::RequestUnion;
use synod_etcd_proto::etcdserverpb::*;
use synod_testkit::{FaultyStore, WriteGate, WritePhase};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tonic::{Code, Request, Streaming};

use crate::secured::SecuredServer;
use crate::test_server::{
    EtcdTestServer, GrpcTestConnection, TIMEOUT, assert_rejected, bytes, dial, origin, text,
};

const DENIED: &str = "etcdserver: permission denied";
const NO_USER: &str = "etcdserver: user name is empty";

fn put(key: &str) -> PutRequest {
    PutRequest { key: bytes(key), value: bytes("value"), ..Default::default() }
}

fn get(key: &str, end: &str) -> RangeRequest {
    RangeRequest { key: bytes(key), range_end: bytes(end), ..Default::default() }
}

fn txn(op: Op) -> TxnRequest {
    TxnRequest { success: vec![RequestOp { request: Some(op) }], ..Default::default() }
}

fn with_token<M>(token: &str, message: M) -> Request<M> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("token", token.parse().unwrap());
    request
}

#[tokio::test]
async fn token_is_valid_until_password_changes() {
    let server = EtcdTestServer::new().await;
    let mut auth = server.auth();
    let failed = Code::FailedPrecondition;
    let enable = auth.auth_enable(AuthEnableRequest {}).await;
    assert_rejected(enable, failed, "etcdserver: root user does not exist");
    let login =
        |password: &str| AuthenticateRequest { name: "root".into(), password: password.into() };
    let early = auth.authenticate(login("one")).await;
    assert_rejected(early, failed, "etcdserver: authentication is not enabled");

    let (name, password) = (String::from("root"), String::from("one"));
    let root = AuthUserAddRequest { name, password, ..Default::default() };
    auth.user_add(root.clone()).await.unwrap();
    assert_rejected(auth.user_add(root).await, failed, "etcdserver: user name already exists");
    let enable = auth.auth_enable(AuthEnableRequest {}).await;
    assert_rejected(enable, failed, "etcdserver: root user does not have root role");
    let grant = AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() };
    auth.user_grant_role(grant).await.unwrap();
    server.put("before", "").await;
    auth.auth_enable(AuthEnableRequest {}).await.unwrap();

    assert_rejected(server.kv().put(put("key")).await, Code::InvalidArgument, NO_USER);
    let wrong = auth.authenticate(login("two")).await;
    let text = "etcdserver: authentication failed, invalid user ID or password";
    assert_rejected(wrong, Code::InvalidArgument, text);
    let token = auth.authenticate(login("one")).await.unwrap().into_inner().token;
    server.kv().put(with_token(&token, put("key"))).await.unwrap();
    let mut bearer = Request::new(put("key"));
    let value = format!("Bearer {token}").parse().unwrap();
    bearer.metadata_mut().insert("authorization", value);
    server.kv().put(bearer).await.unwrap();
    // Another front accepts the same token.
    let other = server.new_front(|store| store).await;
    let other = GrpcTestConnection::with_certificate(&other, "nobody").await;
    KvClient::with_origin(other, origin()).put(with_token(&token, put("key"))).await.unwrap();

    let invalid = "etcdserver: invalid auth token";
    let (signed, signature) = token.rsplit_once('.').unwrap();
    for forged in [format!("{signed}.{}", signature.to_lowercase()), signed.into(), "x".into()] {
        let rejected = server.kv().put(with_token(&forged, put("key"))).await;
        assert_rejected(rejected, Code::Unauthenticated, invalid);
    }
    let (name, password) = (String::from("root"), String::from("two"));
    let change = AuthUserChangePasswordRequest { name, password, ..Default::default() };
    auth.user_change_password(with_token(&token, change)).await.unwrap();
    let rejected = server.kv().put(with_token(&token, put("key"))).await;
    assert_rejected(rejected, Code::Unauthenticated, invalid);
    assert_rejected(auth.authenticate(login("one")).await, Code::InvalidArgument, text);

    let token = auth.authenticate(login("two")).await.unwrap().into_inner().token;
    auth.auth_disable(with_token(&token, AuthDisableRequest {})).await.unwrap();
    server.put("after", "").await;
}

#[tokio::test]
async fn revoke_checks_concurrently_attached_keys() {
    let mut secured = SecuredServer::new().await;
    secured.server.wait_for_feature_level().await;
    secured.add_role("a", Type::Readwrite, "a", "b").await;
    secured.add_user("user", "a").await;
    let gate = WriteGate::default();
    let front = secured
        .server
        .new_front(|store| FaultyStore::gated(store, WritePhase::Before, &gate))
        .await;
    let connection = GrpcTestConnection::with_certificate(&front, "user").await;
    let mut leases = LeaseClient::with_origin(connection, origin());
    leases.lease_grant(LeaseGrantRequest { id: 1, ttl: 60 }).await.unwrap();
    let revoke = |mut leases: LeaseClient<GrpcTestConnection>| {
        tokio::spawn(async move { leases.lease_revoke(LeaseRevokeRequest { id: 1 }).await })
    };
    let revoked = revoke(leases.clone());
    gate.wait_for_writes(1).await;
    let mut root = secured.kv("root").await;
    root.put(PutRequest { lease: 1, ..put("z") }).await.unwrap();
    gate.open();
    assert_rejected(revoked.await.unwrap(), Code::PermissionDenied, DENIED);
    root.put(put("z")).await.expect("the key is detached from the lease");
    root.put(PutRequest { lease: 1, ..put("a/1") }).await.unwrap();
    revoke(leases).await.unwrap().expect("only the user's own key is left");
    assert_eq!(root.range(get("\0", "\0")).await.unwrap().into_inner().count, 1);
}

async fn watch(secured: &SecuredServer, key: &str, end: &str) -> Streaming<WatchResponse> {
    let connection = secured.server.connect_as("user").await;
    let mut client = WatchClient::with_origin(connection, origin());
    client.watch(create_watch_request(key, end)).await.unwrap().into_inner()
}

fn create_watch_request(key: &str, end: &str) -> impl Stream<Item = WatchRequest> + Send + 'static {
    let create =
        WatchCreateRequest { key: bytes(key), range_end: bytes(end), ..Default::default() };
    futures_util::stream::iter([WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    }])
}

async fn next_response(watch: &mut Streaming<WatchResponse>) -> WatchResponse {
    let next = tokio::time::timeout(TIMEOUT, watch.message())
        .await
        .expect("timed out waiting for a response");
    next.unwrap().expect("the stream is open")
}

/// Regression test for etcd GHSA-xg4h-6gfc-h4m8 (E16 in `docs/internals/etcd-bugs.md`): a user who
/// could read one key could watch all keys after it.
#[tokio::test]
async fn watch_requires_read_permission_throughout() {
    let mut secured = SecuredServer::new().await;
    secured.add_role("one", Type::Read, "k", "").await;
    secured.add_user("user", "one").await;
    let denied = format!("rpc error: code = PermissionDenied desc = {DENIED}");
    for end in ["\0", "l"] {
        let rejected = next_response(&mut watch(&secured, "k", end).await).await;
        assert_eq!((rejected.canceled, &rejected.cancel_reason), (true, &denied));
    }
    // Two adjacent permissions can be watched as one range.
    secured.grant("one", Type::Read, "m", "n").await;
    secured.grant("one", Type::Read, "n", "o").await;
    let mut root = secured.kv("root").await;
    for (key, end, revoked) in [("k", "", ("k", "")), ("m", "o", ("n", "o"))] {
        let mut stream = watch(&secured, key, end).await;
        assert!(!next_response(&mut stream).await.canceled);
        root.put(put(key)).await.unwrap();
        assert_eq!(next_response(&mut stream).await.events.len(), 1);
        secured.revoke("one", revoked.0, revoked.1).await;
        let ended = next_response(&mut stream).await;
        assert_eq!((ended.canceled, &ended.cancel_reason), (true, &denied));
    }
}

/// The Go client matches this exact text to refresh its token and watch again.
#[tokio::test]
async fn watch_reports_expired_token() {
    let secured = SecuredServer::new().await;
    let mut client = secured.server.watch();
    let mut rejected = client
        .watch(with_token("expired", create_watch_request("k", "")))
        .await
        .unwrap()
        .into_inner();
    let rejected = next_response(&mut rejected).await;
    assert!(rejected.created && rejected.canceled, "{rejected:?}");
    let text = "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token";
    assert_eq!(rejected.cancel_reason, text);
}

#[tokio::test]
async fn revocation_rejects_in_flight_writes() {
    let mut secured = SecuredServer::new().await;
    secured.add_role("a", Type::Readwrite, "a", "b").await;
    secured.add_role("kept", Type::Readwrite, "k", "").await;
    secured.add_user("user", "a").await;
    secured.add_user("other", "kept").await;
    let gate = WriteGate::default();
    let front = secured
        .server
        .new_front(|store| FaultyStore::gated(store, WritePhase::Before, &gate))
        .await;
    let kv =
        KvClient::with_origin(GrpcTestConnection::with_certificate(&front, "user").await, origin());
    let calls = [Op::RequestPut(put("a/1")), Op::RequestTxn(txn(Op::RequestPut(put("a/2"))))];
    let calls = calls.map(|op| {
        let mut kv = kv.clone();
        tokio::spawn(async move {
            match op {
                Op::RequestPut(put) => kv.put(put).await.map(drop),
                Op::RequestTxn(txn) => kv.txn(txn).await.map(drop),
                _ => unreachable!("nothing else is called"),
            }
        })
    });
    let mut other = KvClient::with_origin(
        GrpcTestConnection::with_certificate(&front, "other").await,
        origin(),
    );
    let other = tokio::spawn(async move { other.put(put("k")).await });
    // All three writes are authorized and in flight.
    gate.wait_for_writes(3).await;
    secured.revoke("a", "a", "b").await;
    gate.open();
    for call in calls {
        assert_rejected(call.await.unwrap(), Code::PermissionDenied, DENIED);
    }
    other.await.unwrap().expect("this user keeps its permission");
    let all = secured.kv("root").await.range(get("\0", "\0")).await.unwrap().into_inner();
    assert_eq!(all.count, 1);
}

/// Regression test for etcd CVE-2021-28235 (E16): passwords were written to the log.
#[tokio::test]
async fn passwords_are_not_written_to_disk() {
    let mut secured = SecuredServer::new().await;
    let (name, password) = (String::from("user"), String::from("first secret"));
    let user = AuthUserAddRequest { name: name.clone(), password, ..Default::default() };
    secured.root.user_add(user).await.unwrap();
    let password = String::from("second secret");
    let change =
        AuthUserChangePasswordRequest { name: name.clone(), password, ..Default::default() };
    secured.root.user_change_password(change).await.unwrap();
    let password = String::from("second secret");
    secured.server.auth().authenticate(AuthenticateRequest { name, password }).await.unwrap();
    assert!(secured.server.disk_contains(b"user/user"), "users are on the disk");
    assert!(!secured.server.disk_contains(b"secret"));
}

#[tokio::test]
async fn manages_users_and_roles() {
    let mut secured = SecuredServer::new().await;
    secured.add_role("a", Type::Read, "b", "c").await;
    secured.grant("a", Type::Readwrite, "a", "").await;
    secured.grant("a", Type::Readwrite, "b", "c").await;
    secured.add_user("user", "a").await;
    let mut user = AuthClient::with_origin(secured.server.connect_as("user").await, origin());
    let role = user.role_get(AuthRoleGetRequest { role: "a".into() }).await.unwrap().into_inner();
    let granted: Vec<_> = role
        .perm
        .iter()
        .map(|perm| (text(&perm.key), text(&perm.range_end), perm.perm_type))
        .collect();
    assert_eq!(granted, [("a".into(), "".into(), 2), ("b".into(), "c".into(), 2)]);
    let me = user.user_get(AuthUserGetRequest { name: "user".into() }).await.unwrap();
    assert_eq!(me.into_inner().roles, ["a"]);
    let denied = Code::PermissionDenied;
    let root = user.user_get(AuthUserGetRequest { name: "root".into() }).await;
    assert_rejected(root, denied, DENIED);
    assert_rejected(user.user_list(AuthUserListRequest {}).await, denied, DENIED);

    let root = &mut secured.root;
    let users = root.user_list(AuthUserListRequest {}).await.unwrap().into_inner().users;
    assert_eq!(users, ["root", "user"]);
    let invalid = "etcdserver: invalid auth management";
    let delete = root.user_delete(AuthUserDeleteRequest { name: "root".into() }).await;
    assert_rejected(delete, Code::InvalidArgument, invalid);
    root.role_delete(AuthRoleDeleteRequest { role: "a".into() }).await.unwrap();
    root.role_add(AuthRoleAddRequest { name: "a".into() }).await.unwrap();
    let user = root.user_get(AuthUserGetRequest { name: "user".into() }).await.unwrap();
    assert!(user.into_inner().roles.is_empty(), "a recreated role has no users");
    root.user_delete(AuthUserDeleteRequest { name: "user".into() }).await.unwrap();
    let gone = root.user_delete(AuthUserDeleteRequest { name: "user".into() }).await;
    assert_rejected(gone, Code::FailedPrecondition, "etcdserver: user name not found");
    let status = root.auth_status(AuthStatusRequest {}).await.unwrap().into_inner();
    assert!(status.enabled && status.auth_revision > 5, "{status:?}");
}

/// E16: in etcd, the certificate of a JSON request is the gateway's, so it must not identify a
/// user.
#[tokio::test]
async fn json_api_ignores_client_certificate() {
    let mut secured = SecuredServer::new().await;
    let (name, password) = (String::from("user"), String::from("secret"));
    let user = AuthUserAddRequest { name, password, ..Default::default() };
    secured.root.user_add(user).await.unwrap();
    let list = "/v3/cluster/member/list";
    let rejected = post(&secured.server, list, "", "{}").await;
    assert!(rejected.starts_with("HTTP/1.1 400") && rejected.contains(NO_USER), "{rejected}");
    let login = r#"{"name":"user","password":"secret"}"#;
    let response = post(&secured.server, "/v3/auth/authenticate", "", login).await;
    let (_, token) = response.split_once(r#""token":""#).expect("a token is given");
    let header = format!("authorization: {}\r\n", token.trim_end_matches(r#""}"#));
    let listed = post(&secured.server, list, &header, "{}").await;
    assert!(listed.starts_with("HTTP/1.1 200"), "{listed}");
}

/// The admin API on etcd's port exposes all data.
#[tokio::test]
async fn admin_api_requires_root() {
    let server = EtcdTestServer::new().await;
    let admin_api = |_| async { http::Response::new(Full::from("everything")) };
    let front = server.new_front(|store| store).await.with_admin_api(admin_api);
    let open = send(dial(&front, None), "/v1/snapshot", "", "").await;
    assert!(open.ends_with("everything"), "{open}");

    let mut secured = SecuredServer::from_server(server).await;
    secured.add_role("a", Type::Readwrite, "a", "b").await;
    secured.add_user("user", "a").await;
    // `AuthStatus` waits until this front's cache has the newest state.
    let root = GrpcTestConnection::with_certificate(&front, "root").await;
    AuthClient::with_origin(root, origin()).auth_status(AuthStatusRequest {}).await.unwrap();
    for (name, expected) in [(None, "401"), (Some("user"), "403"), (Some("root"), "200")] {
        let response = send(dial(&front, name), "/v1/snapshot", "", "").await;
        assert!(response.starts_with(&format!("HTTP/1.1 {expected}")), "{name:?}: {response}");
        assert_eq!(response.contains("everything"), name == Some("root"), "{response}");
    }
}

/// Sends a request over a connection with root's certificate.
async fn post(server: &EtcdTestServer, path: &str, header: &str, body: &str) -> String {
    send(server.dial_as("root"), path, header, body).await
}

async fn send(mut io: DuplexStream, path: &str, header: &str, body: &str) -> String {
    let length = body.len();
    let head = format!("POST {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n{header}");
    let request = format!("{head}content-length: {length}\r\n\r\n{body}");
    io.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    io.read_to_string(&mut response).await.unwrap();
    response
}
