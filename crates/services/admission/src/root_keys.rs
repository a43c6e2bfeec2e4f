//! Copies a new root key to every server before the store uses it.

use std::collections::BTreeSet;
use std::error::Error;
use std::sync::Arc;

use http::Method;
use synod_peers::Peers;
use synod_secrets::{RootKeyReplicator, RootKeys, SecretError};
use synod_store::Store;

use crate::list_nodes;

/// The route that adds keys to a server's `root.key`. Its body is their text, as a JSON string.
pub const ROOT_KEYS_PATH: &str = "/v1/local/root-keys";

#[must_use]
pub fn root_key_replicator(store: Arc<dyn Store>, peers: Peers) -> RootKeyReplicator {
    Arc::new(move |keys| {
        let (store, peers) = (Arc::clone(&store), peers.clone());
        Box::pin(async move {
            let result = replicate(&*store, &peers, keys).await;
            result.map_err(|error| SecretError::KeyNotReplicated { reason: error.to_string() })
        })
    })
}

async fn replicate(
    store: &dyn Store,
    peers: &Peers,
    keys: &RootKeys,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let body = serde_json::to_vec(&keys.to_text())?;
    let mut done = BTreeSet::from([peers.identity().settings.id.clone()]);
    loop {
        // List the nodes each time, because a server may join meanwhile.
        let nodes = list_nodes(store).await?;
        let next = nodes.iter().find(|node| node.is_server() && done.insert(node.id.clone()));
        let Some(server) = next else { return Ok(()) };
        peers.call(server, Method::POST, ROOT_KEYS_PATH, body.clone().into()).await?;
    }
}
