//! Sends a worker's Consul requests to a server.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::header::{CONNECTION, EXPECT, TRANSFER_ENCODING};
use axum::http::{HeaderValue, Method, Request, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use synod_catalog::{Caller, CallerLocation};
use synod_checks::AgentInfo;
use synod_consul::ConsulBackend;
use synod_consul_policy::Authorizer;
use synod_http_client::ClientBody;
use synod_nodes::NodeRecord;
use synod_peers::{PeerError, Peers};
use synod_store::KeyspaceId;
use synod_task::{BoxFuture, TaskKind, Tasks};
use tokio::sync::watch;
use tokio::time::sleep;

use super::relay_routes::{RELAY_HEADER, RELAY_PATH, RelayedCall, STATUS_PATH, ServerStatus};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The least time that any server has to respond.
const RESPONSE_GRACE: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub(super) struct ConsulRelay {
    peers: Peers,
    /// This worker's ACL setting. `None` accepts that of the servers.
    default_allow: Option<bool>,
    /// The id of the server to try first. `None` if no server responds.
    preferred: watch::Sender<Option<String>>,
    /// The last status that any server has sent.
    status: watch::Sender<Option<ServerStatus>>,
    tasks: Tasks,
}

impl ConsulRelay {
    pub(super) fn start(peers: Peers, default_allow: Option<bool>, tasks: &Tasks) -> Self {
        let (preferred, status) = Default::default();
        let relay = Self { peers, default_allow, preferred, status, tasks: tasks.clone() };
        tasks.spawn(TaskKind::long_running("consul-relay"), relay.clone().poll_servers());
        relay
    }

    /// Waits for a server, and returns its keyspace and datacenter.
    pub(super) async fn connected(&self) -> (KeyspaceId, String) {
        let mut updates = self.status.subscribe();
        loop {
            if let Some(status) = &*updates.borrow_and_update() {
                return (KeyspaceId::new(status.keyspace), status.datacenter.clone());
            }
            // `self` keeps the channel open.
            let _ = updates.changed().await;
        }
    }

    /// Returns the last known permissions of requests without a token.
    pub(super) fn anonymous(&self) -> Authorizer {
        match &*self.status.borrow() {
            Some(status) if [None, status.default_allow].contains(&self.default_allow) => {
                status.anonymous.clone()
            }
            _ => Authorizer::deny_all(),
        }
    }

    async fn poll_servers(self) {
        let mut has_warned = false;
        loop {
            let (id, status) = self.choose_server().await.unzip();
            if status.is_some() {
                self.status.send_replace(status);
            } else if !has_warned {
                tracing::warn!("no server with SYNOD_LISTEN_CONSUL or SYNOD_LISTEN_DNS responds");
            }
            has_warned = id.is_none();
            if *self.preferred.borrow() != id {
                self.preferred.send_replace(id);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Prefers a server with a quorum. Any other still serves stale reads.
    async fn choose_server(&self) -> Option<(String, ServerStatus)> {
        let mut fallback = None;
        for server in self.servers() {
            let body = self.peers.call(&server, Method::GET, STATUS_PATH, Bytes::new()).await;
            match body.map(|body| serde_json::from_slice::<ServerStatus>(&body)) {
                Ok(Ok(status)) if status.has_quorum => return Some((server.id, status)),
                Ok(Ok(status)) => fallback = fallback.or(Some((server.id, status))),
                _ => {}
            }
        }
        fallback
    }

    /// Lists the preferred server first. The order of the others differs between workers.
    fn servers(&self) -> Vec<NodeRecord> {
        let mut servers = self.peers.directory().servers();
        let first =
            self.peers.name().bytes().map(usize::from).sum::<usize>() % servers.len().max(1);
        servers.rotate_left(first);
        let preferred = self.preferred.borrow();
        servers.sort_by_key(|server| Some(&server.id) != preferred.as_ref());
        servers
    }

    async fn forward(&self, request: Request<Bytes>, location: CallerLocation) -> Response {
        // Consul's clients retry this status.
        let failure = |text: String| (StatusCode::INTERNAL_SERVER_ERROR, text).into_response();
        let target = request.uri().to_string();
        let call =
            serde_json::json!(RelayedCall { target, location, default_allow: self.default_allow });
        let Ok(call) = HeaderValue::try_from(call.to_string()) else {
            return (StatusCode::BAD_REQUEST, "The URL has a control character").into_response();
        };
        let is_read = request.method() == Method::GET;
        let mut reason = PeerError::NoServer.to_string();
        for server in self.servers() {
            let result = tokio::select! {
                result = self.send(&server, relayed(&request, call.clone())) => result,
                () = self.tasks.cancelled(), if is_read => return failure("The agent is stopping".into()),
            };
            reason = match result {
                Ok(response) => return response,
                Err(error @ PeerError::MaybeSent { .. }) if !is_read => {
                    return failure(format!("The outcome is unknown: {error}"));
                }
                Err(PeerError::Status { node, status: StatusCode::NOT_FOUND, .. }) => {
                    format!(
                        "server {node} runs without SYNOD_LISTEN_CONSUL; set it on every server"
                    )
                }
                Err(error) => error.to_string(),
            };
        }
        failure(format!("No known Consul servers: {reason}"))
    }

    /// A blocking query may take minutes, so the polls detect a silent server instead of a timeout.
    async fn send(
        &self,
        server: &NodeRecord,
        request: Request<ClientBody>,
    ) -> Result<Response, PeerError> {
        let lost = |reason: &str| PeerError::MaybeSent {
            node: server.name.clone(),
            reason: reason.into(),
        };
        let mut response = tokio::select! {
            biased;
            response = self.peers.send(server, request) => response?,
            () = self.abandoned(server) => return Err(lost("it is silent or has no quorum")),
        };
        if response.headers_mut().remove(RELAY_HEADER).is_none() {
            Peers::check_status(server, response).await?;
            return Err(lost("its response is not from the Consul API"));
        }
        Ok(response.map(Body::new))
    }

    /// Completes once `server` is not the preferred one, after leaving it time to respond.
    async fn abandoned(&self, server: &NodeRecord) {
        sleep(RESPONSE_GRACE).await;
        let _ = self.preferred.subscribe().wait_for(|id| id.as_ref() != Some(&server.id)).await;
    }
}

impl ConsulBackend for ConsulRelay {
    fn handle(
        &self,
        request: Request<Bytes>,
        _: Arc<AgentInfo>,
        caller: Caller,
    ) -> BoxFuture<'_, Response> {
        Box::pin(self.forward(request, caller.location))
    }
}

fn relayed(original: &Request<Bytes>, call: HeaderValue) -> Request<ClientBody> {
    let mut request = Request::new(ClientBody::Full(original.body().clone()));
    *request.method_mut() = original.method().clone();
    *request.uri_mut() = Uri::from_static(RELAY_PATH);
    let headers = request.headers_mut();
    headers.clone_from(original.headers());
    for name in [CONNECTION, EXPECT, TRANSFER_ENCODING] {
        headers.remove(name);
    }
    headers.insert(RELAY_HEADER, call);
    request
}
