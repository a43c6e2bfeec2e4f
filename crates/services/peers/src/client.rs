//! Sends HTTP requests to other nodes over mutual TLS.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::{BoxFuture, join_all};
use http::header::{CONTENT_TYPE, HOST};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use hyper::body::{Bytes, Incoming};
use parking_lot::Mutex;
use rustls::ClientConfig;
use serde::de::DeserializeOwned;
use synod_crypto::NodePurpose;
use synod_http_client::{ClientBody, HttpConnection, connect_tls, read_body};
use synod_nodes::{NodeDirectory, NodeRecord};
use synod_task::{TaskKind, Tasks};
use tokio::time::timeout;

use crate::NodeIdentity;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout of a whole [`Peers::call`].
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Shorter than the time after which a node closes an idle connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
const KEEPALIVE_IDLE: Duration = Duration::from_secs(5);
const RESPONSE_BYTES_MAX: usize = 64 << 20;
const CONNECTION_TASK: TaskKind = TaskKind::transient("peer-connection");

#[derive(Clone, Debug, thiserror::Error)]
pub enum PeerError {
    /// The node may have processed the request.
    #[error("node {node} did not respond: {reason}")]
    MaybeSent { node: String, reason: String },
    #[error("the cluster has no server")]
    NoServer,
    #[error("node {node} is unreachable: {reason}")]
    NotSent { node: String, reason: String },
    #[error("node {node} returned {status}: {detail}")]
    Status { node: String, status: StatusCode, detail: String },
}

/// The responses of several nodes, by name.
#[derive(Debug)]
pub struct FanOut<T> {
    pub responses: BTreeMap<String, T>,
    pub failures: BTreeMap<String, PeerError>,
}

/// This node's view of its cluster. Clones share their connections.
#[derive(Clone)]
pub struct Peers(Arc<PeersState>);

struct PeersState {
    data_dir: PathBuf,
    identity: NodeIdentity,
    directory: NodeDirectory,
    tls: Arc<ClientConfig>,
    /// Connections by node id, with the time of their last response head.
    pool: Mutex<BTreeMap<String, Vec<(HttpConnection, Instant)>>>,
    /// The index of the server that responded last.
    preferred_server: AtomicUsize,
    tasks: Tasks,
}

impl Peers {
    pub fn new(
        data_dir: &Path,
        identity: NodeIdentity,
        directory: NodeDirectory,
        tasks: Tasks,
    ) -> Result<Self, synod_crypto::Error> {
        let tls = identity.credentials.node_client_config()?;
        let (pool, preferred_server) = Default::default();
        let data_dir = data_dir.to_owned();
        let state =
            PeersState { data_dir, identity, directory, tls, pool, preferred_server, tasks };
        Ok(Self(Arc::new(state)))
    }

    /// Returns the data directory that holds this node's identity.
    #[must_use]
    pub fn data_dir(&self) -> &Path {
        &self.0.data_dir
    }

    #[must_use]
    pub fn identity(&self) -> &NodeIdentity {
        &self.0.identity
    }

    /// Returns this node's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.0.identity.settings.name
    }

    #[must_use]
    pub fn directory(&self) -> &NodeDirectory {
        &self.0.directory
    }

    /// Opens a connection that is not pooled.
    pub fn connect<'a>(
        &'a self,
        node: &'a NodeRecord,
    ) -> BoxFuture<'a, Result<HttpConnection, PeerError>> {
        Box::pin(async move {
            let purpose = if node.is_server() { NodePurpose::Server } else { NodePurpose::Worker };
            let open = async {
                let socket = synod_dial::connect(&node.address.api()).await?;
                socket.set_nodelay(true)?;
                synod_sys::socket::keep_alive(&socket, KEEPALIVE_IDLE)?;
                let tls_name = purpose.tls_name(&node.id);
                let stream = connect_tls(socket, &tls_name, Arc::clone(&self.0.tls)).await?;
                let opened = HttpConnection::open(stream, &self.0.tasks, CONNECTION_TASK).await;
                opened.map_err(std::io::Error::other)
            };
            let opened =
                timeout(CONNECT_TIMEOUT, open).await.unwrap_or_else(|late| Err(late.into()));
            opened.map_err(|error| PeerError::NotSent {
                node: node.name.clone(),
                reason: format!("{}: {error}", node.address.api()),
            })
        })
    }

    /// Sends `request`, whose URI is a path, and returns the response head with any status. Only
    /// connecting has a timeout.
    pub fn send<'a>(
        &'a self,
        node: &'a NodeRecord,
        mut request: Request<ClientBody>,
    ) -> BoxFuture<'a, Result<Response<Incoming>, PeerError>> {
        Box::pin(async move {
            let mut connection = match self.idle_connection(node) {
                Some(connection) => connection,
                None => self.connect(node).await?,
            };
            request.headers_mut().insert(HOST, HeaderValue::from_static("localhost"));
            let response = connection.send(request).await;
            let response = response.map_err(|error| no_response(node, &error))?;
            let mut pool = self.0.pool.lock();
            pool.entry(node.id.clone()).or_default().push((connection, Instant::now()));
            Ok(response)
        })
    }

    fn idle_connection(&self, node: &NodeRecord) -> Option<HttpConnection> {
        let mut pool = self.0.pool.lock();
        let connections = pool.get_mut(&node.id)?;
        connections.retain(|(_, used)| used.elapsed() < IDLE_TIMEOUT);
        let index = connections.iter().rposition(|(connection, _)| connection.is_ready())?;
        Some(connections.remove(index).0)
    }

    /// Sends a JSON body, which may be empty, and returns the body of a successful response.
    pub fn call<'a>(
        &'a self,
        node: &'a NodeRecord,
        method: Method,
        path: &'a str,
        body: Bytes,
    ) -> BoxFuture<'a, Result<Bytes, PeerError>> {
        let call = async move {
            let request = Request::builder().method(method).uri(path);
            let request = request.header(CONTENT_TYPE, "application/json");
            let request = request.body(ClientBody::Full(body)).map_err(|error| {
                PeerError::NotSent { node: node.name.clone(), reason: error.to_string() }
            })?;
            let response = Self::check_status(node, self.send(node, request).await?).await?;
            let body = read_body(response.into_body(), RESPONSE_BYTES_MAX).await;
            body.map_err(|error| no_response(node, &error))
        };
        Box::pin(async move {
            timeout(CALL_TIMEOUT, call).await.map_err(|_| no_response(node, &"timed out"))?
        })
    }

    /// Turns an error response into [`PeerError::Status`].
    pub async fn check_status(
        node: &NodeRecord,
        response: Response<Incoming>,
    ) -> Result<Response<Incoming>, PeerError> {
        let status = response.status();
        if status.as_u16() < 400 {
            return Ok(response);
        }
        let body = read_body(response.into_body(), 64 << 10).await.unwrap_or_default();
        let problem: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
        let detail = problem["detail"].as_str().map(str::to_owned);
        let detail = detail.unwrap_or_else(|| String::from_utf8_lossy(&body).into_owned());
        Err(PeerError::Status { node: node.name.clone(), status, detail })
    }

    /// Calls the servers in turn until one responds with a status below 500. The request must be
    /// idempotent.
    pub fn call_server<'a>(
        &'a self,
        method: Method,
        path: &'a str,
        body: Bytes,
    ) -> BoxFuture<'a, Result<Bytes, PeerError>> {
        Box::pin(async move {
            let servers = self.0.directory.servers();
            let first = self.0.preferred_server.load(Ordering::Relaxed);
            let mut result = Err(PeerError::NoServer);
            for index in (first..first + servers.len()).map(|index| index % servers.len()) {
                result = self.call(&servers[index], method.clone(), path, body.clone()).await;
                match &result {
                    Ok(_) => {}
                    Err(PeerError::Status { status, .. }) if status.is_client_error() => {}
                    Err(_) => continue,
                }
                self.0.preferred_server.store(index, Ordering::Relaxed);
                break;
            }
            result
        })
    }

    /// Gets the JSON at `path` from all `nodes` concurrently.
    pub async fn fan_out<T: DeserializeOwned>(
        &self,
        nodes: &[NodeRecord],
        path: &str,
    ) -> FanOut<T> {
        let calls = nodes.iter().map(|node| self.call(node, Method::GET, path, Bytes::new()));
        let bodies = join_all(calls).await;
        let mut all = FanOut { responses: BTreeMap::new(), failures: BTreeMap::new() };
        for (node, body) in nodes.iter().zip(bodies) {
            let decode = |body: Bytes| {
                serde_json::from_slice(&body).map_err(|error| no_response(node, &error))
            };
            match body.and_then(decode) {
                Ok(value) => drop(all.responses.insert(node.name.clone(), value)),
                Err(error) => drop(all.failures.insert(node.name.clone(), error)),
            }
        }
        all
    }
}

fn no_response(node: &NodeRecord, reason: &dyn std::fmt::Display) -> PeerError {
    PeerError::MaybeSent { node: node.name.clone(), reason: reason.to_string() }
}
