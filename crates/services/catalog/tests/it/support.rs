use std::sync::Arc;
use std::time::Duration;

use synod_catalog::{
    Catalog, CatalogChange, CatalogCheck, CatalogNode, CatalogRegistration, CatalogService,
    CatalogView, NodeUpdate, keys,
};
use synod_store::{KeyRange, KeyspaceId, Store};
use synod_testkit::MemoryStore;

pub(crate) struct Fixture {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) keyspace: KeyspaceId,
    pub(crate) catalog: Catalog,
}

impl Fixture {
    pub(crate) async fn new() -> Self {
        let store: Arc<dyn Store> = Arc::new(MemoryStore::new());
        let keyspace = store.create_keyspace("consul", 1 << 30).await.unwrap();
        let catalog = Catalog::new(store.clone(), keyspace);
        tokio::spawn(catalog.run());
        Self { store, keyspace, catalog }
    }

    /// Returns the view of a server that starts now.
    pub(crate) async fn reload(&self) -> CatalogView {
        let ranges = [KeyRange::prefix(keys::PREFIX)];
        let listing = synod_controller::list(&*self.store, self.keyspace, &ranges).await.unwrap();
        CatalogView::from_listing(&listing.kvs, listing.revision.get())
    }
}

/// Waits until all other tasks are idle. The runtime's clock must be paused.
pub(crate) async fn run_until_idle() {
    tokio::time::sleep(Duration::from_millis(1)).await;
}

pub(crate) fn node(address: &str) -> NodeUpdate {
    NodeUpdate::Set(CatalogNode { address: address.into(), ..CatalogNode::default() })
}

pub(crate) fn service(id: &str, name: &str) -> CatalogService {
    CatalogService { id: id.into(), name: name.into(), ..CatalogService::default() }
}

pub(crate) fn check(id: &str, service_id: &str) -> CatalogCheck {
    CatalogCheck { id: id.into(), service_id: service_id.into(), ..CatalogCheck::default() }
}

pub(crate) fn register(service: CatalogService, checks: Vec<CatalogCheck>) -> CatalogChange {
    let (node, service) = (node("192.0.2.1"), Some(service));
    CatalogRegistration { node, service, checks, ..CatalogRegistration::default() }.into()
}
