//! Accepts connections, identifies nodes by their certificates, and selects the protocol.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use synod_controller::{VersionedRecord, list};
use synod_crypto::NodePurpose;
use synod_native::NativeFront;
use synod_nodes::{NodeRecord, NodeSnapshot};
use synod_peers::Peers;
use synod_remote::wire::PREFACE;
use synod_rest::{Problem, ProblemKind, with_defaults};
use synod_serve::{
    ConnectionIo, ConnectionLimit, ConnectionMetrics, Front, FrontConnection, FrontListener,
    FrontServer, HttpOptions, HttpService, HttpStream, ListenerTls, serve_http,
};
use synod_store::{BoxFuture, KeyRange, SYNOD};
use synod_task::Tasks;
use tokio::io::AsyncBufReadExt;
use tokio::time::timeout;

use crate::gate::{ClientNode, NODE_REMOVED, RequestGate};
use crate::revocable::RevocableStream;
use crate::store::WorkerStore;
use crate::tokens::TokenStore;
use crate::{ServerDeps, access_routes, values};

/// Each forwarded long poll of an app takes one connection.
const CONNECTIONS_MAX: usize = 32_768;
/// The time that a client may take to send a request's head, including idle time.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);
/// The wait for the record of a node that has just joined.
const DIRECTORY_TIMEOUT: Duration = Duration::from_secs(2);

pub struct NodeFrontOptions {
    pub peers: Peers,
    /// All routes that the port serves. The front checks the caller's right to each.
    pub routes: Router,
    /// `None` on a worker.
    pub server: Option<ServerDeps>,
}

/// Binds the node's API port, and serves it until `tasks` is cancelled.
pub async fn serve(
    options: NodeFrontOptions,
    metrics: &ConnectionMetrics,
    tasks: &Tasks,
) -> io::Result<()> {
    let NodeFrontOptions { peers, mut routes, server } = options;
    let identity = peers.identity();
    let tls = ListenerTls::new(identity.credentials.listener_config().map_err(io::Error::other)?);
    let address = SocketAddr::new(identity.settings.listen, identity.settings.address.api_port);
    let listener = FrontListener::tcp(address).await.map_err(io::Error::other)?.with_tls(tls);
    let tokens = server.as_ref().map(|server| TokenStore::new(server.store.clone()));
    if let (Some(server), Some(tokens)) = (&server, &tokens) {
        tokens.prepare().await.map_err(io::Error::other)?;
        routes = routes
            .merge(values::routes(server.clone()))
            .merge(access_routes::login_route(server.cluster.clone(), peers.clone()));
    }
    let routes = HttpService::from_router(with_defaults(routes).with_state(()));
    let front = NodeFront { peers, routes, server, tokens, tasks: tasks.clone() };
    let limit = ConnectionLimit::new(CONNECTIONS_MAX);
    FrontServer::new("node", [listener], &limit, front).start(metrics, tasks);
    Ok(())
}

#[derive(Clone)]
struct NodeFront {
    peers: Peers,
    routes: HttpService,
    server: Option<ServerDeps>,
    tokens: Option<TokenStore>,
    tasks: Tasks,
}

impl Front for NodeFront {
    fn serve(&self, connection: FrontConnection) -> BoxFuture<'static, ()> {
        Box::pin(self.clone().serve_client(connection))
    }
}

impl NodeFront {
    async fn serve_client(self, mut connection: FrontConnection) {
        let opening = async {
            let ConnectionIo::Tls(stream) = &mut connection.io else { return None };
            let is_native = *stream.fill_buf().await.ok()?.first()? == PREFACE[0];
            Some((is_native, self.identify(connection.common_name.as_deref()).await))
        };
        let opened = tokio::select! {
            opened = timeout(HEAD_TIMEOUT, opening) => opened,
            () = self.tasks.cancelled() => return,
        };
        match opened {
            Ok(Some((true, node))) => self.serve_store(connection, node).await,
            Ok(Some((false, node))) => self.serve_routes(connection, node).await,
            Ok(None) | Err(_) => {}
        }
    }

    async fn identify(&self, common_name: Option<&str>) -> ClientNode {
        let Some(common_name) = common_name else { return Ok(None) };
        let refused =
            || Problem::new(ProblemKind::Forbidden, "this is not the certificate of a daemon");
        let (is_server, id) = match NodePurpose::parse(common_name) {
            Some((NodePurpose::Server, id)) => (true, id),
            Some((NodePurpose::Worker, id)) => (false, id),
            Some((NodePurpose::Tunnel, _)) | None => return Err(refused()),
        };
        let node = match self.peers.directory().by_id(id) {
            Some(node) => node,
            None => self.wait_for_record(id).await?,
        };
        if node.is_server() == is_server { Ok(Some(node)) } else { Err(refused()) }
    }

    /// Tells a node that has just joined from one that was removed.
    async fn wait_for_record(&self, id: &str) -> Result<NodeRecord, Problem> {
        if let Some(server) = &self.server {
            let all = list(&*server.store, SYNOD, &[KeyRange::prefix(NodeRecord::PREFIX)]).await?;
            let mut records = all.kvs.iter().map(|kv| NodeRecord::from_key_value(kv));
            if records.all(|record| record.is_ok_and(|(_, node)| node.id != id)) {
                return Err(Problem::new(ProblemKind::Forbidden, NODE_REMOVED));
            }
        }
        let mut snapshots = self.peers.directory().subscribe();
        let _ = timeout(DIRECTORY_TIMEOUT, snapshots.wait_for(|nodes| has_id(nodes, id))).await;
        self.peers.directory().by_id(id).ok_or_else(|| {
            let detail = format!("node {} has no record of the caller", self.peers.name());
            Problem::new(ProblemKind::Busy, detail)
        })
    }

    /// Completes when `node` is removed.
    fn removal(&self, node: &NodeRecord) -> BoxFuture<'static, ()> {
        let (mut snapshots, id) = (self.peers.directory().subscribe(), node.id.clone());
        Box::pin(async move {
            if snapshots.wait_for(|nodes| !has_id(nodes, &id)).await.is_err() {
                // The daemon is stopping, and lets open requests finish.
                std::future::pending::<()>().await;
            }
        })
    }

    async fn serve_store(&self, connection: FrontConnection, node: ClientNode) {
        let reason = match (&self.server, node) {
            (Some(server), Ok(Some(node))) => {
                let removal = self.removal(&node);
                let store = Arc::new(WorkerStore::new(server.clone(), &node, self.tasks.clone()));
                match NativeFront::new(store.clone(), store, &self.tasks).await {
                    Ok(front) => tokio::select! {
                        biased;
                        () = removal => {}
                        () = front.serve(connection) => {}
                    },
                    Err(error) => tracing::debug!(%error, node.name, "cannot serve the store"),
                }
                return;
            }
            (None, _) => "only servers serve the store".to_owned(),
            (_, Ok(None)) => "the store requires a node's certificate".to_owned(),
            (_, Err(problem)) if problem.kind == ProblemKind::Forbidden => problem.detail,
            // The failure is temporary, so the node tries another server.
            (_, Err(_)) => return,
        };
        NativeFront::refuse(connection, reason).await;
    }

    async fn serve_routes(&self, connection: FrontConnection, node: ClientNode) {
        let (directory, tokens) = (self.peers.directory().clone(), self.tokens.clone());
        let gate = Arc::new(RequestGate::new(node.clone(), directory, tokens, self.routes.clone()));
        let revocation = match &node {
            Ok(Some(node)) => self.removal(node),
            _ => Box::pin(gate.clone().token_revocation()),
        };
        let stream = HttpStream::new(RevocableStream::new(connection.io, revocation));
        let service = HttpService::new(move |request| Box::pin(gate.clone().handle(request)));
        let options = HttpOptions { head_timeout: Some(HEAD_TIMEOUT), http2: None };
        serve_http(stream, service, options, Box::pin(self.tasks.cancelled())).await;
    }
}

fn has_id(nodes: &NodeSnapshot, id: &str) -> bool {
    nodes.values().any(|node| node.id == id)
}
