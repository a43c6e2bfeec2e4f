//! Sends a server's requests to all nodes.

pub(crate) mod counters;
pub(crate) mod mesh;
pub(crate) mod rollouts;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes, to_bytes};
use futures_util::future::{BoxFuture, join_all};
use http::header::CONTENT_TYPE;
use http::{Method, Request, Response};
use parking_lot::Mutex;
use serde::de::{DeserializeOwned, IgnoredAny};
use synod_agent::InstanceUsage;
use synod_api::{MissingNodes, ProblemDocument};
use synod_http_client::ClientBody;
use synod_logs::{ClusterLogs, LogReader};
use synod_nodes::NodeRecord;
use synod_peers::PeerError;
use synod_task::TaskKind;
use tokio::time::{Instant, sleep, timeout};
use tower_service::Service;

use self::counters::CounterLedger;
use self::mesh::EdgeLedger;
use self::rollouts::SampleLedger;
use crate::LocalNode;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// A node whose request takes this long to fail is skipped until it responds again.
const SLOW_FAILURE: Duration = Duration::from_secs(1);
pub(crate) const RETRY_INTERVAL: Duration = Duration::from_secs(1);
pub(crate) const RESPONSE_BYTES_MAX: usize = 64 << 20;
pub(crate) const FACTS_PATH: &str = "/v1/local/facts";

/// Supplies the logs, commands and usage of instances that run on none of Synod's nodes.
pub trait PodSource: ClusterLogs {
    fn routes(&self) -> Router;

    fn instance_usage(&self) -> BoxFuture<'_, Vec<InstanceUsage>>;
}

/// A server's access to the state that nodes keep locally. Clones share their state.
#[derive(Clone)]
pub struct ClusterView {
    pub(crate) local: LocalNode,
    pub(crate) ledger: Arc<tokio::sync::Mutex<CounterLedger>>,
    edge_ledger: Arc<tokio::sync::Mutex<EdgeLedger>>,
    sample_ledger: Arc<tokio::sync::Mutex<SampleLedger>>,
    pub(crate) pods: Option<Arc<dyn PodSource>>,
    local_routes: Router,
    /// The ids of the nodes that are skipped, so that they do not delay every request.
    silent: Arc<Mutex<BTreeSet<String>>>,
}

pub struct NodeResponses<T> {
    pub by_node: BTreeMap<String, T>,
    pub missing: MissingNodes,
}

impl ClusterView {
    #[must_use]
    pub fn new(local: LocalNode, pods: Option<Arc<dyn PodSource>>) -> Self {
        Self {
            local_routes: local.routes(),
            local,
            pods,
            ledger: Arc::default(),
            edge_ledger: Arc::default(),
            sample_ledger: Arc::default(),
            silent: Arc::default(),
        }
    }

    #[must_use]
    pub fn log_reader(&self) -> LogReader {
        LogReader::new(self.local.data_dir()).with_cluster(match &self.pods {
            Some(pods) => pods.clone(),
            None => Arc::new(self.clone()),
        })
    }

    #[must_use]
    pub fn is_kubernetes(&self) -> bool {
        self.pods.is_some()
    }

    pub async fn missing_nodes(&self) -> MissingNodes {
        self.get_all::<IgnoredAny>(FACTS_PATH).await.missing
    }

    pub(crate) async fn get_all<T: DeserializeOwned>(&self, path: &str) -> NodeResponses<T> {
        let nodes = self.local.peers.directory().snapshot();
        let results = join_all(nodes.values().map(|node| self.get(node, path))).await;
        NodeResponses::collect(nodes.keys().cloned().zip(results))
    }

    pub(crate) async fn get<T: DeserializeOwned>(
        &self,
        node: &NodeRecord,
        path: &str,
    ) -> Result<T, String> {
        let body = self.open(node, Method::GET, path, Bytes::new()).await?;
        serde_json::from_slice(&read_body(node, body).await?)
            .map_err(|error| format!("node {} sent an unreadable response: {error}", node.name))
    }

    /// Returns the body of a successful response, or a message that names the node.
    pub(crate) fn open<'a>(
        &'a self,
        node: &'a NodeRecord,
        method: Method,
        path: &'a str,
        body: Bytes,
    ) -> BoxFuture<'a, Result<Body, String>> {
        Box::pin(async move {
            if self.silent.lock().contains(&node.id) {
                return Err(no_response(node, "timed out"));
            }
            let started = Instant::now();
            let result = self.send(node, method, path, body).await;
            if result.is_err() && started.elapsed() >= SLOW_FAILURE {
                self.skip_while_silent(node.id.clone());
            }
            let (head, body) = result?.into_parts();
            if head.status.is_success() {
                return Ok(body);
            }
            let problem = serde_json::from_slice::<ProblemDocument>(&read_body(node, body).await?);
            let detail = problem.ok().and_then(|problem| problem.detail).unwrap_or_default();
            Err(format!("node {} returned {}: {detail}", node.name, head.status))
        })
    }

    /// Returns a response with any status.
    pub(crate) async fn send(
        &self,
        node: &NodeRecord,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<Response<Body>, String> {
        let request = Request::builder().method(method).uri(path);
        let request = request.header(CONTENT_TYPE, "application/json").body(body);
        let request = request.map_err(|error| no_response(node, error))?;
        // Behind NAT, a server may be unable to reach its own advertised address.
        if node.name == self.local.peers.name() {
            let Ok(response) = self.local_routes.clone().call(request.map(Body::from)).await;
            return Ok(response);
        }
        let response = self.local.peers.send(node, request.map(ClientBody::Full));
        match timeout(RESPONSE_TIMEOUT, response).await {
            Ok(Ok(response)) => Ok(response.map(Body::new)),
            Ok(Err(PeerError::NotSent { reason, .. })) => Err(no_response(node, reason)),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err(no_response(node, "timed out")),
        }
    }

    fn skip_while_silent(&self, id: String) {
        if !self.silent.lock().insert(id.clone()) {
            return;
        }
        let view = self.clone();
        self.local.tasks.spawn(TaskKind::transient("silent-node"), async move {
            while let Some(node) = view.local.peers.directory().by_id(&id)
                && view.send(&node, Method::GET, FACTS_PATH, Bytes::new()).await.is_err()
            {
                // No event announces that the network works again.
                sleep(RETRY_INTERVAL).await;
            }
            view.silent.lock().remove(&id);
        });
    }
}

impl fmt::Debug for ClusterView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterView").finish_non_exhaustive()
    }
}

impl<T> NodeResponses<T> {
    pub(crate) fn collect(results: impl Iterator<Item = (String, Result<T, String>)>) -> Self {
        let mut all = Self { by_node: BTreeMap::new(), missing: MissingNodes::new() };
        for (name, result) in results {
            match result {
                Ok(value) => drop(all.by_node.insert(name, value)),
                Err(message) => drop(all.missing.insert(name, message)),
            }
        }
        all
    }
}

async fn read_body(node: &NodeRecord, body: Body) -> Result<Bytes, String> {
    let bytes = timeout(RESPONSE_TIMEOUT, to_bytes(body, RESPONSE_BYTES_MAX)).await;
    bytes.map_err(|_| no_response(node, "timed out"))?.map_err(|error| no_response(node, error))
}

pub(crate) fn no_response(node: &NodeRecord, reason: impl fmt::Display) -> String {
    format!("node {} did not respond: {reason}", node.name)
}
