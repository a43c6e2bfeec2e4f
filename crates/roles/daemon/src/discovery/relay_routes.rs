//! The routes with which a server answers for the Consul API and DNS of workers.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::State;
use axum::http::request::Parts;
use axum::http::{HeaderValue, Request, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get};
use axum::{Json, Router};
use serde::{Deserialize, Serialize};
use synod_catalog::{Caller, CallerLocation};
use synod_checks::AgentInfo;
use synod_consul::{ConsulApi, ConsulBackend};
use synod_consul_policy::Authorizer;
use tokio::time::timeout;

pub(super) const STATUS_PATH: &str = "/v1/worker/consul-status";
pub(super) const RELAY_PATH: &str = "/v1/worker/consul";
/// In a request, this has a [`RelayedCall`]. A response without it did not reach the API.
pub(super) const RELAY_HEADER: &str = "synod-consul-relay";
const QUORUM_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
pub(super) struct RelayedCall {
    /// The original path and query.
    pub(super) target: String,
    pub(super) location: CallerLocation,
    /// The worker's ACL setting, if any. Its listener may rely on it, so the server's must match.
    pub(super) default_allow: Option<bool>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct ServerStatus {
    pub(super) keyspace: u32,
    pub(super) datacenter: String,
    pub(super) default_allow: Option<bool>,
    pub(super) anonymous: Authorizer,
    pub(super) has_quorum: bool,
}

#[derive(Clone)]
pub(super) struct RelayTarget {
    pub(super) api: ConsulApi,
    pub(super) datacenter: String,
    /// `None` without ACLs.
    pub(super) default_allow: Option<bool>,
}

impl RelayTarget {
    pub(super) fn routes(self) -> Router {
        Router::new().route(STATUS_PATH, get(status)).route(RELAY_PATH, any(relay)).with_state(self)
    }
}

async fn status(State(target): State<RelayTarget>) -> Json<ServerStatus> {
    let RelayTarget { api, datacenter, default_allow } = target;
    Json(ServerStatus {
        has_quorum: matches!(timeout(QUORUM_TIMEOUT, api.catalog().sync()).await, Ok(Ok(()))),
        keyspace: api.keyspace().get(),
        datacenter,
        default_allow,
        anonymous: api.acl().anonymous(),
    })
}

async fn relay(State(target): State<RelayTarget>, mut head: Parts, body: Bytes) -> Response {
    // The agent comes from the certificate, so a worker cannot act as another node.
    let Some(synod_peers::Caller::Node(node)) = head.extensions.remove() else {
        return (StatusCode::FORBIDDEN, "only nodes may relay requests").into_response();
    };
    let call = head.headers.remove(RELAY_HEADER).and_then(|value| {
        let call: RelayedCall = serde_json::from_slice(value.as_bytes()).ok()?;
        head.uri = call.target.parse().ok()?;
        Some(call)
    });
    let Some(call) = call else {
        return (StatusCode::BAD_REQUEST, format!("invalid {RELAY_HEADER} header")).into_response();
    };
    if call.default_allow.is_some() && call.default_allow != target.default_allow {
        let reason = "SYNOD_CONSUL_ACL differs between this server and the worker";
        return (StatusCode::CONFLICT, reason).into_response();
    }
    let caller = Caller { node: node.name.as_str().into(), location: call.location };
    let agent = AgentInfo { node: node.name, address: node.address.host, is_server: false };
    let mut response =
        target.api.handle(Request::from_parts(head, body), Arc::new(agent), caller).await;
    response.headers_mut().insert(RELAY_HEADER, HeaderValue::from_static("1"));
    response
}
