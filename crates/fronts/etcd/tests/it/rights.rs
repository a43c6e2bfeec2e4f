//! Checks the authorization of every method, for each resource and caller, over gRPC and JSON.
//!
//! The cases are in the `table` module. The `coverage` test fails if a method has no case, or if no
//! cases show that a field that names a resource is authorized.

mod coverage;
mod table;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use prost_reflect::prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, MethodDescriptor};
use synod_etcd_proto::DESCRIPTORS;
use synod_etcd_proto::authpb::permission::Type;
use synod_etcd_proto::etcdserverpb::lease_client::LeaseClient;
use synod_etcd_proto::etcdserverpb::request_op::Request as Op;
use synod_etcd_proto::etcdserverpb::{
    AuthUserChangePasswordRequest, AuthenticateRequest, DeleteRangeRequest, LeaseGrantRequest,
    PutRequest, RequestOp, TxnRequest,
};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Service;

use crate::secured::SecuredServer;
use crate::test_server::{GrpcTestConnection, TIMEOUT, bytes, origin};
use table::{PermissionCase, RequiredPermission, cases};

/// An anonymous client, and users that each have the role of the same name.
const CALLERS: [Option<&str>; 6] =
    [None, Some("nothing"), Some("reads"), Some("writes"), Some("both"), Some("root")];

/// The error texts for unauthorized and for anonymous callers.
const AUTH_ERRORS: [&str; 2] = ["permission denied", "user name is empty"];

impl RequiredPermission {
    fn allows(self, caller: Option<&str>) -> bool {
        match self {
            Self::Public => true,
            Self::AnyUser => caller.is_some(),
            Self::OnlyUser(name) => [Some(name), Some("root")].contains(&caller),
            Self::Read => matches!(caller, Some("reads" | "both" | "root")),
            Self::Write => matches!(caller, Some("writes" | "both" | "root")),
            Self::ReadWrite => matches!(caller, Some("both" | "root")),
            Self::Root => caller == Some("root"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn grpc_enforces_permissions() {
    check_table(false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn json_enforces_permissions() {
    check_table(true).await;
}

async fn check_table(is_json: bool) {
    let mut secured = SecuredServer::new().await;
    secured.add_role("nothing", Type::Readwrite, "n", "").await;
    secured.add_role("reads", Type::Read, "a", "b").await;
    secured.add_role("writes", Type::Write, "a", "b").await;
    secured.add_role("both", Type::Readwrite, "a", "b").await;
    let mut callers = Vec::new();
    for name in CALLERS {
        if let Some(name) = name.filter(|name| *name != "root") {
            secured.add_user(name, name).await;
        }
        callers.push(TestCaller::new(&mut secured, name, is_json).await);
    }
    reset(&secured).await;
    let all_cases: Vec<_> =
        cases().into_iter().filter(|case| !is_json || case.json_path.is_some()).collect();
    for case in &all_cases {
        for caller in &mut callers {
            let response = caller.send(case).await;
            let is_denied = AUTH_ERRORS.iter().any(|error| response.contains(error));
            let name = caller.name;
            assert_eq!(!is_denied, case.required.allows(name), "{name:?}, {case:?}: {response:?}");
            if !is_denied
                && !matches!(case.required, RequiredPermission::Read | RequiredPermission::Public)
            {
                reset(&secured).await;
            }
        }
    }
    // The last case disabled authentication, so anonymous calls are now allowed.
    let [anonymous, ..] = &mut callers[..] else { unreachable!("there are six callers") };
    for case in all_cases.iter().filter(|case| !case.method.ends_with("AuthEnable")) {
        let response = anonymous.send(case).await;
        assert!(
            !AUTH_ERRORS.iter().any(|error| response.contains(error)),
            "{case:?}: {response:?}"
        );
        reset(&secured).await;
    }
}

/// Restores the keys and leases that a case may have changed.
async fn reset(secured: &SecuredServer) {
    let mut leases = LeaseClient::with_origin(secured.server.connect_as("root").await, origin());
    for id in 1..=3 {
        // The lease usually still exists.
        let _ = leases.lease_grant(LeaseGrantRequest { id, ttl: 60 }).await;
    }
    let puts = [("a/1", 0), ("a/leased", 1), ("a/e/1", 0), ("z", 2), ("z/e/1", 0)];
    let puts = puts.map(|(key, lease)| {
        Op::RequestPut(PutRequest { key: bytes(key), lease, ..Default::default() })
    });
    let queues = ["a/q", "z/q"].map(|queue| {
        let (key, range_end) = (bytes(queue), bytes(&queue.replace('q', "r")));
        Op::RequestDeleteRange(DeleteRangeRequest { key, range_end, prev_kv: false })
    });
    let ops = puts.into_iter().chain(queues).map(|op| RequestOp { request: Some(op) });
    let txn = TxnRequest { success: ops.collect(), ..Default::default() };
    secured.kv("root").await.txn(txn).await.unwrap();
}

struct TestCaller {
    name: Option<&'static str>,
    connection: GrpcTestConnection,
    /// Used for the JSON API, which ignores certificates.
    token: Option<String>,
    is_json: bool,
    pool: DescriptorPool,
}

impl TestCaller {
    async fn new(secured: &mut SecuredServer, name: Option<&'static str>, is_json: bool) -> Self {
        let connection = match name {
            Some(name) => secured.server.connect_as(name).await,
            None => secured.server.connect().await,
        };
        let mut token = None;
        if let Some(name) = name.filter(|_| is_json) {
            let (name, password) = (String::from(name), String::from("secret"));
            let change = AuthUserChangePasswordRequest {
                name: name.clone(),
                password: password.clone(),
                ..Default::default()
            };
            secured.root.user_change_password(change).await.unwrap();
            let login = AuthenticateRequest { name, password };
            let response = secured.server.auth().authenticate(login).await.unwrap();
            token = Some(response.into_inner().token);
        }
        let pool = DescriptorPool::decode(DESCRIPTORS).unwrap();
        Self { name, connection, token, is_json, pool }
    }

    /// Sends a case's request, and returns the error text or the first response frame.
    async fn send(&mut self, case: &PermissionCase) -> String {
        let request = match (self.is_json, case.json_path) {
            (true, Some(path)) => {
                let request = http::Request::post(format!("http://etcd.test/v3/{path}"));
                let request = request.header("content-type", "application/json");
                let request = match &self.token {
                    Some(token) => request.header("authorization", token),
                    None => request,
                };
                request.body(Body::new(Full::from(case.request.to_string())))
            }
            _ => {
                let request = http::Request::post(format!("http://etcd.test/{}", case.method));
                let body = encode_grpc_frame(&self.method(case.method), &case.request);
                let request = request.header("content-type", "application/grpc");
                request.body(Body::new(Full::new(body)))
            }
        };
        let exchange = async {
            let response = self.connection.call(request.unwrap()).await.unwrap();
            if let Some(status) = Status::from_header_map(response.headers()) {
                return status.message().to_owned();
            }
            match response.into_body().frame().await {
                Some(frame) => match frame.unwrap().into_data() {
                    Ok(data) => String::from_utf8_lossy(&data).into_owned(),
                    Err(frame) => {
                        let trailers = frame.into_trailers().unwrap();
                        Status::from_header_map(&trailers).unwrap().message().to_owned()
                    }
                },
                None => String::new(),
            }
        };
        tokio::time::timeout(TIMEOUT, exchange)
            .await
            .unwrap_or_else(|_| panic!("{case:?} timed out"))
    }

    fn method(&self, call: &str) -> MethodDescriptor {
        let (service, method) = call.split_once('/').unwrap();
        let service = self.pool.get_service_by_name(service).unwrap();
        service.methods().find(|each| each.name() == method).unwrap()
    }
}

/// Encodes a request as a gRPC frame.
fn encode_grpc_frame(method: &MethodDescriptor, request: &serde_json::Value) -> Bytes {
    let message = DynamicMessage::deserialize(method.input(), request).unwrap().encode_to_vec();
    let len = u32::try_from(message.len()).unwrap().to_be_bytes();
    [&[0], &len[..], &message].concat().into()
}
