//! Tests the states that a gateway sees while a service moves into Synod or out of it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::json;
use synod_jobs::keys;
use synod_proxy::{Gateway, GatewayOptions};
use synod_store::Store;
use synod_task::Tasks;
use synod_testkit::MemoryStore;

use super::{NODE, TestGateway, shop};
use crate::support::{any_port, text_endpoint};

const HOLD_TIMEOUT: Duration = Duration::from_millis(300);

/// Writes the app and its jobs, with one service as the Consul service `consul`.
async fn declare(fixture: &TestGateway, external: &str, consul: &str) {
    let mut app = shop(&[]);
    app["app"]["services"][external]["external"] = json!({"consul": consul});
    for (name, spec) in app["app"]["services"].as_object().unwrap() {
        let job = json!({"app": "shop", "spec": spec, "version": "v1", "restart_nonce": 0, "state": "run"});
        fixture.put(&keys::job("shop", name), &job).await;
    }
    fixture.put("apps/shop", &app).await;
}

async fn with_external_stock() -> TestGateway {
    let store: Arc<dyn Store> = Arc::new(MemoryStore::default());
    let mut options = GatewayOptions::new(NODE, any_port());
    options.proxy.hold_timeout = HOLD_TIMEOUT;
    let gateway = Gateway::start(store.clone(), options, Tasks::new()).await.unwrap();
    let fixture = TestGateway { store, gateway };
    declare(&fixture, "stock", "billing").await;
    let address = text_endpoint("paid").await;
    let record = json!({"source": {"consul": "billing"}, "endpoints": [{"address": address}]});
    fixture.put(&keys::external("shop", "stock"), &record).await;
    assert_eq!(fixture.get("stock.shop.localhost", "/").await.1, "paid");
    fixture
}

#[tokio::test]
async fn renamed_service_keeps_its_endpoints() {
    let fixture = with_external_stock().await;
    declare(&fixture, "web", "other").await;
    assert_eq!(fixture.get("web.shop.localhost", "/").await.0, 503);
    declare(&fixture, "web", "billing").await;
    assert_eq!(fixture.get("web.shop.localhost", "/").await.1, "paid");
}

#[tokio::test]
async fn requests_wait_for_the_first_own_instance() {
    let fixture = with_external_stock().await;
    let started = Instant::now();
    declare(&fixture, "web", "billing").await;
    fixture.delete(&keys::external("shop", "stock")).await;
    assert_eq!(fixture.get("stock.shop.localhost", "/").await.0, 503);
    assert!(started.elapsed() >= HOLD_TIMEOUT);
}
