//! Brings credentials to the gateway nodes of a cluster. A server reads them from the store, and a
//! worker fetches them from a server.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::State;
use axum::http::{Method, StatusCode};
use axum::routing::{get, post};
use axum::{Extension, Router};
use futures_util::future::join_all;
use synod_controller::list;
use synod_jobs::keys;
use synod_peers::{Caller, Peers};
use synod_proxy::GatewayCredentials;
use synod_rest::{Json, Problem, ProblemKind};
use synod_store::{Error as StoreError, KeyRange, SYNOD};

use super::{CredentialSync, MeshSync, SecretNames};

const FETCH_PATH: &str = "/v1/worker/gateway-credentials";
const SYNC_PATH: &str = "/v1/local/gateway-sync";

impl CredentialSync {
    pub(crate) fn routes(self: &Arc<Self>) -> Router {
        let mut routes = Router::new().route(SYNC_PATH, post(sync));
        if self.source.is_some() {
            routes = routes.route(FETCH_PATH, get(serve));
        }
        let mesh = self.mesh.as_ref().map(MeshSync::routes).unwrap_or_default();
        routes.with_state(Arc::clone(self)).merge(mesh)
    }

    /// Outside a cluster, every daemon is a gateway.
    pub(super) fn is_gateway(&self) -> bool {
        self.peers.as_ref().is_none_or(|peers| has_gateway_label(peers, peers.name()))
    }

    /// Has the other live gateways load the current credentials. Returns whether all confirmed.
    pub(super) async fn sync_other_gateways(&self) -> bool {
        let Some(peers) = &self.peers else { return true };
        let Ok(live) = list(&*self.store, SYNOD, &[KeyRange::prefix(keys::NODES)]).await else {
            return false;
        };
        let is_live =
            |name: &str| live.kvs.iter().any(|kv| *kv.key == *keys::node(name).as_bytes());
        let nodes = peers.directory().snapshot();
        let calls: Vec<_> = nodes
            .values()
            .filter(|node| node.is_gateway() && node.name != peers.name() && is_live(&node.name))
            .map(|node| peers.call(node, Method::POST, SYNC_PATH, Bytes::new()))
            .collect();
        let errors: Vec<_> = join_all(calls).await.into_iter().filter_map(Result::err).collect();
        for error in &errors {
            tracing::warn!(%error, "a gateway has not confirmed its credentials");
        }
        errors.is_empty()
    }
}

fn has_gateway_label(peers: &Peers, name: &str) -> bool {
    peers.directory().by_name(name).is_some_and(|node| node.is_gateway())
}

/// Fetches the credentials, and adds the `previous` secrets of routes that are being removed.
pub(super) async fn fetch(
    peers: &Peers,
    names: &SecretNames,
    previous: &GatewayCredentials,
) -> Result<GatewayCredentials, StoreError> {
    let unreachable = |reason| StoreError::Unreachable { reason };
    let body = peers.call_server(Method::GET, FETCH_PATH, Bytes::new()).await;
    let body = body.map_err(|error| unreachable(error.to_string()))?;
    let mut credentials: GatewayCredentials =
        serde_json::from_slice(&body).map_err(|error| unreachable(error.to_string()))?;
    for ((app, name), _) in names.0.iter().filter(|(_, unused_since)| unused_since.is_some()) {
        if let (None, Some(secret)) = (credentials.secret(app, name), previous.secret(app, name)) {
            credentials.insert_secret(app, name, secret.clone());
        }
    }
    Ok(credentials)
}

async fn serve(
    State(sync): State<Arc<CredentialSync>>,
    caller: Option<Extension<Caller>>,
) -> Result<Json<GatewayCredentials>, Problem> {
    match (caller, &sync.peers) {
        (Some(Extension(Caller::Node(node))), Some(peers))
            if has_gateway_label(peers, &node.name) =>
        {
            sync.refresh().await?;
            Ok(Json(sync.state.lock().await.credentials.clone()))
        }
        _ => {
            let detail = "only nodes with the label gateway=true get the keys of routes";
            Err(Problem::new(ProblemKind::Forbidden, detail))
        }
    }
}

async fn sync(State(sync): State<Arc<CredentialSync>>) -> StatusCode {
    match sync.sync_own_gateway().await {
        true => StatusCode::NO_CONTENT,
        false => StatusCode::SERVICE_UNAVAILABLE,
    }
}
