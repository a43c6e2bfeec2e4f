//! A front over a new member, with in-memory connections.

use std::fmt::Debug;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use hyper::body::Incoming;
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use synod_etcd::{EtcdFront, EtcdFrontOptions};
use synod_etcd_proto::etcdserverpb::auth_client::AuthClient;
use synod_etcd_proto::etcdserverpb::cluster_client::ClusterClient;
use synod_etcd_proto::etcdserverpb::kv_client::KvClient;
use synod_etcd_proto::etcdserverpb::lease_client::LeaseClient;
use synod_etcd_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use synod_etcd_proto::etcdserverpb::watch_client::WatchClient;
use synod_etcd_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseRevokeRequest, PutRequest, RangeRequest, RangeResponse,
};
use synod_etcd_proto::v3electionpb::election_client::ElectionClient;
use synod_etcd_proto::v3lockpb::lock_client::LockClient;
use synod_member::{Member, MemberAnnouncement};
use synod_serve::{
    ConnectionIo, ConnectionLimit, ConnectionMetrics, Front as _, FrontListener, FrontServer,
};
use synod_store::{Cluster, Consistency, Store};
use synod_task::Tasks;
use tempfile::TempDir;
use tokio::io::DuplexStream;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::{Code, Status};

/// Long enough for a busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

const PIPE_CAPACITY: usize = 64 << 10;

pub(crate) struct EtcdTestServer {
    front: EtcdFront,
    tasks: Tasks,
    connection: GrpcTestConnection,
    /// Metrics of the TCP connections.
    connection_metrics: ConnectionMetrics,
    member: Mutex<Option<Member>>,
    directory: TempDir,
}

impl Drop for EtcdTestServer {
    fn drop(&mut self) {
        self.tasks.cancel();
    }
}

impl EtcdTestServer {
    pub(crate) async fn new() -> Self {
        Self::with_options(EtcdFrontOptions::default()).await
    }

    pub(crate) async fn with_options(options: EtcdFrontOptions) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let member = Member::open(synod_member::MemberOptions::new(directory.path())).unwrap();
        let tasks = Tasks::new();
        let client_urls = vec!["http://127.0.0.1:2379".into()];
        member.announce(MemberAnnouncement {
            name: "alone".into(),
            client_urls,
            ..Default::default()
        });
        let cluster = member.cluster();
        while cluster.members(Consistency::Linearizable).await.unwrap()[0].name.is_empty() {
            tokio::task::yield_now().await;
        }
        let connections = options.connections.clone();
        let front = EtcdFront::new(Arc::new(member.store()), Arc::new(cluster), options, &tasks);
        let front = front.await.unwrap();
        let connection = GrpcTestConnection::open(&front).await;
        Self {
            front,
            tasks,
            connection,
            connection_metrics: connections,
            member: Mutex::new(Some(member)),
            directory,
        }
    }

    /// Shuts down the member, and leaves the front running.
    pub(crate) async fn stop_member(&self) {
        let member = self.member.lock().unwrap().take();
        member.expect("the member is running").shutdown().await;
    }

    /// Waits until the member has enabled this release's feature level.
    pub(crate) async fn wait_for_feature_level(&self) {
        let cluster =
            self.member.lock().unwrap().as_ref().expect("the member is running").cluster();
        let reached = async {
            while cluster.status().await.unwrap().feature_level < synod_member::FEATURE_LEVEL {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(TIMEOUT, reached)
            .await
            .expect("timed out waiting for the feature level");
    }

    /// Returns whether any of the member's files contains `needle`.
    pub(crate) fn disk_contains(&self, needle: &[u8]) -> bool {
        let files = std::fs::read_dir(self.directory.path()).unwrap();
        let mut files = files.map(|file| std::fs::read(file.unwrap().path()).unwrap());
        files.any(|file| file.windows(needle.len()).any(|found| found == needle))
    }

    /// Starts the front's shutdown.
    pub(crate) fn cancel(&self) {
        self.tasks.cancel();
    }

    /// Opens a raw in-memory connection.
    pub(crate) fn dial(&self) -> DuplexStream {
        dial(&self.front, None)
    }

    /// Also serves the front on a loopback port, and returns its address.
    pub(crate) async fn listen(&self) -> SocketAddr {
        let listener = FrontListener::tcp(([127, 0, 0, 1], 0).into()).await.unwrap();
        let address = listener.address().unwrap();
        let front_server =
            FrontServer::new("etcd", [listener], &ConnectionLimit::new(64), self.front.clone());
        front_server.start(&self.connection_metrics, &self.tasks);
        address
    }

    pub(crate) async fn watcher_count(&self) -> u64 {
        let page = crate::http::fetch(self, "GET", "/metrics").await;
        let count =
            page.lines().find_map(|line| line.strip_prefix("etcd_debugging_mvcc_watcher_total "));
        count.expect("the metric is there").parse().unwrap()
    }

    /// Starts another front on the same member, with its store wrapped by `wrap`.
    pub(crate) async fn new_front(
        &self,
        wrap: impl FnOnce(Arc<dyn Store>) -> Arc<dyn Store>,
    ) -> EtcdFront {
        let (store, cluster) = {
            let member = self.member.lock().unwrap();
            let member = member.as_ref().expect("the member is running");
            (wrap(Arc::new(member.store())), Arc::new(member.cluster()))
        };
        EtcdFront::new(store, cluster, EtcdFrontOptions::default(), &self.tasks).await.unwrap()
    }

    /// Opens a raw connection with a client certificate for `name`.
    pub(crate) fn dial_as(&self, name: &str) -> DuplexStream {
        dial(&self.front, Some(name))
    }

    /// Opens an HTTP/2 connection with a client certificate for `name`.
    pub(crate) async fn connect_as(&self, name: &str) -> GrpcTestConnection {
        GrpcTestConnection::with_certificate(&self.front, name).await
    }

    pub(crate) fn auth(&self) -> AuthClient<GrpcTestConnection> {
        AuthClient::with_origin(self.connection.clone(), origin())
    }

    /// Opens a separate HTTP/2 connection.
    pub(crate) async fn connect(&self) -> GrpcTestConnection {
        GrpcTestConnection::open(&self.front).await
    }

    pub(crate) fn kv(&self) -> KvClient<GrpcTestConnection> {
        KvClient::with_origin(self.connection.clone(), origin())
    }

    pub(crate) fn lease(&self) -> LeaseClient<GrpcTestConnection> {
        LeaseClient::with_origin(self.connection.clone(), origin())
    }

    pub(crate) fn watch(&self) -> WatchClient<GrpcTestConnection> {
        WatchClient::with_origin(self.connection.clone(), origin())
    }

    pub(crate) fn cluster(&self) -> ClusterClient<GrpcTestConnection> {
        ClusterClient::with_origin(self.connection.clone(), origin())
    }

    pub(crate) fn maintenance(&self) -> MaintenanceClient<GrpcTestConnection> {
        MaintenanceClient::with_origin(self.connection.clone(), origin())
    }

    pub(crate) fn lock(&self) -> LockClient<GrpcTestConnection> {
        LockClient::with_origin(self.connection.clone(), origin())
    }

    pub(crate) fn election(&self) -> ElectionClient<GrpcTestConnection> {
        ElectionClient::with_origin(self.connection.clone(), origin())
    }

    pub(crate) async fn grant(&self, id: i64) -> i64 {
        let grant = LeaseGrantRequest { id, ttl: 60 };
        self.lease().lease_grant(grant).await.unwrap().into_inner().id
    }

    pub(crate) async fn revoke(&self, id: i64) {
        self.lease().lease_revoke(LeaseRevokeRequest { id }).await.unwrap();
    }

    /// Waits until the front has exactly `count` watchers, which shows that lock waiters are
    /// blocked.
    pub(crate) async fn wait_for_watchers(&self, count: u64) {
        let counted = async { while self.watcher_count().await != count {} };
        tokio::time::timeout(TIMEOUT, counted)
            .await
            .expect("timed out waiting for the watcher count");
    }

    /// Writes a key and returns the revision.
    pub(crate) async fn put(&self, key: &str, value: &str) -> i64 {
        let put = PutRequest { key: bytes(key), value: bytes(value), ..PutRequest::default() };
        let response = self.kv().put(put).await.unwrap().into_inner();
        response.header.unwrap().revision
    }

    pub(crate) async fn range(&self, range: RangeRequest) -> RangeResponse {
        self.kv().range(range).await.unwrap().into_inner()
    }

    pub(crate) async fn get(&self, key: &str) -> Option<String> {
        let range = RangeRequest { key: bytes(key), ..RangeRequest::default() };
        self.range(range).await.kvs.pop().map(|kv| text(&kv.value))
    }
}

/// Opens a raw connection to `front`, optionally with the name of a client certificate.
pub(crate) fn dial(front: &EtcdFront, common_name: Option<&str>) -> DuplexStream {
    let (client, server) = tokio::io::duplex(PIPE_CAPACITY);
    let anonymous = synod_serve::FrontConnection::new(ConnectionIo::Pipe(server));
    let common_name = common_name.map(Into::into);
    tokio::spawn(front.clone().serve(synod_serve::FrontConnection { common_name, ..anonymous }));
    client
}

pub(crate) fn origin() -> ::http::Uri {
    ::http::Uri::from_static("http://etcd.test")
}

/// An HTTP/2 transport for the generated gRPC clients.
#[derive(Clone)]
pub(crate) struct GrpcTestConnection(SendRequest<Body>);

impl GrpcTestConnection {
    pub(crate) async fn open(front: &EtcdFront) -> Self {
        Self::handshake(dial(front, None)).await
    }

    pub(crate) async fn with_certificate(front: &EtcdFront, name: &str) -> Self {
        Self::handshake(dial(front, Some(name))).await
    }

    async fn handshake(io: DuplexStream) -> Self {
        let io = TokioIo::new(io);
        let (sender, connection) = http2::handshake(TokioExecutor::new(), io).await.unwrap();
        tokio::spawn(connection);
        Self(sender)
    }
}

impl Service<::http::Request<Body>> for GrpcTestConnection {
    type Response = ::http::Response<Incoming>;
    type Error = hyper::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, hyper::Error>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), hyper::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: ::http::Request<Body>) -> Self::Future {
        Box::pin(self.0.send_request(request))
    }
}

pub(crate) fn bytes(text: &str) -> bytes::Bytes {
    bytes::Bytes::copy_from_slice(text.as_bytes())
}

pub(crate) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Asserts that a call failed with this code and text.
#[track_caller]
pub(crate) fn assert_rejected<T: Debug>(result: Result<T, Status>, code: Code, text: &str) {
    let status = result.expect_err(text);
    assert_eq!((status.code(), status.message()), (code, text));
}
