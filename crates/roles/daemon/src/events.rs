//! Starts event delivery and saga orchestration.

use std::sync::Arc;

use anyhow::Result;
use synod_app::{AppRelay, standby_sender};
use synod_caller::{CallTracer, ServiceClient};
use synod_events::{AppKeyspaces, Subscriptions};
use synod_mesh::PROOF_HEADER;
use synod_proxy::CallerKey;
use synod_registry::{AddressCache, AddressStore};
use synod_sagas::Sagas;
use synod_spec::Listener;
use synod_task::{TaskKind, Tasks};
use tokio::sync::watch;

use crate::app_server::AppServer;
use crate::store_handle::StoreHandle;

/// Spawns delivery and orchestration for this node's apps in `tasks`. They run on the app API's
/// thread, which also lets the store batch their writes.
pub(crate) async fn start(
    store_handle: &StoreHandle,
    now_ms: fn() -> u64,
    tracer: CallTracer,
    caller_key: CallerKey,
    relay: Option<&AppRelay>,
    app_server: &AppServer,
    tasks: &Tasks,
) -> Result<(Subscriptions, Sagas)> {
    let store = Arc::clone(&store_handle.store);
    let has_streams = store.capabilities().streams;
    let keyspaces = AppKeyspaces::new(Arc::clone(&store));
    let mut subscriptions = Subscriptions::new(Arc::clone(&store), keyspaces, Arc::new(now_ms))
        .with_tracer(tracer.clone());
    if let Some(relay) = relay {
        subscriptions = subscriptions.in_cluster(relay.remote_status());
    }
    let sagas = Sagas::new(Arc::clone(&store), Arc::new(now_ms))
        .with_uptime(boot_id()?, Arc::new(uptime_ms));
    if !has_streams {
        return Ok((subscriptions, sagas));
    }
    let addresses = AddressStore::for_node(store, &store_handle.node).watch(None).await?;
    let (sender, receiver) = watch::channel(Arc::new(addresses.entries().clone()));
    tasks.spawn(TaskKind::long_running("addresses-of-listeners"), addresses.publish(sender));
    let cache = AddressCache::new(receiver);
    let address = move |app: &str, to: &Listener| cache.service(app, &to.service, &to.port);
    let client = ServiceClient::new(Arc::new(address))
        .with_tracer(tracer)
        .with_proof(PROOF_HEADER, Arc::new(move |identity| caller_key.prove(identity)))
        .with_node_sender(store_handle.peers.clone().map(standby_sender));
    let transport = synod_events::http_transport(client.clone());
    let mut deliveries = subscriptions.delivery_service(&store_handle.node, transport);
    deliveries.extension = sagas.app_extension(synod_sagas::http_transport(client));
    let _runtime_guard = app_server.enter();
    tasks.spawn_boxed(
        TaskKind::long_running("deliveries").graceful(),
        deliveries.run(tasks.child()),
    );
    Ok((subscriptions, sagas))
}

/// Identifies this boot of the machine. Without the kernel's id, each daemon counts as a new boot.
fn boot_id() -> Result<u32> {
    match synod_sys::process::boot_id().and_then(|id| u32::from_str_radix(id.get(..8)?, 16).ok()) {
        Some(boot) => Ok(boot),
        None => Ok(u32::from_le_bytes(synod_sys::random::bytes()?)),
    }
}

fn uptime_ms() -> u64 {
    u64::try_from(synod_sys::uptime::now().as_millis()).unwrap_or(u64::MAX)
}
