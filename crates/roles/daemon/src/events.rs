//! Tells services of events, and drives sagas.

use std::sync::Arc;

use anyhow::Result;
use synod_caller::ServiceClient;
use synod_events::{AppKeyspaces, Subscriptions};
use synod_registry::{AddressCache, AddressStore};
use synod_sagas::Sagas;
use synod_spec::Listener;
use synod_task::{TaskKind, Tasks};
use tokio::sync::watch;

use crate::kept::Kept;
use crate::programs::Programs;

/// Starts what delivers events to the apps of this node and drives their sagas, as tasks of `tasks` on the thread of
/// `programs`: for those it works, and what it writes at a time goes to the store as one, too.
pub(crate) async fn start(
    kept: &Kept,
    now_ms: fn() -> u64,
    programs: &Programs,
    tasks: &Tasks,
) -> Result<(Subscriptions, Sagas)> {
    let store = Arc::clone(&kept.store);
    let has_streams = store.capabilities().streams;
    let keyspaces = AppKeyspaces::new(Arc::clone(&store));
    let subscriptions = Subscriptions::new(Arc::clone(&store), keyspaces, Arc::new(now_ms));
    let sagas =
        Sagas::new(Arc::clone(&store), Arc::new(now_ms)).with_uptime(boot()?, Arc::new(uptime_ms));
    if !has_streams {
        return Ok((subscriptions, sagas));
    }
    let addresses = AddressStore::for_node(store, &kept.node).watch(None).await?;
    let (published, known) = watch::channel(Arc::new(addresses.entries().clone()));
    tasks.spawn(TaskKind::long_running("addresses-of-listeners"), addresses.publish(published));
    let cache = AddressCache::new(known);
    let address = move |app: &str, to: &Listener| cache.service(app, &to.service, &to.port);
    let caller = ServiceClient::new(Arc::new(address));
    let post = synod_events::http_transport(caller.clone());
    let mut deliveries = subscriptions.delivery_service(&kept.node, post);
    deliveries.extension = sagas.orchestrator(synod_sagas::http_transport(caller));
    let _on_it = programs.enter();
    tasks.spawn_boxed(
        TaskKind::long_running("deliveries").graceful(),
        deliveries.run(tasks.child()),
    );
    Ok((subscriptions, sagas))
}

/// Identifies this boot of the machine. Without the kernel's id, each daemon counts as a new boot.
fn boot() -> Result<u32> {
    match synod_sys::process::boot_id().and_then(|id| u32::from_str_radix(id.get(..8)?, 16).ok()) {
        Some(boot) => Ok(boot),
        None => Ok(u32::from_le_bytes(synod_sys::random::bytes()?)),
    }
}

fn uptime_ms() -> u64 {
    u64::try_from(synod_sys::uptime::now().as_millis()).unwrap_or(u64::MAX)
}
