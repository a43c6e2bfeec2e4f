//! Tests gateways that reach each other's instances through tunnels.

mod mesh;

use std::net::TcpListener;

use synod_crypto::{NodeCa, NodeCredentials, NodeKey, NodePurpose};
use synod_proxy::{NodeTunnels, TUNNEL_LISTENER, TunnelSetup};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, copy_bidirectional};
use tokio::sync::watch;
use tokio_rustls::TlsConnector;

use super::*;

/// The nodes `n0`, `n1` and `n2`. Requests enter at `n0`, and only `n2` is in another zone.
struct TestNodes {
    ca: NodeCa,
    nodes: Vec<TestGateway>,
    /// Stops all traffic to the tunnel port of `n1`, without closing a connection.
    is_cut: watch::Sender<bool>,
}

impl TestNodes {
    async fn start(protocol: &str) -> Self {
        let store: Arc<dyn Store> = Arc::new(MemoryStore::default());
        let ca = NodeCa::create(synod_base::ClusterId::new(1)).unwrap();
        let mut this = Self { ca, nodes: Vec::new(), is_cut: watch::Sender::default() };
        for (name, zone) in [("n0", "a"), ("n1", "a"), ("n2", "b")] {
            let socket = TcpListener::bind(any_port()).unwrap();
            let mut address = socket.local_addr().unwrap();
            this.nodes.push(this.start_gateway(&store, name, socket).await);
            if name == "n1" {
                address = cuttable_link(address, this.is_cut.subscribe()).await;
            }
            let record = json!({
                "name": name, "id": name, "role": "worker", "labels": {"zone": zone}, "joined_ms": 0,
                "address": {"host": "127.0.0.1", "api_port": 1, "tunnel_port": address.port()},
            });
            this.put(&format!("cluster-nodes/{name}"), &record).await;
        }
        let mut app = shop(&[]);
        app["app"]["services"]["stock"] = service("stock", "http", protocol);
        this.put(&keys::app("shop"), &app).await;
        this
    }

    async fn start_gateway(
        &self,
        store: &Arc<dyn Store>,
        name: &str,
        socket: TcpListener,
    ) -> TestGateway {
        let pem = self.credentials(name, NodePurpose::Tunnel).pem().to_owned();
        let setup = TunnelSetup { address: socket.local_addr().unwrap(), pem };
        let mut options = GatewayOptions::new(name, any_port());
        options.proxy.drain_timeout = Duration::from_secs(3600);
        options.proxy.upstream_idle_timeout = Duration::from_secs(3600);
        options.proxy.tunnels = Some(Arc::new(NodeTunnels::new(&setup, Tasks::new()).unwrap()));
        let sockets = [(TUNNEL_LISTENER.to_owned(), socket)].into();
        let gateway = Gateway::start_with_listeners(store.clone(), options, sockets, Tasks::new());
        TestGateway { store: store.clone(), gateway: gateway.await.unwrap() }
    }

    fn credentials(&self, name: &str, purpose: NodePurpose) -> NodeCredentials {
        let key = NodeKey::create().unwrap();
        key.with_chain(&self.ca.issue(name, name, purpose, &key.request().unwrap()).unwrap())
            .unwrap()
    }

    /// Waits until all gateways route by the change.
    async fn write(&self, op: Op) -> Revision {
        let revision = self.nodes[0].write_without_waiting(op).await;
        for node in &self.nodes {
            with_timeout(node.gateway.routed().wait_for(|it| *it >= revision)).await.unwrap();
        }
        revision
    }

    async fn put(&self, key: &str, value: &Value) -> Revision {
        self.write(Op::Put(Put::new(SYNOD, key, value.to_string()))).await
    }

    async fn delete(&self, key: &str) {
        self.write(Op::Delete(DeleteRange::new(SYNOD, KeyRange::key(key)))).await;
    }

    /// Runs `stock-<node>-1` on a node. Its registration claims that it is on `n0`.
    async fn run(&self, node: u32, address: SocketAddr, health: InstanceHealth) -> Revision {
        let (id, port) = (format!("stock-{node}-1"), address.port());
        let instance = json!({
            "id": id, "app": "shop", "service": "stock", "slot": node, "version": "v1",
            "restart_nonce": 0, "node": format!("n{node}"), "desired": "run", "waits": [],
            "failures": 0, "not_before_ms": 0, "created_ms": 0,
        });
        self.put(&keys::instance("shop", &id), &instance).await;
        let status = json!({"id": id, "phase": "running", "ready": true, "ports": {"http": port}});
        self.put(&keys::status("shop", &id), &status).await;
        let registration = json!({
            "app": "shop", "service": "stock", "instance": id, "node": "n0", "version": "v1",
            "address": address.ip(), "ports": {"http": {"number": port, "protocol": "http"}},
            "health": health, "since_ms": 0,
        });
        self.put(&format!("registry/shop/stock/{id}"), &registration).await
    }

    fn listener(&self, node: usize, name: &str) -> SocketAddr {
        self.nodes[node].gateway.listeners().borrow()[name]
    }

    async fn connect(&self) -> TcpStream {
        TcpStream::connect(self.listener(0, &stock_key().to_string())).await.unwrap()
    }

    async fn get(&self) -> String {
        self.nodes[0].get("stock.shop.localhost", "/").await.1
    }

    /// Sends a request that cannot be repeated.
    async fn post(&self) -> String {
        let mut socket = self.connect().await;
        let request = "POST / HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
        socket.write_all(request.as_bytes()).await.unwrap();
        parse_response(&read_to_end(&mut socket).await).1
    }
}

async fn cuttable_link(target: SocketAddr, is_cut: watch::Receiver<bool>) -> SocketAddr {
    scripted_endpoint(move |_, mut client| {
        let mut is_cut = is_cut.clone();
        async move {
            let mut server = TcpStream::connect(target).await.unwrap();
            tokio::select! {
                biased;
                _ = is_cut.wait_for(|is_cut| *is_cut) => {}
                _ = copy_bidirectional(&mut client, &mut server) => return,
            }
            std::future::pending::<()>().await;
        }
    })
    .await
}

#[tokio::test]
async fn prefers_own_zone_and_keeps_expired_endpoints() {
    for protocol in ["http", "grpc"] {
        let cluster = TestNodes::start(protocol).await;
        cluster.run(2, text_endpoint("far").await, InstanceHealth::Passing).await;
        cluster.run(1, reserved_address(), InstanceHealth::Passing).await;
        assert_eq!(cluster.post().await, "far");
        cluster.run(1, text_endpoint("near").await, InstanceHealth::Passing).await;
        assert_eq!([cluster.get().await, cluster.get().await], ["near"; 2]);
        let stats = &cluster.nodes[0].gateway.tunnel_stats().unwrap()[0];
        assert_eq!((&*stats.peer, stats.opened, stats.failed), ("n1", 1, 1));

        cluster.delete("registry/shop/stock/stock-1-1").await;
        assert_eq!([cluster.get().await, cluster.get().await], ["far"; 2]);
        cluster.delete(&keys::instance("shop", "stock-2-1")).await;
        assert_eq!(cluster.get().await, "near");
    }
}

#[tokio::test]
async fn drain_waits_for_requests_from_other_nodes() {
    let cluster = TestNodes::start("http").await;
    let (endpoint, mut has_request, gate) = gated_endpoint().await;
    cluster.run(1, endpoint, InstanceHealth::Passing).await;
    let drain = async {
        has_request.wait_for(|it| *it).await.unwrap();
        let revision = cluster.run(1, endpoint, InstanceHealth::Draining).await;
        assert!(*cluster.nodes[1].gateway.applied().borrow() < revision);
        gate.send_replace(true);
        cluster.nodes[1].wait_until_applied(revision).await;
    };
    let (response, ()) = tokio::join!(cluster.nodes[0].get("stock.shop.localhost", "/"), drain);
    assert_eq!(response.0, 200);
}

#[tokio::test]
async fn pooled_tunnels_delay_neither_an_upgrade_nor_a_drain() {
    let check = async |protocol| {
        let (cluster, endpoint) = (TestNodes::start(protocol).await, text_endpoint("ok").await);
        cluster.run(1, endpoint, InstanceHealth::Passing).await;
        assert_eq!(cluster.post().await, "ok");
        let old = &cluster.nodes[1];
        let socket = old.gateway.socket(TUNNEL_LISTENER).unwrap().unwrap();
        let new = cluster.start_gateway(&old.store, "n1", socket.into());
        let ((), new) = tokio::join!(biased; with_timeout(old.gateway.retire()), new);
        assert_eq!(cluster.post().await, "ok");
        new.wait_until_applied(cluster.run(1, endpoint, InstanceHealth::Draining).await).await;
    };
    tokio::join!(check("http"), check("grpc"));
}

#[tokio::test]
async fn avoids_silent_node_until_it_responds() {
    let cluster = TestNodes::start("http").await;
    cluster.run(1, text_endpoint("near").await, InstanceHealth::Passing).await;
    cluster.run(2, text_endpoint("far").await, InstanceHealth::Passing).await;
    assert_eq!(cluster.get().await, "near");
    cluster.is_cut.send_replace(true);
    // The first request gets the pooled tunnel, and is repeated once that is aborted.
    assert_eq!([cluster.get().await, cluster.post().await], ["far"; 2]);
    let stats = &cluster.nodes[0].gateway.tunnel_stats().unwrap()[0];
    assert_eq!((stats.is_reachable, stats.open, stats.failed), (false, 0, 0));
    cluster.is_cut.send_replace(false);
    with_timeout(async { while cluster.post().await != "near" {} }).await;
}

#[tokio::test]
async fn relays_tcp_until_the_node_is_removed() {
    let cluster = TestNodes::start("tcp").await;
    let endpoint = scripted_endpoint(|_, mut socket| async move {
        socket.write_all(b"hello").await.unwrap();
        let received = tokio::io::copy(&mut socket, &mut tokio::io::sink()).await.unwrap_or(0);
        let _ = socket.write_all(received.to_string().as_bytes()).await;
    });
    cluster.run(1, endpoint.await, InstanceHealth::Passing).await;
    let mut client = cluster.connect().await;
    client.write_all(&vec![0; 1_000_000]).await.unwrap();
    client.shutdown().await.unwrap();
    assert_eq!(read_to_end(&mut client).await, "hello1000000");

    let mut client = cluster.connect().await;
    read_until(&mut client, "hello").await;
    cluster.delete("cluster-nodes/n1").await;
    let error = with_timeout(client.read_u8()).await.unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset);
}

#[tokio::test]
async fn carries_websockets() {
    const UPGRADE: &str = "Connection: upgrade\r\nUpgrade: websocket\r\n\r\n";
    let cluster = TestNodes::start("http").await;
    let endpoint = scripted_endpoint(|_, mut socket| async move {
        read_until(&mut socket, "\r\n\r\n").await;
        socket.write_all(format!("HTTP/1.1 101 OK\r\n{UPGRADE}").as_bytes()).await.unwrap();
        read_until(&mut socket, "ping").await;
        socket.write_all(b"pong").await.unwrap();
    });
    cluster.run(1, endpoint.await, InstanceHealth::Passing).await;
    let mut client = cluster.connect().await;
    let request = format!("GET / HTTP/1.1\r\nHost: localhost\r\n{UPGRADE}");
    client.write_all(request.as_bytes()).await.unwrap();
    assert!(read_until(&mut client, "\r\n\r\n").await.starts_with("HTTP/1.1 101"));
    client.write_all(b"ping").await.unwrap();
    assert_eq!(read_to_end(&mut client).await, "pong");
}

#[tokio::test]
async fn admits_only_listed_data_planes_to_registered_ports() {
    let cluster = TestNodes::start("http").await;
    let (own, other) = (text_endpoint("own").await, text_endpoint("other").await);
    cluster.run(1, own, InstanceHealth::Passing).await;
    cluster.run(2, other, InstanceHealth::Passing).await;
    let config = |name, purpose| cluster.credentials(name, purpose).node_client_config().unwrap();
    let open = async |config: &Arc<rustls::ClientConfig>, target: &str| {
        let socket = TcpStream::connect(cluster.listener(1, TUNNEL_LISTENER)).await.unwrap();
        let name = "n1.tunnel.synod".try_into().unwrap();
        let mut stream = TlsConnector::from(config.clone()).connect(name, socket).await.unwrap();
        let _ = stream.write_all(format!("CONNECT {target}\n").as_bytes()).await;
        let mut response = String::new();
        with_timeout(stream.read_line(&mut response)).await.unwrap();
        (response, stream)
    };
    let instance =
        |node, at: SocketAddr| format!("instance shop/stock stock-{node}-1 {}", at.port());
    let member = config("n0", NodePurpose::Tunnel);
    let mut anonymous = rustls::ClientConfig::clone(&config("n0", NodePurpose::Tunnel));
    let without_certificate = synod_crypto::pinned_client_config(cluster.ca.digest()).unwrap();
    anonymous.client_auth_cert_resolver = without_certificate.client_auth_cert_resolver.clone();
    for (config, target, reason) in [
        (&Arc::new(anonymous), instance(1, own), "list of nodes"),
        (&config("n0", NodePurpose::Worker), instance(1, own), "list of nodes"),
        (&config("n9", NodePurpose::Tunnel), instance(1, own), "list of nodes"),
        (&member, instance(1, other), "not ready"),
        (&member, instance(2, other), "not ready"),
        (&member, format!("container shop {own} 10.212.128.1"), "no such container"),
        (&member, format!("route {}", stock_key()), "not a gateway"),
        (&member, own.to_string(), "does not understand"),
    ] {
        let (response, _) = open(config, &target).await;
        assert!(response.starts_with("503 ") && response.contains(reason), "{target}: {response}");
    }
    let (response, mut stream) = open(&member, &instance(1, own)).await;
    assert_eq!(response, "200\n");
    cluster.delete("cluster-nodes/n0").await;
    with_timeout(stream.read_u8()).await.unwrap_err();
    assert!(open(&member, &instance(1, own)).await.0.contains("list of nodes"));
}
