//! Tests calls in the mesh from `n0` to `stock` on `n1`. The tests play the shims of `web` and `mail`.

use std::os::fd::AsFd;
use std::os::unix::net::UnixListener;
use std::time::SystemTime;

use synod_crypto::{MeshCa, MeshPeer, MeshTls, mesh_tls_name};
use synod_mesh::{EdgeVerdict, MeshIdentity};
use synod_netns::{MeshDestination, MeshRequest, MeshResponse};
use synod_proxy::{GatewayCredentials, MeshCredentials};
use tokio::io::AsyncRead;
use tokio::net::UnixStream;
use tokio_rustls::client::TlsStream;

use super::*;
use crate::support::{echo_endpoint, serve};

struct TestMesh {
    cluster: TestNodes,
    ca: MeshCa,
    protocol: &'static str,
    shim_dir: tempfile::TempDir,
}

impl TestMesh {
    async fn start(protocol: &'static str, stock: SocketAddr, rules: Value) -> Self {
        let this = Self {
            cluster: TestNodes::start(protocol).await,
            ca: MeshCa::create(synod_base::ClusterId::new(1)).unwrap(),
            protocol,
            shim_dir: tempfile::tempdir().unwrap(),
        };
        for (node, names) in [(0, &["shop/web", "shop/mail"][..]), (1, &["shop/stock"])] {
            let identities =
                names.iter().map(|it| (it.to_string(), this.issue(node, it))).collect();
            let mesh = MeshCredentials { roots: this.ca.certificate_pem(), identities };
            let credentials = GatewayCredentials { mesh, ..Default::default() };
            this.cluster.nodes[node].gateway.set_credentials(Arc::new(credentials));
        }
        for service in ["web", "mail"] {
            let id = format!("{service}-0-1");
            let instance = json!({
                "id": id, "app": "shop", "service": service, "slot": 0, "version": "v1",
                "restart_nonce": 0, "node": "n0", "desired": "run", "waits": [],
                "failures": 0, "not_before_ms": 0, "created_ms": 0,
            });
            this.cluster.put(&keys::instance("shop", &id), &instance).await;
        }
        let socket = UnixListener::bind(this.shim_dir.path().join("mesh.sock")).unwrap();
        this.cluster.nodes[0].gateway.accept_shims(socket).unwrap();
        this.set_rules("enforce", rules).await;
        this.cluster.run(1, stock, InstanceHealth::Passing).await;
        this
    }

    fn issue(&self, node: usize, identity: &str) -> String {
        let spiffe_path = MeshIdentity::parse(identity).unwrap().spiffe_path();
        let (peer, key) = (
            MeshPeer { node_id: format!("n{node}"), spiffe_path },
            rcgen::KeyPair::generate().unwrap(),
        );
        let request =
            rcgen::CertificateParams::default().serialize_request(&key).unwrap().pem().unwrap();
        self.ca.issue(&peer, &request, SystemTime::now()).unwrap() + &key.serialize_pem()
    }

    async fn set_rules(&self, mode: &str, rules: Value) {
        let mut app = shop(&[]);
        app["app"]["services"]["stock"] = service("stock", "http", self.protocol);
        app["app"]["mesh"] = json!({"mode": mode, "allow": {"stock": rules}});
        self.cluster.put(&keys::app("shop"), &app).await;
    }

    /// Connects to the stable address of `stock` as an instance of `service`.
    async fn connect_as(&self, service: &str) -> Option<TcpStream> {
        let port = self.cluster.listener(0, &stock_key().to_string()).port();
        let request = MeshRequest {
            app: "shop".into(),
            service: service.into(),
            caller: Ipv4Addr::new(10, 212, 128, 1),
            is_open_without_mesh: true,
            destination: MeshDestination::Loopback { port },
        };
        let json = serde_json::to_vec(&request).unwrap();
        let mut shim = UnixStream::connect(self.shim_dir.path().join("mesh.sock")).await.unwrap();
        shim.write_u16(json.len().try_into().unwrap()).await.unwrap();
        shim.write_all(&json).await.unwrap();
        if shim.read_u8().await.unwrap() != MeshResponse::Accept as u8 {
            return None;
        }
        let listener = tokio::net::TcpListener::bind(any_port()).await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (accepted, _) = listener.accept().await.unwrap();
        synod_sys::descriptor::send(&shim, &[0], Some(accepted.as_fd())).unwrap();
        Some(client)
    }

    async fn get_as(&self, service: &str, path: &str) -> (u16, String) {
        let mut socket = self.connect_as(service).await.unwrap();
        socket.write_all(forged_request(path, "close").as_bytes()).await.unwrap();
        parse_response(&read_to_end(&mut socket).await)
    }

    /// Opens a tunnel to `n1` as a compromised node would. Returns the response line too.
    async fn open_tunnel(
        &self,
        node: usize,
        identity: &str,
        line: &str,
    ) -> (String, TlsStream<TcpStream>) {
        let tls = MeshTls::new(&self.ca.certificate_pem(), &self.issue(node, identity)).unwrap();
        let name = mesh_tls_name("n1", "/app/shop/service/stock").try_into().unwrap();
        let socket = TcpStream::connect(self.cluster.listener(1, TUNNEL_LISTENER)).await.unwrap();
        let mut stream = TlsConnector::from(tls.client).connect(name, socket).await.unwrap();
        stream.write_all(format!("{line}\n").as_bytes()).await.unwrap();
        let mut response = String::new();
        with_timeout(stream.read_line(&mut response)).await.unwrap();
        (response, stream)
    }

    /// Returns the caller, verdict, count and encrypted count of the edges of `n0`.
    fn take_edges(&self) -> Vec<(String, EdgeVerdict, u64, u64)> {
        let edges = self.cluster.nodes[0].gateway.take_mesh_edges().into_iter();
        edges.map(|it| (it.key.caller, it.key.verdict, it.count, it.encrypted)).collect()
    }
}

fn forged_request(path: &str, connection: &str) -> String {
    format!(
        "GET {path} HTTP/1.1\r\nHost: localhost\r\nSynod-Caller: shop/forged\r\n\
         synod_caller: shop/forged\r\nConnection: {connection}\r\n\r\n"
    )
}

/// Returns what arrives before the connection is closed or reset.
async fn read_remaining(stream: &mut (impl AsyncRead + Unpin)) -> String {
    let mut bytes = Vec::new();
    let _ = with_timeout(stream.read_to_end(&mut bytes)).await;
    String::from_utf8(bytes).unwrap()
}

#[tokio::test]
async fn each_caller_keeps_its_identity_across_nodes() {
    use EdgeVerdict::{Allowed, Denied, WouldDeny};
    for protocol in ["http", "grpc"] {
        let rules = json!([{"caller": "web"}, {"caller": "mail", "path": "/open"}]);
        let mesh = TestMesh::start(protocol, echo_endpoint().await, rules.clone()).await;
        for caller in ["web", "mail", "web"] {
            let (status, echo) = mesh.get_as(caller, "/open").await;
            assert_eq!(status, 200, "{echo}");
            assert!(echo.contains(&format!("synod-caller: shop/{caller}\n")), "{echo}");
            assert!(!echo.contains("forged"), "{echo}");
        }
        assert_eq!(mesh.cluster.nodes[0].gateway.tunnel_stats().unwrap()[0].opened, 2);
        assert_eq!(mesh.get_as("mail", "/closed").await.0, 403);
        assert!(mesh.cluster.get().await.contains("mesh_denied"));
        mesh.set_rules("audit", rules).await;
        assert!(mesh.cluster.get().await.contains("synod-caller: node.n0\n"));
        let expected = [
            ("node.n0", Denied, 1, 0),
            ("node.n0", WouldDeny, 1, 1),
            ("shop/mail", Allowed, 1, 1),
            ("shop/mail", Denied, 1, 0),
            ("shop/web", Allowed, 2, 2),
        ];
        assert_eq!(mesh.take_edges(), expected.map(|(a, b, c, d)| (a.to_owned(), b, c, d)));
    }
}

#[tokio::test]
async fn certificate_opens_only_what_its_service_may_call() {
    let stock = echo_endpoint().await;
    let mesh = TestMesh::start("http", stock, json!([{"caller": "web", "path": "/open"}])).await;
    let connect = format!("CONNECT instance shop/stock stock-1-1 {}", stock.port());
    for (node, identity, line, reason) in [
        (0, "shop/mail", &*connect, "no rule of the mesh"),
        (2, "shop/web", &*connect, "has no instance of shop/web"),
        (7, "shop/web", &*connect, "not in its list of nodes"),
        (0, "shop/web", "HEARTBEAT", "does not understand"),
    ] {
        let (response, _) = mesh.open_tunnel(node, identity, line).await;
        assert!(response.starts_with("503") && response.contains(reason), "{response}");
    }
    let (response, mut tunnel) = mesh.open_tunnel(0, "shop/web", &connect).await;
    assert_eq!(response, "200\n");
    tunnel.write_all(forged_request("/open", "keep-alive").as_bytes()).await.unwrap();
    let mut echo = String::new();
    while !echo.contains("synod-caller: shop/web\n\n") {
        assert!(with_timeout(tunnel.read_line(&mut echo)).await.unwrap() > 0, "{echo}");
    }
    assert!(!echo.contains("forged"), "{echo}");
    tunnel.write_all(forged_request("/closed/../open", "keep-alive").as_bytes()).await.unwrap();
    assert!(read_remaining(&mut tunnel).await.starts_with("HTTP/1.1 403"));
}

#[tokio::test]
async fn changed_rule_ends_only_the_calls_that_it_denies() {
    let upgrade = "Connection: upgrade\r\nUpgrade: websocket\r\n";
    let switched = "HTTP/1.1 101 \r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n";
    let endless = "HTTP/1.1 200 \r\nTransfer-Encoding: chunked\r\n\r\n";
    for (protocol, headers, head) in
        [("tcp", "", endless), ("http", "", endless), ("http", upgrade, switched)]
    {
        let (more, receiver) = watch::channel(());
        let stock = scripted_endpoint(move |_, mut socket| {
            let mut more = receiver.clone();
            async move {
                read_until(&mut socket, "\r\n\r\n").await;
                socket.write_all(format!("{head}3\r\none\r\n").as_bytes()).await.unwrap();
                more.changed().await.unwrap();
                let _ = socket.write_all(b"3\r\ntwo\r\n").await;
                std::future::pending::<()>().await;
            }
        });
        let mesh = TestMesh::start(protocol, stock.await, json!([{"caller": "*"}])).await;
        let open = async |service| {
            let mut socket = mesh.connect_as(service).await.unwrap();
            let request = format!("GET / HTTP/1.1\r\nHost: localhost\r\n{headers}\r\n");
            socket.write_all(request.as_bytes()).await.unwrap();
            read_until(&mut socket, "one").await;
            socket
        };
        let (mut web, mut mail) = (open("web").await, open("mail").await);
        mesh.set_rules("enforce", json!([{"caller": "web"}])).await;
        read_remaining(&mut mail).await;
        more.send_replace(());
        read_until(&mut web, "two").await;
        assert_eq!(mesh.connect_as("mail").await.is_none(), protocol == "tcp");
    }
}

#[tokio::test]
async fn drain_waits_for_calls_in_the_mesh() {
    for protocol in ["http", "grpc"] {
        let ((arrived, mut has_request), gate) = (watch::channel(false), watch::Sender::new(false));
        let released = gate.subscribe();
        let stock = serve(move |_| {
            arrived.send_replace(true);
            let mut released = released.clone();
            async move {
                released.wait_for(|it| *it).await.unwrap();
                http::Response::new("done".into())
            }
        });
        let stock = stock.await;
        let mesh = TestMesh::start(protocol, stock, json!([{"caller": "web"}])).await;
        let drain = async {
            has_request.wait_for(|it| *it).await.unwrap();
            let revision = mesh.cluster.run(1, stock, InstanceHealth::Draining).await;
            assert!(*mesh.cluster.nodes[1].gateway.applied().borrow() < revision);
            gate.send_replace(true);
            mesh.cluster.nodes[1].wait_until_applied(revision).await;
        };
        assert_eq!(tokio::join!(mesh.get_as("web", "/"), drain).0.0, 200);
    }
}

#[tokio::test]
async fn stream_is_refused_after_the_instance_has_closed_its_connection() {
    const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    // Stream 1, with END_STREAM and END_HEADERS: GET http://h/
    const REQUEST: &[u8] = b"\0\0\x06\x01\x05\0\0\0\x01\x82\x86\x84\x01\x01h";
    const RST_STREAM: u8 = 3;
    const GOAWAY: u8 = 7;
    let stock = scripted_endpoint(|_, mut socket| async move {
        read_until(&mut socket, "SM").await;
    });
    let stock = stock.await;
    let mesh = TestMesh::start("grpc", stock, json!([{"caller": "web"}])).await;
    let connect = format!("CONNECT instance shop/stock stock-1-1 {}", stock.port());
    let (_, mut tunnel) = mesh.open_tunnel(0, "shop/web", &connect).await;
    let read_frame = async |tunnel: &mut TlsStream<TcpStream>, kind| loop {
        let mut head = [0; 9];
        with_timeout(tunnel.read_exact(&mut head)).await.unwrap();
        let mut payload = vec![0; head[2].into()];
        tunnel.read_exact(&mut payload).await.unwrap();
        if head[3] == kind {
            return payload;
        }
    };
    tunnel.write_all(PREFACE).await.unwrap();
    read_frame(&mut tunnel, GOAWAY).await;
    tunnel.write_all(REQUEST).await.unwrap();
    let refused = u32::from(h2::Reason::REFUSED_STREAM).to_be_bytes();
    assert_eq!(read_frame(&mut tunnel, RST_STREAM).await, refused);
}
