//! Runs the `Store` conformance suite against a remote member.

use std::sync::{Arc, Mutex};

use synod_store::Store;
use synod_testkit::conformance;

use crate::server::NativeTestServer;

#[tokio::test(flavor = "multi_thread")]
async fn remote_store_passes_conformance() {
    let servers = Arc::new(Mutex::new(Vec::new()));
    conformance::run(|| {
        let servers = Arc::clone(&servers);
        async move {
            let server = NativeTestServer::start().await;
            let store: Arc<dyn Store> = Arc::new(server.client().await);
            servers.lock().unwrap().push(server);
            store
        }
    })
    .await;
    assert_eq!(servers.lock().unwrap().len(), conformance::cases().len());
}
