//! Tests that a gateway routes by the contents of its store.

mod external;
mod kubernetes;
mod tunnels;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use synod_jobs::keys;
use synod_proxy::{Gateway, GatewayOptions};
use synod_registry::{
    AddressKey, AddressStore, InstanceHealth, Protocol, RegisteredPort, Registration, StableAddress,
};
use synod_store::{
    Consistency, DeleteRange, KeyRange, Op, Put, RangeRequest, Revision, SYNOD, Store, Txn,
};
use synod_task::Tasks;
use synod_testkit::MemoryStore;
use synod_testkit::reserved_address;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use crate::support::{
    FrozenClock, any_port, gated_endpoint, parse_response, read_to_end, read_until,
    scripted_endpoint, text_endpoint, with_timeout,
};

/// The default node of a test gateway.
const NODE: &str = "n1";

struct TestGateway {
    store: Arc<dyn Store>,
    gateway: Gateway,
}

impl TestGateway {
    async fn new() -> Self {
        Self::with_store(Arc::new(MemoryStore::default())).await
    }

    async fn with_store(store: Arc<dyn Store>) -> Self {
        // Longer than any test.
        Self::with_drain_timeout(store, Duration::from_secs(3600)).await
    }

    async fn with_drain_timeout(store: Arc<dyn Store>, drain_timeout: Duration) -> Self {
        Self::on_node(NODE, store, drain_timeout).await
    }

    async fn on_node(node: &str, store: Arc<dyn Store>, drain_timeout: Duration) -> Self {
        let mut options = GatewayOptions::new(node, any_port());
        options.proxy.drain_timeout = drain_timeout;
        options.proxy.stream_grace_period = drain_timeout;
        let gateway = Gateway::start(store.clone(), options, Tasks::new()).await.unwrap();
        Self { store, gateway }
    }

    /// Writes a value and waits until the gateway has applied it.
    async fn put(&self, key: &str, value: &Value) {
        self.write(Op::Put(Put::new(SYNOD, key, value.to_string()))).await;
    }

    async fn delete(&self, key: &str) {
        self.write(Op::Delete(DeleteRange::new(SYNOD, KeyRange::key(key)))).await;
    }

    async fn write(&self, op: Op) {
        let revision = self.write_without_waiting(op).await;
        self.wait_until_applied(revision).await;
    }

    async fn write_without_waiting(&self, op: Op) -> Revision {
        self.store.txn(Txn::new(vec![op])).await.unwrap().changed[0].1
    }

    async fn wait_until_applied(&self, revision: Revision) {
        with_timeout(self.gateway.applied().wait_for(|applied| *applied >= revision))
            .await
            .unwrap();
    }

    async fn register(&self, service: &str, address: SocketAddr, health: InstanceHealth) {
        self.write(registration(service, address, health)).await;
    }

    async fn get(&self, host: &str, path: &str) -> (u16, String) {
        get(SocketAddr::from(([127, 0, 0, 1], self.gateway.port())), host, path).await
    }

    async fn address(&self, key: &AddressKey) -> Option<StableAddress> {
        AddressStore::for_node(self.store.clone(), NODE).get(key).await.unwrap()
    }
}

fn registration(service: &str, address: SocketAddr, health: InstanceHealth) -> Op {
    let port = RegisteredPort { number: address.port(), protocol: Protocol::Http };
    let registration = Registration {
        app: "shop".into(),
        service: service.into(),
        instance: format!("{service}-0-1"),
        node: NODE.into(),
        version: "v1".into(),
        address: address.ip(),
        ports: BTreeMap::from([("http".to_owned(), port)]),
        health,
        since_ms: 0,
    };
    let key = format!("registry/shop/{service}/{service}-0-1");
    Op::Put(Put::new(SYNOD, &*key, serde_json::to_string(&registration).unwrap()))
}

async fn get(address: SocketAddr, host: &str, path: &str) -> (u16, String) {
    let mut socket = TcpStream::connect(address).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
    socket.write_all(request.as_bytes()).await.unwrap();
    parse_response(&read_to_end(&mut socket).await)
}

fn service(name: &str, port: &str, protocol: &str) -> Value {
    json!({
        "name": name, "kind": "service", "run": [], "dir": "/", "build": null, "instances": 1,
        "ports": [{"name": port, "number": null, "protocol": protocol}],
        "needs": [], "env": {}, "health": {"ready": null, "live": null, "start": null},
        "restart": {
            "backoff_min": {"secs": 1, "nanos": 0}, "backoff_max": {"secs": 1, "nanos": 0},
            "reset": {"secs": 1, "nanos": 0}, "ok_exit": []
        },
        "stop": {"signal": "TERM", "grace": {"secs": 1, "nanos": 0}}
    })
}

fn route(name: &str, path: &str, to: &[(&str, u32)]) -> Value {
    let to: Vec<_> = to
        .iter()
        .map(|(service, weight)| json!({"service": service, "port": "http", "weight": weight}))
        .collect();
    json!({
        "name": name, "host": "shop.localhost", "path": path, "to": to,
        "timeout": {"secs": 30, "nanos": 0}
    })
}

/// Returns the record of the app `shop`, whose services `web` and `stock` each have an HTTP port.
fn shop(routes: &[Value]) -> Value {
    let by_name = |values: &[Value]| -> Value {
        values.iter().map(|v| (v["name"].as_str().unwrap().to_owned(), v.clone())).collect()
    };
    let services = [service("web", "http", "http"), service("stock", "http", "http")];
    json!({
        "app": {
            "name": "shop", "path": "/app.toml",
            "services": by_name(&services), "routes": by_name(routes)
        },
        "orphan_after_ms": null, "generation": 1, "state": "run"
    })
}

fn stock_key() -> AddressKey {
    AddressKey::service("shop", "stock", "http")
}

#[tokio::test]
async fn routes_by_host_name_and_stable_address() {
    let fixture = TestGateway::new().await;
    let routes = [route("all", "/", &[("web", 1)]), route("api", "/api", &[("stock", 1)])];
    let segment = synod_spec::TemplateSegment::Route {
        route: "api".into(),
        part: synod_spec::EndpointPart::Url,
    };
    let reference =
        synod_jobs::format::HasRepr::to_repr(&synod_spec::Template { segments: vec![segment] });
    let mut referring = shop(&routes);
    referring["app"]["services"]["web"]["env"] = json!({ "API": reference });
    fixture.put("apps/shop", &referring).await;
    // The address of `api` outlives the reference, and `all` never needs one.
    fixture.put("apps/shop", &shop(&routes)).await;
    assert_eq!(fixture.address(&AddressKey::route("shop", "all")).await, None);
    fixture.register("web", text_endpoint("web").await, InstanceHealth::Passing).await;
    fixture.register("stock", text_endpoint("stock").await, InstanceHealth::Passing).await;
    for (host, path, expected) in [
        ("shop.localhost", "/", "web"),
        ("shop.localhost", "/api/7", "stock"),
        ("stock.shop.localhost", "/", "stock"),
        ("web.shop.localhost:8080", "/", "web"),
    ] {
        assert_eq!(fixture.get(host, path).await, (200, expected.to_owned()), "{host}{path}");
    }
    assert_eq!(fixture.get("localhost", "/").await.0, 404);
    assert_eq!(fixture.gateway.rejected_objects(), vec![]);

    let address = fixture.address(&stock_key()).await.unwrap();
    assert!((20_000..30_000).contains(&address.port), "{address}");
    let any_host = address.to_string();
    assert_eq!(get(address.socket_addr(), &any_host, "/").await, (200, "stock".into()));
    let api = fixture.address(&AddressKey::route("shop", "api")).await.unwrap();
    assert_eq!(get(api.socket_addr(), &any_host, "/api").await, (200, "stock".into()));
    assert_eq!(get(api.socket_addr(), &any_host, "/").await.0, 404);
    assert_ne!(api, address);
    assert!(fixture.gateway.listener_stats()["gateway"].responses[1] >= 4);
}

/// Starts an upload to `host` that sends a byte after 20 seconds and then stalls. Returns the
/// seconds until the 504 response, in steps of ten.
async fn stalled_upload(host: &str, routes: &[Value]) -> Option<u64> {
    let fixture = TestGateway::new().await;
    let listener = tokio::net::TcpListener::bind(any_port()).await.unwrap();
    fixture.put("apps/shop", &shop(routes)).await;
    fixture.register("web", listener.local_addr().unwrap(), InstanceHealth::Passing).await;
    let mut client = TcpStream::connect(("127.0.0.1", fixture.gateway.port())).await.unwrap();
    let post = format!("POST / HTTP/1.1\r\nHost: {host}\r\nContent-Length: 9\r\n\r\n<");
    client.write_all(post.as_bytes()).await.unwrap();
    let (mut service, _) = with_timeout(listener.accept()).await.unwrap();
    read_until(&mut service, "<").await;
    tokio::time::pause();
    let clock = FrozenClock::new();
    clock.advance(Duration::from_secs(20)).await;
    client.write_all(b">").await.unwrap();
    read_until(&mut service, ">").await;
    let mut timed_out_after = None;
    for seconds in (30..100).step_by(10) {
        clock.advance(Duration::from_millis(10_010)).await;
        // Yield once for the timer, and once for the request.
        tokio::task::yield_now().await;
        tokio::task::yield_now().await;
        if fixture.gateway.listener_stats()["gateway"].responses[4] > 0 {
            read_until(&mut client, "HTTP/1.1 504").await;
            timed_out_after = Some(seconds);
            break;
        }
    }
    tokio::time::resume();
    timed_out_after
}

#[tokio::test]
async fn stalled_upload_times_out_on_route_and_service_host() {
    let routes = [route("all", "/", &[("web", 1)])];
    assert_eq!(stalled_upload("shop.localhost", &routes).await, Some(50));
    assert_eq!(stalled_upload("web.shop.localhost", &routes).await, Some(50));
}

#[tokio::test]
async fn explicit_timeout_limits_whole_request() {
    let mut explicit = route("all", "/", &[("web", 1)]);
    explicit["timeout"]["secs"] = 40.into();
    assert_eq!(stalled_upload("shop.localhost", &[explicit]).await, Some(40));
}

#[tokio::test]
async fn removing_app_deletes_addresses_of_lost_node() {
    let fixture = TestGateway::new().await;
    let lost_node_addresses = AddressStore::for_node(fixture.store.clone(), "lost");
    fixture.put("apps/shop", &shop(&[])).await;
    lost_node_addresses
        .put(&stock_key(), SocketAddr::from(([127, 0, 0, 1], 20_000)).into())
        .await
        .unwrap();
    // The node's records stay while the app exists, even if the app's record fails to decode.
    fixture.put("apps/shop", &json!("from a later release")).await;
    fixture.put("apps/shop", &shop(&[route("all", "/", &[("web", 1)])])).await;
    assert!(lost_node_addresses.get(&stock_key()).await.unwrap().is_some());
    fixture.delete("apps/shop").await;
    assert_eq!(lost_node_addresses.get(&stock_key()).await.unwrap(), None);
}

#[tokio::test]
async fn error_explains_unready_instances() {
    let fixture = TestGateway::new().await;
    fixture.put("apps/shop", &shop(&[])).await;
    let (status, body) = fixture.get("stock.shop.localhost", "/").await;
    assert_eq!(status, 503);
    assert!(body.contains("no ready instance of shop/stock: none is running"), "{body}");

    let mut instance = json!({
        "id": "stock-0-3", "app": "shop", "service": "stock", "slot": 0, "version": "v1",
        "restart_nonce": 0, "node": "local", "desired": "hold",
        "waits": ["restarts in 4s: exited with code 3"], "failures": 1, "not_before_ms": 0,
        "created_ms": 0, "previous": null
    });
    fixture.put(&keys::instance("shop", "stock-0-3"), &instance).await;
    let (_, body) = fixture.get("stock.shop.localhost", "/").await;
    let expected = "no ready instance of shop/stock: stock-0-3 restarts in 4s: exited with code 3";
    assert!(body.contains(expected), "{body}");

    instance["desired"] = "run".into();
    fixture.put(&keys::instance("shop", "stock-0-3"), &instance).await;
    let status = json!({
        "id": "stock-0-3", "phase": "running", "ready": false,
        "reason": "GET /ready answered 500", "pid": 7, "ports": {}, "started_ms": 0, "exit": null
    });
    fixture.put(&keys::status("shop", "stock-0-3"), &status).await;
    let (_, body) = fixture.get("stock.shop.localhost", "/").await;
    assert!(body.contains("stock-0-3 is not ready: GET /ready answered 500"), "{body}");
}

#[tokio::test]
async fn routes_only_to_passing_instances() {
    let fixture = TestGateway::new().await;
    fixture.put("apps/shop", &shop(&[])).await;
    let address = text_endpoint("ok").await;
    for (health, expected) in [
        (InstanceHealth::Passing, 200),
        (InstanceHealth::Draining, 503),
        (InstanceHealth::Passing, 200),
        (InstanceHealth::Failing, 503),
    ] {
        fixture.register("stock", address, health).await;
        assert_eq!(fixture.get("stock.shop.localhost", "/").await.0, expected, "{health:?}");
    }
    // Unrelated revisions are published too, so callers can wait for any revision.
    fixture.put("else/where", &json!(1)).await;
}

#[tokio::test]
async fn publishes_revision_after_endpoint_drains() {
    let fixture = TestGateway::new().await;
    fixture.put("apps/shop", &shop(&[])).await;
    let (upstream, mut has_request, release) = gated_endpoint().await;
    fixture.register("stock", upstream, InstanceHealth::Passing).await;
    let request = fixture.get("stock.shop.localhost", "/");
    let withdraw = async {
        with_timeout(has_request.wait_for(|received| *received)).await.unwrap();
        let before = *fixture.gateway.applied().borrow();
        fixture
            .write_without_waiting(registration("stock", upstream, InstanceHealth::Draining))
            .await;
        let web = registration("web", text_endpoint("web").await, InstanceHealth::Passing);
        let last = fixture.write_without_waiting(web).await;
        // Once the later change is routed, a premature publication would be visible.
        with_timeout(async { while fixture.get("web.shop.localhost", "/").await.0 != 200 {} })
            .await;
        assert_eq!(fixture.get("stock.shop.localhost", "/").await.0, 503);
        assert_eq!(*fixture.gateway.applied().borrow(), before);
        release.send(true).unwrap();
        fixture.wait_until_applied(last).await;
    };
    let (response, ()) = tokio::join!(request, withdraw);
    assert_eq!(response, (200, "ok".to_owned()));
}

#[tokio::test]
async fn drain_times_out_without_aborting_request() {
    let fixture =
        TestGateway::with_drain_timeout(Arc::new(MemoryStore::default()), Duration::from_millis(1))
            .await;
    fixture.put("apps/shop", &shop(&[])).await;
    let (upstream, mut has_request, release) = gated_endpoint().await;
    fixture.register("stock", upstream, InstanceHealth::Passing).await;
    let request = fixture.get("stock.shop.localhost", "/");
    let withdraw = async {
        with_timeout(has_request.wait_for(|received| *received)).await.unwrap();
        fixture.register("stock", upstream, InstanceHealth::Draining).await;
        release.send(true).unwrap();
    };
    let (response, ()) = tokio::join!(request, withdraw);
    assert_eq!(response, (200, "ok".to_owned()), "the request should not be aborted");
}

#[tokio::test]
async fn closes_event_stream_of_draining_instance() {
    let fixture =
        TestGateway::with_drain_timeout(Arc::new(MemoryStore::default()), Duration::from_millis(1))
            .await;
    fixture.put("apps/shop", &shop(&[])).await;
    let upstream = scripted_endpoint(|_, mut socket| async move {
        read_until(&mut socket, "\r\n\r\n").await;
        let events = b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\ndata: 1\n\n";
        socket.write_all(events).await.unwrap();
        read_to_end(&mut socket).await;
    })
    .await;
    fixture.register("stock", upstream, InstanceHealth::Passing).await;
    let gateway = SocketAddr::from(([127, 0, 0, 1], fixture.gateway.port()));
    let mut client = TcpStream::connect(gateway).await.unwrap();
    client.write_all(b"GET / HTTP/1.1\r\nHost: stock.shop.localhost\r\n\r\n").await.unwrap();
    read_until(&mut client, "data: 1").await;
    fixture.register("stock", upstream, InstanceHealth::Draining).await;
    read_until(&mut client, "0\r\n\r\n").await;
}

#[tokio::test]
async fn shutdown_keeps_applied_channel_open() {
    let fixture = TestGateway::new().await;
    let applied = fixture.gateway.applied();
    fixture.gateway.shutdown(Duration::from_secs(5)).await;
    assert!(applied.has_changed().is_ok(), "a closed channel would release the waiters");
}

#[tokio::test]
async fn addresses_outlive_the_gateway() {
    let store: Arc<dyn Store> = Arc::new(MemoryStore::default());
    let first = TestGateway::with_store(store.clone()).await;
    // Use a unique name. Other tests would otherwise hash to the same ports, and take them while
    // this gateway is down.
    let name = format!("outlives-{}", std::process::id());
    let mut record = shop(&[]);
    record["app"]["name"] = json!(name);
    first.put(&format!("apps/{name}"), &record).await;
    let stock = AddressKey::service(&name, "stock", "http");
    let web = AddressKey::service(&name, "web", "http");
    let stock_before = first.address(&stock).await.unwrap();
    let web_before = first.address(&web).await.unwrap();
    first.gateway.shutdown(Duration::from_secs(5)).await;
    assert!(TcpStream::connect(stock_before.socket_addr()).await.is_err());

    // Occupy one of the ports while the gateway is down.
    let blocker = tokio::net::TcpListener::bind(web_before.socket_addr()).await.unwrap();
    let second = TestGateway::with_store(store).await;
    assert_eq!(second.address(&stock).await, Some(stock_before));
    assert_eq!(get(stock_before.socket_addr(), "a", "/").await.0, 503);
    let web_after = second.address(&web).await.unwrap();
    assert_ne!(web_after, web_before);
    assert_eq!(get(web_after.socket_addr(), "a", "/").await.0, 503);
    drop(blocker);
}

#[tokio::test]
async fn old_address_works_after_port_rename() {
    let fixture = TestGateway::new().await;
    // Use unique names, so that other tests do not hash to the same ports.
    let [old, new] = ["old", "new"].map(|name| format!("{name}-{}", std::process::id()));
    let with_port = |port: &str| {
        let mut app = shop(&[]);
        app["app"]["services"]["stock"] = service("stock", port, "http");
        app
    };
    fixture.put("apps/shop", &with_port(&old)).await;
    let address = async |port: &str| {
        let key = AddressKey::service("shop", "stock", port);
        fixture.address(&key).await.unwrap().socket_addr()
    };
    let old_address = address(&old).await;
    // The instance still names its port `http`, and must be used despite the different name.
    fixture.register("stock", text_endpoint("stock").await, InstanceHealth::Passing).await;
    assert_eq!(get(old_address, "a", "/").await, (200, "stock".into()));

    fixture.put("apps/shop", &with_port(&new)).await;
    assert_eq!(get(address(&new).await, "a", "/").await, (200, "stock".into()));
    assert_eq!(get(old_address, "a", "/").await, (200, "stock".into()));

    // The address survives a temporary removal of the service, as when switching branches.
    let mut without = with_port(&new);
    without["app"]["services"].as_object_mut().unwrap().remove("stock");
    fixture.put("apps/shop", &without).await;
    with_timeout(async {
        while TcpStream::connect(old_address).await.is_ok() {
            tokio::task::yield_now().await;
        }
    })
    .await;
    fixture.put("apps/shop", &with_port(&new)).await;
    assert_eq!(get(old_address, "a", "/").await, (200, "stock".into()));

    // It also survives adding a port during the rename. The second port's address is not aliased.
    let with_ports = |first: &str, second: &str| {
        let mut app = with_port(first);
        let more = service("stock", second, "http")["ports"][0].clone();
        app["app"]["services"]["stock"]["ports"].as_array_mut().unwrap().push(more);
        app
    };
    let [next, second, third] = ["next", "second", "third"].map(|name| format!("{name}-{new}"));
    fixture.put("apps/shop", &with_ports(&next, &second)).await;
    assert_eq!(get(old_address, "a", "/").await, (200, "stock".into()));
    let second_address = address(&second).await;
    fixture.put("apps/shop", &with_ports(&next, &third)).await;
    assert!(TcpStream::connect(second_address).await.is_err());
    assert_eq!(get(old_address, "a", "/").await, (200, "stock".into()));
}

#[tokio::test]
async fn gateways_sharing_store_get_distinct_addresses() {
    let store: Arc<dyn Store> = Arc::new(MemoryStore::default());
    let name = format!("two-{}", std::process::id());
    let mut record = shop(&[]);
    record["app"]["name"] = json!(name);
    let stock = AddressKey::service(&name, "stock", "http");
    // Write the record as the first release did.
    let shared = AddressStore::legacy_shared(store.clone());
    let legacy_address = reserved_address();
    shared.put(&stock, legacy_address.into()).await.unwrap();
    let app = Put::new(SYNOD, format!("apps/{name}"), record.to_string());
    store.txn(Txn::new(vec![Op::Put(app)])).await.unwrap();

    let first = TestGateway::with_store(store.clone()).await;
    let first_address = first.address(&stock).await.unwrap().socket_addr();
    assert_eq!(first_address, legacy_address, "links stay valid");
    let second = TestGateway::on_node("n2", store.clone(), Duration::from_secs(3600)).await;
    let second_address =
        AddressStore::for_node(store.clone(), "n2").get(&stock).await.unwrap().unwrap();
    assert_ne!(second_address, legacy_address.into());
    for address in [legacy_address, second_address.socket_addr()] {
        assert_eq!(get(address, "a", "/").await.0, 503);
    }

    // The gateways stop writing, and leave the first release's record unchanged.
    let mut stable_rounds = 0;
    for _ in 0..100 {
        let all = RangeRequest::new(SYNOD, KeyRange::all());
        let read = || store.range(all.clone(), Consistency::Linearizable);
        let revision = read().await.unwrap().revision;
        first.wait_until_applied(revision).await;
        second.wait_until_applied(revision).await;
        stable_rounds =
            if read().await.unwrap().revision == revision { stable_rounds + 1 } else { 0 };
    }
    assert!(stable_rounds > 50, "the gateways keep writing");
    assert_eq!(shared.get(&stock).await.unwrap(), Some(legacy_address.into()));
    let web = AddressKey::service(&name, "web", "http");
    assert_eq!(
        shared.get(&web).await.unwrap(),
        first.address(&web).await,
        "new addresses get a shared record"
    );
}

/// Returns the record of instance `stock-0-<serial>` of the app `shop`.
fn instance(serial: u64, desired: &str) -> Value {
    json!({
        "id": format!("stock-0-{serial}"), "app": "shop", "service": "stock", "slot": 0,
        "version": "v1", "restart_nonce": 0, "node": "local", "desired": desired, "waits": [],
        "failures": 0, "not_before_ms": 0, "created_ms": 0,
        "previous": null
    })
}

#[tokio::test]
async fn holds_requests_during_restart_but_not_after_stop() {
    let fixture = TestGateway::new().await;
    fixture.put("apps/shop", &shop(&[])).await;
    let mut job = json!({
        "app": "shop", "spec": service("stock", "http", "http"), "version": "v1",
        "restart_nonce": 0, "state": "run"
    });
    fixture.put(&keys::job("shop", "stock"), &job).await;
    fixture.put(&keys::instance("shop", "stock-0-1"), &instance(1, "run")).await;
    assert_eq!(
        fixture.get("stock.shop.localhost", "/").await.0,
        503,
        "a first start holds no requests"
    );
    let old = text_endpoint("old").await;
    fixture.register("stock", old, InstanceHealth::Passing).await;

    fixture.put(&keys::instance("shop", "stock-0-1"), &instance(1, "stop")).await;
    fixture.register("stock", old, InstanceHealth::Draining).await;
    let request = fixture.get("stock.shop.localhost", "/");
    let replace = async {
        with_timeout(async {
            while fixture.gateway.listener_stats()["gateway"].requests_in_flight == 0 {
                tokio::task::yield_now().await;
            }
        })
        .await;
        fixture.delete("registry/shop/stock/stock-0-1").await;
        let next = instance(2, "run");
        fixture.put(&keys::instance("shop", "stock-0-2"), &next).await;
        fixture.delete(&keys::instance("shop", "stock-0-1")).await;
        fixture.register("stock", text_endpoint("new").await, InstanceHealth::Passing).await;
    };
    let (response, ()) = tokio::join!(request, replace);
    assert_eq!(response, (200, "new".to_owned()));

    job["state"] = "stop".into();
    fixture.put(&keys::job("shop", "stock"), &job).await;
    fixture.put(&keys::instance("shop", "stock-0-2"), &instance(2, "stop")).await;
    fixture.delete("registry/shop/stock/stock-0-1").await;
    let (status, body) = fixture.get("stock.shop.localhost", "/").await;
    assert_eq!(status, 503);
    assert!(body.contains("it is stopped; restart it"), "{body}");
}

#[tokio::test]
async fn skips_and_reports_invalid_objects() {
    let fixture = TestGateway::new().await;
    let routes = [
        route("bad", "/bad", &[("nowhere", 1)]),
        route("good", "/", &[("stock", 1)]),
        route("late", "/", &[("web", 1)]),
        route("zero", "/zero", &[("web", 0)]),
    ];
    fixture.put("apps/shop", &shop(&routes)).await;
    fixture.put("apps/torn", &json!({"app": 7})).await;
    fixture.register("stock", text_endpoint("stock").await, InstanceHealth::Passing).await;
    assert_eq!(fixture.get("shop.localhost", "/").await, (200, "stock".to_owned()));
    let rejected_objects = fixture.gateway.rejected_objects();
    let reason = |object: &str| {
        let found = rejected_objects.iter().find(|rejected| rejected.object == object);
        found.unwrap_or_else(|| panic!("{object} not found in {rejected_objects:?}")).reason.clone()
    };
    assert_eq!(rejected_objects.len(), 4, "{rejected_objects:?}");
    assert_eq!(reason("route shop/bad"), "service nowhere has no port http");
    assert_eq!(reason("route shop/late"), "route shop/good already matches shop.localhost/");
    assert_eq!(reason("route shop/zero"), "no target has a weight above 0");
    assert!(reason("apps/torn").contains("invalid type"));

    fixture.delete("apps/torn").await;
    assert_eq!(fixture.gateway.rejected_objects().len(), 3);
}

#[tokio::test]
async fn removing_app_removes_listeners_and_addresses() {
    let fixture = TestGateway::new().await;
    fixture.put("apps/shop", &shop(&[route("all", "/", &[("web", 1)])])).await;
    let address = fixture.address(&stock_key()).await.unwrap();
    fixture.delete("apps/shop").await;
    assert_eq!(fixture.address(&stock_key()).await, None);
    assert_eq!(
        AddressStore::for_node(fixture.store.clone(), NODE).list(None).await.unwrap().len(),
        0
    );
    assert_eq!(fixture.get("shop.localhost", "/").await.0, 404);
    with_timeout(async {
        while TcpStream::connect(address.socket_addr()).await.is_ok() {
            tokio::task::yield_now().await;
        }
    })
    .await;
}

#[tokio::test]
async fn relays_tcp_port_at_stable_address() {
    let fixture = TestGateway::new().await;
    let mut app = shop(&[]);
    app["app"]["services"]["stock"] = service("stock", "http", "tcp");
    fixture.put("apps/shop", &app).await;
    let echo = scripted_endpoint(|_, mut socket| async move {
        read_until(&mut socket, "ping\n").await;
        socket.write_all(b"pong\n").await.unwrap();
    });
    fixture.register("stock", echo.await, InstanceHealth::Passing).await;
    let address = fixture.address(&stock_key()).await.unwrap();
    let mut socket = TcpStream::connect(address.socket_addr()).await.unwrap();
    socket.write_all(b"ping\n").await.unwrap();
    assert_eq!(read_to_end(&mut socket).await, "pong\n");
}

#[tokio::test]
async fn shutdown_finishes_in_flight_requests() {
    let fixture = TestGateway::new().await;
    fixture.put("apps/shop", &shop(&[])).await;
    let (upstream, mut has_request, release) = gated_endpoint().await;
    fixture.register("stock", upstream, InstanceHealth::Passing).await;
    let idle_address = SocketAddr::from(([127, 0, 0, 1], fixture.gateway.port()));
    let mut idle = TcpStream::connect(idle_address).await.unwrap();
    let request = fixture.get("stock.shop.localhost", "/");
    let stop = async {
        with_timeout(has_request.wait_for(|received| *received)).await.unwrap();
        let shutdown = fixture.gateway.shutdown(crate::support::TEST_TIMEOUT);
        let release_request = async {
            // The idle connection closes once the shutdown has started.
            read_to_end(&mut idle).await;
            release.send(true).unwrap();
        };
        with_timeout(async { tokio::join!(shutdown, release_request) }).await;
    };
    let (response, ()) = tokio::join!(request, stop);
    assert_eq!(response, (200, "ok".to_owned()));
}

#[tokio::test]
async fn start_fails_if_port_is_in_use() {
    let taken = tokio::net::TcpListener::bind((IpAddr::V4(Ipv4Addr::LOCALHOST), 0)).await.unwrap();
    let options = GatewayOptions::new(NODE, taken.local_addr().unwrap());
    let store = Arc::new(MemoryStore::default());
    let error = Gateway::start(store, options, Tasks::new()).await.err().unwrap();
    assert!(error.to_string().contains("cannot be bound"), "{error}");
}

#[tokio::test]
async fn reloads_state_after_compaction() {
    let fixture = TestGateway::new().await;
    fixture.put("apps/shop", &shop(&[])).await;
    fixture.register("stock", text_endpoint("stock").await, InstanceHealth::Passing).await;
    // Nothing here yields to the watch, so these changes are compacted before it sees them.
    let delete_registrations = DeleteRange::new(SYNOD, KeyRange::prefix("registry/"));
    fixture.write_without_waiting(Op::Delete(delete_registrations)).await;
    let newest = fixture.write_without_waiting(Op::Put(Put::new(SYNOD, "other", "value"))).await;
    fixture.store.compact(SYNOD, newest).await.unwrap();
    fixture.wait_until_applied(newest).await;
    assert_eq!(fixture.get("stock.shop.localhost", "/").await.0, 503);
}

#[tokio::test]
async fn uses_other_nodes_loopback_only_in_same_network() {
    let fixture =
        TestGateway::on_node("n2", Arc::new(MemoryStore::default()), Duration::ZERO).await;
    fixture.put("apps/shop", &shop(&[])).await;
    fixture.register("web", text_endpoint("web").await, InstanceHealth::Passing).await;
    for (own_attributes, other_attributes, expected) in [
        (json!({}), json!({}), (503, "web-0-1 runs on node n1")),
        (json!({"network": "a"}), json!({}), (503, "web-0-1 runs on node n1")),
        (json!({"network": "a"}), json!({"network": "a"}), (200, "web")),
        (json!({"network": "a"}), json!({"network": "b"}), (503, "web-0-1 runs on node n1")),
    ] {
        for (name, attributes) in [("n2", own_attributes), (NODE, other_attributes)] {
            let node =
                json!({"name": name, "eligible": true, "capacity": 1, "attributes": attributes});
            fixture.put(&keys::node(name), &node).await;
        }
        let (status, body) = fixture.get("web.shop.localhost", "/").await;
        assert!(status == expected.0 && body.contains(expected.1), "{status} {body}");
    }
}
