//! Finds out that this node was removed from its cluster.
//!
//! The servers lock a removed node out before it can see its record go, so it asks them without a
//! certificate. Only a quorum's answer counts: silence never stops an instance.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use axum::Router;
use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::{Request, StatusCode, header};
use axum::routing::get;
use synod_agent::offline;
use synod_controller::VersionedRecord;
use synod_datadir::DataDir;
use synod_http_client::{ClientBody, connect_tls, read_body, send_once};
use synod_nodes::NodeRecord;
use synod_peers::NodeIdentity;
use synod_rest::{Json, Problem};
use synod_store::{Consistency, Error, KeyRange, RangeRequest, SYNOD, Store};
use tokio::time::{sleep, timeout};

use crate::data_plane;
use crate::store_handle::StoreHandle;

const CHECK_INTERVAL: Duration = Duration::from_secs(3);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the route with which a server tells whether a node belongs to the cluster.
pub(crate) fn routes(store: Arc<dyn Store>) -> Router {
    Router::new().route("/v1/join/nodes/{id}", get(show_membership)).with_state(store)
}

async fn show_membership(
    State(store): State<Arc<dyn Store>>,
    Path(id): Path<String>,
) -> Result<Json<bool>, Problem> {
    Ok(Json(has_node(&*store, KeyRange::prefix(NodeRecord::PREFIX), &id).await?))
}

/// An unreadable record counts as a match, because it may be the node's.
async fn has_node(store: &dyn Store, range: KeyRange, id: &str) -> Result<bool, Error> {
    let records = store.range(RangeRequest::new(SYNOD, range), Consistency::Linearizable).await?;
    Ok(records.kvs.iter().any(|kv| {
        let name = NodeRecord::parse_key(&kv.key.to_text_lossy()).unwrap_or_default();
        NodeRecord::decode(&name, &kv.value).map_or(true, |record| record.id == id)
    }))
}

/// Completes when the servers say that this node was removed. Never completes outside a cluster.
pub(crate) async fn wait(data_dir: &DataDir, handle: &StoreHandle) {
    let Some(peers) = &handle.peers else { return pending().await };
    loop {
        // A removal looks like an outage, so there is no event to wait for.
        sleep(CHECK_INTERVAL).await;
        let own_key = KeyRange::key(NodeRecord::key(peers.name()));
        let read = has_node(&*handle.store, own_key, &peers.identity().settings.id);
        let is_removed = match timeout(REQUEST_TIMEOUT, read).await {
            Ok(Ok(is_member)) => !is_member,
            _ => is_removed(data_dir).await,
        };
        if is_removed {
            return;
        }
    }
}

/// Like [`wait`], for a daemon that has no connection to the store.
pub(crate) async fn wait_without_store(data_dir: &DataDir) {
    while !is_removed(data_dir).await {
        // Limits the load on servers that have no quorum.
        sleep(CHECK_INTERVAL).await;
    }
}

async fn is_removed(data_dir: &DataDir) -> bool {
    is_node_listed(data_dir).await == Some(false)
}

/// Asks the servers whether this node belongs to their cluster. Returns `None` if none responds.
pub async fn is_node_listed(data_dir: &DataDir) -> Option<bool> {
    // The file has the latest list of servers.
    let identity = NodeIdentity::load(data_dir.path()).ok()??;
    for server in &identity.settings.servers {
        if let Ok(Ok(is_member)) = timeout(REQUEST_TIMEOUT, is_member(&identity, server)).await {
            return Some(is_member);
        }
    }
    None
}

async fn is_member(identity: &NodeIdentity, server: &str) -> Result<bool> {
    let tls = synod_crypto::pinned_client_config(identity.credentials.ca_digest())?;
    let stream = connect_tls(synod_dial::connect(server).await?, "localhost", tls).await?;
    let request = Request::get(format!("/v1/join/nodes/{}", identity.settings.id))
        .header(header::HOST, "localhost")
        .body(ClientBody::Full(Bytes::new()))?;
    let response = send_once(stream, request).await?;
    ensure!(response.status() == StatusCode::OK, "{server} returned {}", response.status());
    Ok(serde_json::from_slice(&read_body(response.into_body(), 64).await?)?)
}

/// Stops all instances, and then the data plane. Their data stays.
pub(crate) async fn stop_instances(data_dir: &DataDir) -> Result<()> {
    let stop_app = |app: String| {
        let path = data_dir.path().to_owned();
        tokio::task::spawn_blocking(move || offline::stop_all(&path, &app, None))
    };
    let stops: Vec<_> = offline::apps(data_dir.path())?.into_iter().map(stop_app).collect();
    for stop in stops {
        stop.await??;
    }
    data_plane::stop_orphaned(data_dir).await
}
