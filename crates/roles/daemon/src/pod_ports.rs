//! Opens the ports that apps' Pods call on Kubernetes.

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;

use anyhow::{Context, Result};
use synod_agent::TokenRegistry;
use synod_app::PodCallers;
use synod_k8s::names::{APP_API_PORT, INTERNAL_PORT};
use synod_nodes::NodeRole;
use synod_peers::Peers;
use synod_proxy::{INTERNAL_LISTENER, InheritedListeners};
use synod_secrets::{SecretStore, ServiceTokenKey};
use synod_task::Tasks;

use crate::store_handle::StoreHandle;

/// Adds a gateway's listener for calls between services, if `sockets` lacks it.
pub(crate) fn listen_internal(peers: &Peers, sockets: &mut InheritedListeners) -> Result<()> {
    let is_gateway = peers.identity().settings.role == NodeRole::Worker;
    if is_gateway && !sockets.contains_key(INTERNAL_LISTENER) {
        sockets.insert(INTERNAL_LISTENER.to_owned(), listen(peers, INTERNAL_PORT)?);
    }
    Ok(())
}

/// Binds a server's port of `$SYNOD_URL`, and makes `tokens` accept the services.
pub(crate) async fn listen_app_api(
    store_handle: &StoreHandle,
    secrets: &SecretStore,
    tokens: &TokenRegistry,
    tasks: &Tasks,
) -> Result<(TcpListener, PodCallers)> {
    let StoreHandle { store, peers, .. } = store_handle;
    let peers = peers.as_ref().context("a server on Kubernetes must belong to a cluster")?;
    let key = ServiceTokenKey::load(&**store, secrets).await;
    let key = key.context("failed to load the key of the services' tokens")?;
    let pods = PodCallers::start(Arc::clone(store), key, tokens.clone(), tasks).await?;
    Ok((listen(peers, APP_API_PORT)?, pods))
}

fn listen(peers: &Peers, port: u16) -> Result<TcpListener> {
    let address = SocketAddr::new(peers.identity().settings.listen, port);
    synod_sys::port::listen(address).with_context(|| format!("cannot listen on {address}"))
}
