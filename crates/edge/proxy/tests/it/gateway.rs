//! A gateway in front of a store: what is written there is routed here.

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

use crate::world::{
    StillClock, any_port, holding, read_to_end, read_until, says, scripted, soon, split,
};

/// The node that gateways are on, but for those that share a store.
const NODE: &str = "n1";

struct World {
    store: Arc<dyn Store>,
    gateway: Gateway,
}

impl World {
    async fn new() -> Self {
        Self::on(Arc::new(MemoryStore::default())).await
    }

    async fn on(store: Arc<dyn Store>) -> Self {
        // No test waits for that long.
        Self::with(store, Duration::from_secs(3600)).await
    }

    async fn with(store: Arc<dyn Store>, withdrawal_max: Duration) -> Self {
        Self::of_node(NODE, store, withdrawal_max).await
    }

    async fn of_node(node: &str, store: Arc<dyn Store>, withdrawal_max: Duration) -> Self {
        let mut options = GatewayOptions::new(node, any_port());
        options.proxy.withdrawal_max = withdrawal_max;
        options.proxy.last_words = withdrawal_max;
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
        let revision = self.write_only(op).await;
        self.applied(revision).await;
    }

    async fn write_only(&self, op: Op) -> Revision {
        self.store.txn(Txn::new(vec![op])).await.unwrap().changed[0].1
    }

    async fn applied(&self, revision: Revision) {
        soon(self.gateway.applied().wait_for(|applied| *applied >= revision)).await.unwrap();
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
    split(&read_to_end(&mut socket).await)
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

/// The app `shop` of services `web` and `stock`, each with an HTTP port.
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

fn stock() -> AddressKey {
    AddressKey::service("shop", "stock", "http")
}

#[tokio::test]
async fn services_and_routes_are_reached_by_name_and_by_stable_address() {
    let world = World::new().await;
    let routes = [route("all", "/", &[("web", 1)]), route("api", "/api", &[("stock", 1)])];
    world.put("apps/shop", &shop(&routes)).await;
    world.register("web", says("web").await, InstanceHealth::Passing).await;
    world.register("stock", says("stock").await, InstanceHealth::Passing).await;
    for (host, path, want) in [
        ("shop.localhost", "/", "web"),
        ("shop.localhost", "/api/7", "stock"),
        ("stock.shop.localhost", "/", "stock"),
        ("web.shop.localhost:8080", "/", "web"),
    ] {
        assert_eq!(world.get(host, path).await, (200, want.to_owned()), "{host}{path}");
    }
    assert_eq!(world.get("localhost", "/").await.0, 404);
    assert_eq!(world.gateway.status(), vec![]);

    let address = world.address(&stock()).await.unwrap();
    assert!((20_000..30_000).contains(&address.port), "{address}");
    let any_host = address.to_string();
    assert_eq!(get(address.socket_addr(), &any_host, "/").await, (200, "stock".into()));
    let api = world.address(&AddressKey::route("shop", "api")).await.unwrap();
    assert_eq!(get(api.socket_addr(), &any_host, "/api").await, (200, "stock".into()));
    assert_eq!(get(api.socket_addr(), &any_host, "/").await.0, 404);
    assert_ne!(api, address);
    assert!(world.gateway.counts()["gateway"].answers[1] >= 4);
}

/// Starts an upload to `host` that sends a byte after 20 seconds and then stalls. Returns after how many
/// seconds, in tens, it is answered with 504.
async fn stalled_upload(host: &str, routes: &[Value]) -> Option<u64> {
    let world = World::new().await;
    let listener = tokio::net::TcpListener::bind(any_port()).await.unwrap();
    world.put("apps/shop", &shop(routes)).await;
    world.register("web", listener.local_addr().unwrap(), InstanceHealth::Passing).await;
    let mut client = TcpStream::connect(("127.0.0.1", world.gateway.port())).await.unwrap();
    let post = format!("POST / HTTP/1.1\r\nHost: {host}\r\nContent-Length: 9\r\n\r\n<");
    client.write_all(post.as_bytes()).await.unwrap();
    let (mut service, _) = soon(listener.accept()).await.unwrap();
    read_until(&mut service, "<").await;
    tokio::time::pause();
    let clock = StillClock::new();
    clock.pass(Duration::from_secs(20)).await;
    client.write_all(b">").await.unwrap();
    read_until(&mut service, ">").await;
    let mut answered = None;
    for seconds in (30..100).step_by(10) {
        clock.pass(Duration::from_millis(10_010)).await;
        // One round for the timer, and one for the request.
        tokio::task::yield_now().await;
        tokio::task::yield_now().await;
        if world.gateway.counts()["gateway"].answers[4] > 0 {
            read_until(&mut client, "HTTP/1.1 504").await;
            answered = Some(seconds);
            break;
        }
    }
    tokio::time::resume();
    answered
}

#[tokio::test]
async fn a_stalled_upload_to_a_service_host_ends_like_one_over_a_route() {
    let routes = [route("all", "/", &[("web", 1)])];
    assert_eq!(stalled_upload("shop.localhost", &routes).await, Some(50));
    assert_eq!(stalled_upload("web.shop.localhost", &routes).await, Some(50));
}

#[tokio::test]
async fn a_stated_timeout_is_for_the_whole_request() {
    let mut stated = route("all", "/", &[("web", 1)]);
    stated["timeout"]["secs"] = 40.into();
    assert_eq!(stalled_upload("shop.localhost", &[stated]).await, Some(40));
}

#[tokio::test]
async fn what_a_lost_node_has_recorded_goes_with_the_app() {
    let world = World::new().await;
    let lost = AddressStore::for_node(world.store.clone(), "lost");
    world.put("apps/shop", &shop(&[])).await;
    lost.put(&stock(), SocketAddr::from(([127, 0, 0, 1], 20_000)).into()).await.unwrap();
    // It may return as long as there is something to return to, readable or not.
    world.put("apps/shop", &json!("from a later release")).await;
    world.put("apps/shop", &shop(&[route("all", "/", &[("web", 1)])])).await;
    assert!(lost.get(&stock()).await.unwrap().is_some());
    world.delete("apps/shop").await;
    assert_eq!(lost.get(&stock()).await.unwrap(), None);
}

#[tokio::test]
async fn an_unserved_service_says_what_its_instances_do() {
    let world = World::new().await;
    world.put("apps/shop", &shop(&[])).await;
    let (status, body) = world.get("stock.shop.localhost", "/").await;
    assert_eq!(status, 503);
    assert!(body.contains("no ready instance of shop/stock: none is running"), "{body}");

    let mut instance = json!({
        "id": "stock-0-3", "app": "shop", "service": "stock", "slot": 0, "version": "v1",
        "restart_nonce": 0, "node": "local", "desired": "hold",
        "waits": ["restarts in 4s: exited with code 3"], "failures": 1, "not_before_ms": 0,
        "created_ms": 0, "previous": null
    });
    world.put(&keys::instance("shop", "stock-0-3"), &instance).await;
    let (_, body) = world.get("stock.shop.localhost", "/").await;
    let want = "no ready instance of shop/stock: stock-0-3 restarts in 4s: exited with code 3";
    assert!(body.contains(want), "{body}");

    instance["desired"] = "run".into();
    world.put(&keys::instance("shop", "stock-0-3"), &instance).await;
    let status = json!({
        "id": "stock-0-3", "phase": "running", "ready": false,
        "reason": "GET /ready answered 500", "pid": 7, "ports": {}, "started_ms": 0, "exit": null
    });
    world.put(&keys::status("shop", "stock-0-3"), &status).await;
    let (_, body) = world.get("stock.shop.localhost", "/").await;
    assert!(body.contains("stock-0-3 is not ready: GET /ready answered 500"), "{body}");
}

#[tokio::test]
async fn a_draining_instance_gets_nothing_once_its_revision_is_applied() {
    let world = World::new().await;
    world.put("apps/shop", &shop(&[])).await;
    let address = says("ok").await;
    for (health, want) in [
        (InstanceHealth::Passing, 200),
        (InstanceHealth::Draining, 503),
        (InstanceHealth::Passing, 200),
        (InstanceHealth::Failing, 503),
    ] {
        world.register("stock", address, health).await;
        assert_eq!(world.get("stock.shop.localhost", "/").await.0, want, "{health:?}");
    }
    // A revision of something else is published too: whoever waits for it need not know.
    world.put("else/where", &json!(1)).await;
}

#[tokio::test]
async fn a_revision_is_told_once_what_it_withdrew_has_answered() {
    let world = World::new().await;
    world.put("apps/shop", &shop(&[])).await;
    let (upstream, mut has_request, release) = holding().await;
    world.register("stock", upstream, InstanceHealth::Passing).await;
    let asked = world.get("stock.shop.localhost", "/");
    let withdrawn = async {
        soon(has_request.wait_for(|has| *has)).await.unwrap();
        let before = *world.gateway.applied().borrow();
        world.write_only(registration("stock", upstream, InstanceHealth::Draining)).await;
        let web = registration("web", says("web").await, InstanceHealth::Passing);
        let last = world.write_only(web).await;
        // What came after the withdrawal is in use, so the gateway would have told by now.
        soon(async { while world.get("web.shop.localhost", "/").await.0 != 200 {} }).await;
        assert_eq!(world.get("stock.shop.localhost", "/").await.0, 503);
        assert_eq!(*world.gateway.applied().borrow(), before);
        release.send(true).unwrap();
        world.applied(last).await;
    };
    let (answer, ()) = tokio::join!(asked, withdrawn);
    assert_eq!(answer, (200, "ok".to_owned()));
}

#[tokio::test]
async fn a_request_without_end_is_not_waited_for_for_ever() {
    let world = World::with(Arc::new(MemoryStore::default()), Duration::from_millis(1)).await;
    world.put("apps/shop", &shop(&[])).await;
    let (upstream, mut has_request, release) = holding().await;
    world.register("stock", upstream, InstanceHealth::Passing).await;
    let asked = world.get("stock.shop.localhost", "/");
    let withdrawn = async {
        soon(has_request.wait_for(|has| *has)).await.unwrap();
        world.register("stock", upstream, InstanceHealth::Draining).await;
        release.send(true).unwrap();
    };
    let (answer, ()) = tokio::join!(asked, withdrawn);
    assert_eq!(answer, (200, "ok".to_owned()), "the request itself is not cut");
}

#[tokio::test]
async fn an_event_stream_does_not_keep_its_instance_from_ending() {
    let world = World::with(Arc::new(MemoryStore::default()), Duration::from_millis(1)).await;
    world.put("apps/shop", &shop(&[])).await;
    let upstream = scripted(|_, mut socket| async move {
        read_until(&mut socket, "\r\n\r\n").await;
        let events = b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\ndata: 1\n\n";
        socket.write_all(events).await.unwrap();
        read_to_end(&mut socket).await;
    })
    .await;
    world.register("stock", upstream, InstanceHealth::Passing).await;
    let gateway = SocketAddr::from(([127, 0, 0, 1], world.gateway.port()));
    let mut client = TcpStream::connect(gateway).await.unwrap();
    client.write_all(b"GET / HTTP/1.1\r\nHost: stock.shop.localhost\r\n\r\n").await.unwrap();
    read_until(&mut client, "data: 1").await;
    world.register("stock", upstream, InstanceHealth::Draining).await;
    read_until(&mut client, "0\r\n\r\n").await;
}

#[tokio::test]
async fn the_end_of_the_gateway_is_no_consent() {
    let world = World::new().await;
    let applied = world.gateway.applied();
    world.gateway.shutdown(Duration::from_secs(5)).await;
    assert!(applied.has_changed().is_ok(), "who waits for a revision would go on");
}

#[tokio::test]
async fn addresses_outlive_the_gateway() {
    let store: Arc<dyn Store> = Arc::new(MemoryStore::default());
    let first = World::on(store.clone()).await;
    // A name of its own: by their names others would be led to the same ports, and take them while
    // no gateway runs here.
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

    // Somebody else takes one of the ports meanwhile.
    let squatter = tokio::net::TcpListener::bind(web_before.socket_addr()).await.unwrap();
    let second = World::on(store).await;
    assert_eq!(second.address(&stock).await, Some(stock_before));
    assert_eq!(get(stock_before.socket_addr(), "a", "/").await.0, 503);
    let web_after = second.address(&web).await.unwrap();
    assert_ne!(web_after, web_before);
    assert_eq!(get(web_after.socket_addr(), "a", "/").await.0, 503);
    drop(squatter);
}

#[tokio::test]
async fn who_knows_a_service_by_a_port_that_is_gone_still_reaches_it() {
    let world = World::new().await;
    // Names of its own, as above.
    let [old, new] = ["old", "new"].map(|name| format!("{name}-{}", std::process::id()));
    let with_port = |port: &str| {
        let mut app = shop(&[]);
        app["app"]["services"]["stock"] = service("stock", port, "http");
        app
    };
    world.put("apps/shop", &with_port(&old)).await;
    let address = async |port: &str| {
        let key = AddressKey::service("shop", "stock", port);
        world.address(&key).await.unwrap().socket_addr()
    };
    let told = address(&old).await;
    // It calls its port `http`, and nobody waits for the instance that has the new name.
    world.register("stock", says("stock").await, InstanceHealth::Passing).await;
    assert_eq!(get(told, "a", "/").await, (200, "stock".into()));

    world.put("apps/shop", &with_port(&new)).await;
    assert_eq!(get(address(&new).await, "a", "/").await, (200, "stock".into()));
    assert_eq!(get(told, "a", "/").await, (200, "stock".into()));

    // Also when the service was gone meanwhile, as on another branch.
    let mut without = with_port(&new);
    without["app"]["services"].as_object_mut().unwrap().remove("stock");
    world.put("apps/shop", &without).await;
    soon(async {
        while TcpStream::connect(told).await.is_ok() {
            tokio::task::yield_now().await;
        }
    })
    .await;
    world.put("apps/shop", &with_port(&new)).await;
    assert_eq!(get(told, "a", "/").await, (200, "stock".into()));

    // Also when another port is added at once. That one's own address leads nowhere else.
    let with_ports = |first: &str, second: &str| {
        let mut app = with_port(first);
        let more = service("stock", second, "http")["ports"][0].clone();
        app["app"]["services"]["stock"]["ports"].as_array_mut().unwrap().push(more);
        app
    };
    let [next, second, third] = ["next", "second", "third"].map(|name| format!("{name}-{new}"));
    world.put("apps/shop", &with_ports(&next, &second)).await;
    assert_eq!(get(told, "a", "/").await, (200, "stock".into()));
    let of_second = address(&second).await;
    world.put("apps/shop", &with_ports(&next, &third)).await;
    assert!(TcpStream::connect(of_second).await.is_err());
    assert_eq!(get(told, "a", "/").await, (200, "stock".into()));
}

#[tokio::test]
async fn gateways_on_one_store_have_addresses_of_their_own() {
    let store: Arc<dyn Store> = Arc::new(MemoryStore::default());
    let name = format!("two-{}", std::process::id());
    let mut record = shop(&[]);
    record["app"]["name"] = json!(name);
    let stock = AddressKey::service(&name, "stock", "http");
    // As the first release left it.
    let shared = AddressStore::shared(store.clone());
    let before = reserved_address();
    shared.put(&stock, before.into()).await.unwrap();
    let app = Put::new(SYNOD, format!("apps/{name}"), record.to_string());
    store.txn(Txn::new(vec![Op::Put(app)])).await.unwrap();

    let first = World::on(store.clone()).await;
    let ours = first.address(&stock).await.unwrap().socket_addr();
    assert_eq!(ours, before, "links stay valid");
    let second = World::of_node("n2", store.clone(), Duration::from_secs(3600)).await;
    let its = AddressStore::for_node(store.clone(), "n2").get(&stock).await.unwrap().unwrap();
    assert_ne!(its, before.into());
    for address in [before, its.socket_addr()] {
        assert_eq!(get(address, "a", "/").await.0, 503);
    }

    // They come to rest, and have not touched what daemons of the first release read.
    let mut quiet = 0;
    for _ in 0..100 {
        let all = RangeRequest::new(SYNOD, KeyRange::all());
        let read = || store.range(all.clone(), Consistency::Linearizable);
        let revision = read().await.unwrap().revision;
        first.applied(revision).await;
        second.applied(revision).await;
        quiet = if read().await.unwrap().revision == revision { quiet + 1 } else { 0 };
    }
    assert!(quiet > 50, "they go on writing");
    assert_eq!(shared.get(&stock).await.unwrap(), Some(before.into()));
    let web = AddressKey::service(&name, "web", "http");
    assert_eq!(
        shared.get(&web).await.unwrap(),
        first.address(&web).await,
        "it is told of new ones"
    );
}

/// The instance `stock-0-<serial>` of the app `shop`.
fn instance(serial: u64, desired: &str) -> Value {
    json!({
        "id": format!("stock-0-{serial}"), "app": "shop", "service": "stock", "slot": 0,
        "version": "v1", "restart_nonce": 0, "node": "local", "desired": desired, "waits": [],
        "failures": 0, "not_before_ms": 0, "created_ms": 0,
        "previous": null
    })
}

#[tokio::test]
async fn a_restart_is_waited_for_and_a_stop_is_not() {
    let world = World::new().await;
    world.put("apps/shop", &shop(&[])).await;
    let mut job = json!({
        "app": "shop", "spec": service("stock", "http", "http"), "version": "v1",
        "restart_nonce": 0, "state": "run"
    });
    world.put(&keys::job("shop", "stock"), &job).await;
    world.put(&keys::instance("shop", "stock-0-1"), &instance(1, "run")).await;
    assert_eq!(world.get("stock.shop.localhost", "/").await.0, 503, "it has only begun");
    let old = says("old").await;
    world.register("stock", old, InstanceHealth::Passing).await;

    world.put(&keys::instance("shop", "stock-0-1"), &instance(1, "stop")).await;
    world.register("stock", old, InstanceHealth::Draining).await;
    let asked = world.get("stock.shop.localhost", "/");
    let replaced = async {
        soon(async {
            while world.gateway.counts()["gateway"].requests_in_flight == 0 {
                tokio::task::yield_now().await;
            }
        })
        .await;
        world.delete("registry/shop/stock/stock-0-1").await;
        let next = instance(2, "run");
        world.put(&keys::instance("shop", "stock-0-2"), &next).await;
        world.delete(&keys::instance("shop", "stock-0-1")).await;
        world.register("stock", says("new").await, InstanceHealth::Passing).await;
    };
    let (answer, ()) = tokio::join!(asked, replaced);
    assert_eq!(answer, (200, "new".to_owned()));

    job["state"] = "stop".into();
    world.put(&keys::job("shop", "stock"), &job).await;
    world.put(&keys::instance("shop", "stock-0-2"), &instance(2, "stop")).await;
    world.delete("registry/shop/stock/stock-0-1").await;
    let (status, body) = world.get("stock.shop.localhost", "/").await;
    assert_eq!(status, 503);
    assert!(body.contains("it is stopped; restart it"), "{body}");
}

#[tokio::test]
async fn what_is_not_usable_is_left_out_and_told() {
    let world = World::new().await;
    let routes = [
        route("bad", "/bad", &[("nowhere", 1)]),
        route("good", "/", &[("stock", 1)]),
        route("late", "/", &[("web", 1)]),
        route("zero", "/zero", &[("web", 0)]),
    ];
    world.put("apps/shop", &shop(&routes)).await;
    world.put("apps/torn", &json!({"app": 7})).await;
    world.register("stock", says("stock").await, InstanceHealth::Passing).await;
    assert_eq!(world.get("shop.localhost", "/").await, (200, "stock".to_owned()));
    let told = world.gateway.status();
    let reason = |object: &str| {
        let found = told.iter().find(|rejected| rejected.object == object);
        found.unwrap_or_else(|| panic!("{object} among {told:?}")).reason.clone()
    };
    assert_eq!(told.len(), 4, "{told:?}");
    assert_eq!(reason("route shop/bad"), "service nowhere has no port http");
    assert_eq!(reason("route shop/late"), "route shop/good answers to shop.localhost/ already");
    assert_eq!(reason("route shop/zero"), "no target has a weight above 0");
    assert!(reason("apps/torn").contains("invalid type"));

    world.delete("apps/torn").await;
    assert_eq!(world.gateway.status().len(), 3);
}

#[tokio::test]
async fn an_app_that_is_gone_leaves_no_listener_and_no_address() {
    let world = World::new().await;
    world.put("apps/shop", &shop(&[route("all", "/", &[("web", 1)])])).await;
    let address = world.address(&stock()).await.unwrap();
    world.delete("apps/shop").await;
    assert_eq!(world.address(&stock()).await, None);
    assert_eq!(
        AddressStore::for_node(world.store.clone(), NODE).list(None).await.unwrap().len(),
        0
    );
    assert_eq!(world.get("shop.localhost", "/").await.0, 404);
    soon(async {
        while TcpStream::connect(address.socket_addr()).await.is_ok() {
            tokio::task::yield_now().await;
        }
    })
    .await;
}

#[tokio::test]
async fn tcp_ports_are_reached_by_their_address() {
    let world = World::new().await;
    let mut app = shop(&[]);
    app["app"]["services"]["stock"] = service("stock", "http", "tcp");
    world.put("apps/shop", &app).await;
    let echo = scripted(|_, mut socket| async move {
        read_until(&mut socket, "ping\n").await;
        socket.write_all(b"pong\n").await.unwrap();
    });
    world.register("stock", echo.await, InstanceHealth::Passing).await;
    let address = world.address(&stock()).await.unwrap();
    let mut socket = TcpStream::connect(address.socket_addr()).await.unwrap();
    socket.write_all(b"ping\n").await.unwrap();
    assert_eq!(read_to_end(&mut socket).await, "pong\n");
}

#[tokio::test]
async fn shutdown_answers_what_has_begun() {
    let world = World::new().await;
    world.put("apps/shop", &shop(&[])).await;
    let (upstream, mut has_request, release) = holding().await;
    world.register("stock", upstream, InstanceHealth::Passing).await;
    let idle_address = SocketAddr::from(([127, 0, 0, 1], world.gateway.port()));
    let mut idle = TcpStream::connect(idle_address).await.unwrap();
    let asked = world.get("stock.shop.localhost", "/");
    let ended = async {
        soon(has_request.wait_for(|has| *has)).await.unwrap();
        let shutdown = world.gateway.shutdown(crate::world::SOON);
        let seen = async {
            // The idle connection's end says that the shutdown has begun.
            read_to_end(&mut idle).await;
            release.send(true).unwrap();
        };
        soon(async { tokio::join!(shutdown, seen) }).await;
    };
    let (answer, ()) = tokio::join!(asked, ended);
    assert_eq!(answer, (200, "ok".to_owned()));
}

#[tokio::test]
async fn a_taken_gateway_port_is_an_error() {
    let taken = tokio::net::TcpListener::bind((IpAddr::V4(Ipv4Addr::LOCALHOST), 0)).await.unwrap();
    let options = GatewayOptions::new(NODE, taken.local_addr().unwrap());
    let store = Arc::new(MemoryStore::default());
    let error = Gateway::start(store, options, Tasks::new()).await.err().unwrap();
    assert!(error.to_string().contains("cannot be bound"), "{error}");
}

#[tokio::test]
async fn a_gateway_overtaken_by_compaction_forgets_what_is_gone() {
    let world = World::new().await;
    world.put("apps/shop", &shop(&[])).await;
    world.register("stock", says("stock").await, InstanceHealth::Passing).await;
    // Nothing here yields to the watch, so all of it is compacted away unseen.
    let gone = DeleteRange::new(SYNOD, KeyRange::prefix("registry/"));
    world.write_only(Op::Delete(gone)).await;
    let newest = world.write_only(Op::Put(Put::new(SYNOD, "other", "value"))).await;
    world.store.compact(SYNOD, newest).await.unwrap();
    world.applied(newest).await;
    assert_eq!(world.get("stock.shop.localhost", "/").await.0, 503);
}

#[tokio::test]
async fn loopback_endpoints_of_another_node_are_used_only_in_the_same_network() {
    let world = World::of_node("n2", Arc::new(MemoryStore::default()), Duration::ZERO).await;
    world.put("apps/shop", &shop(&[])).await;
    world.register("web", says("web").await, InstanceHealth::Passing).await;
    for (own, other, expected) in [
        (json!({}), json!({}), (503, "web-0-1 runs on node n1")),
        (json!({"network": "a"}), json!({}), (503, "web-0-1 runs on node n1")),
        (json!({"network": "a"}), json!({"network": "a"}), (200, "web")),
        (json!({"network": "a"}), json!({"network": "b"}), (503, "web-0-1 runs on node n1")),
    ] {
        for (name, attributes) in [("n2", own), (NODE, other)] {
            let node =
                json!({"name": name, "eligible": true, "capacity": 1, "attributes": attributes});
            world.put(&keys::node(name), &node).await;
        }
        let (status, body) = world.get("web.shop.localhost", "/").await;
        assert!(status == expected.0 && body.contains(expected.1), "{status} {body}");
    }
}
