//! Tests the internal listener of a gateway on Kubernetes.

use std::net::TcpListener;

use synod_proxy::INTERNAL_LISTENER;

use super::*;

#[tokio::test]
async fn internal_listener_routes_by_service_name() {
    let store: Arc<dyn Store> = Arc::new(MemoryStore::default());
    let socket = TcpListener::bind(any_port()).unwrap();
    let internal = socket.local_addr().unwrap();
    let sockets = [(INTERNAL_LISTENER.to_owned(), socket)].into();
    let options = GatewayOptions::new(NODE, any_port());
    let gateway = Gateway::start_with_listeners(store.clone(), options, sockets, Tasks::new());
    let test = TestGateway { gateway: gateway.await.unwrap(), store };
    let probe = || get(internal, "10.0.0.1", "/.well-known/synod/health");
    assert_eq!(probe().await.0, 404);

    test.put(synod_k8s::INSTALLATION_KEY, &json!({})).await;
    test.put("apps/shop", &shop(&[route("all", "/", &[("stock", 1)])])).await;
    test.register("stock", text_endpoint("stock").await, InstanceHealth::Passing).await;
    assert_eq!(probe().await.0, 200);
    for (host, status) in [
        ("stock-http-gateway:7981", 200),
        ("Stock-HTTP-Gateway.prod.svc", 200),
        ("web-http-gateway", 503),
        ("shop.localhost", 404),
        // No service refers to this route.
        ("shop-all-route", 404),
    ] {
        assert_eq!(get(internal, host, "/").await.0, status, "{host}");
    }
    assert_eq!(test.get("stock-http-gateway", "/").await.0, 404);
}
