//! Public listeners: TLS, the PROXY protocol, TCP routes and slow clients.

use std::io;
use std::net::{Ipv6Addr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use http::Request;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CipherSuite, ClientConfig, HandshakeKind, RootCertStore};
use synod_proxy::{GatewayCertificate, GatewayCredentials, ProxyOptions};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::{Harness, Row, parse_app, row};
use crate::support::{
    any_port, gated_endpoint, read_to_end, read_until, scripted_endpoint, with_timeout,
};

const HTTP: &str = "http://127.0.0.1:0";
const HTTPS: &str = "https://127.0.0.1:0";
const PROXIED: &str = "http://127.0.0.1:0?proxy-protocol";
const GET: &[u8] = b"GET / HTTP/1.1\r\nhost: plain.test\r\nconnection: close\r\n\r\n";
const ROUTES: &str = r#"
[secret.ca]
[route]
plain = { host = "plain.test", to = "web" }
exact = { host = "a.test", tls = "local", to = "web" }
wild = { host = "*.wild.test", tls = "local", to = "api" }
mutual = { host = "m.wild.test", path = "/admin", tls = "local", auth.client_ca = "secret.ca", to = "canary" }
"#;

async fn start(configure: impl FnOnce(&mut ProxyOptions)) -> Harness {
    Harness::with_options(ROUTES, |options| {
        options.proxy.public_listeners = [HTTP, HTTPS, PROXIED].join(",").parse().unwrap();
        configure(&mut options.proxy);
    })
    .await
}

async fn send(harness: &Harness, listener: &str, bytes: &[u8]) -> TcpStream {
    let mut socket = TcpStream::connect(harness.address(listener)).await.unwrap();
    socket.write_all(bytes).await.unwrap();
    socket
}

async fn exchange(harness: &Harness, listener: &str, bytes: &[u8]) -> String {
    read_to_end(&mut send(harness, listener, bytes).await).await
}

fn certificate(host: &str) -> GatewayCertificate {
    let pair = rcgen::generate_simple_self_signed([host.to_owned()]).unwrap();
    let (chain_pem, key_pem) = (pair.cert.pem(), pair.signing_key.serialize_pem());
    GatewayCertificate { host: host.into(), chain_pem, key_pem }
}

fn der(certificate: &GatewayCertificate) -> CertificateDer<'static> {
    CertificateDer::from_pem_slice(certificate.chain_pem.as_bytes()).unwrap()
}

fn install(harness: &Harness, certificates: &[&GatewayCertificate]) {
    let certificates = certificates.iter().copied().cloned().collect();
    let credentials = GatewayCredentials { certificates, ..GatewayCredentials::default() };
    harness.gateway.set_credentials(credentials.into());
}

#[expect(deprecated, reason = "ring is the only provider")]
fn trusting(certificate: &GatewayCertificate) -> ClientConfig {
    let mut roots = RootCertStore::empty();
    roots.add(der(certificate)).unwrap();
    ClientConfig::builder().with_root_certificates(roots).with_no_client_auth()
}

async fn tls(
    harness: &Harness,
    client: &ClientConfig,
    name: &'static str,
) -> io::Result<TlsStream<TcpStream>> {
    let socket = send(harness, HTTPS, b"").await;
    TlsConnector::from(Arc::new(client.clone())).connect(name.try_into().unwrap(), socket).await
}

async fn check_on(stream: io::Result<TlsStream<TcpStream>>, row: Row) {
    assert_eq!(row.failure(&row.send_on(stream.unwrap()).await), None);
}

async fn http2(harness: &Harness, window: u32) -> h2::client::SendRequest<bytes::Bytes> {
    let socket = send(harness, HTTP, b"").await;
    let handshake = h2::client::Builder::new().initial_window_size(window).handshake(socket);
    let (sender, connection) = handshake.await.unwrap();
    tokio::spawn(connection);
    sender
}

fn get(url: &str) -> Request<()> {
    Request::get(url).body(()).unwrap()
}

#[tokio::test]
async fn public_http_redirects_and_answers_probes() {
    let challenges = [("token".into(), "token.key".into())].into();
    let credentials = GatewayCredentials { challenges, ..GatewayCredentials::default() };
    let harness = start(|options| options.credentials = credentials.into()).await;
    let rows = [
        row("GET plain.test/").backend("web").forwards("x-forwarded-proto", "http"),
        row("GET web.shop.localhost/").status(404),
        row("POST A.test.:80/x?y").status(308).returns("location", "https://a.test/x?y"),
        row("GET x.wild.test/").header("x-forwarded-proto", "https").status(308),
        row("GET any.test/.well-known/synod/health").expect("/text", "ok\n"),
        row("GET a.test/.well-known/acme-challenge/token").expect("/text", "token.key"),
        row("GET plain.test/.well-known/acme-challenge/other").backend("web"),
    ];
    harness.check(rows.map(|row| row.via(HTTP))).await;
    harness.check([row("GET a.test/").backend("web")]).await;
    let untrusted = [b"PROXY UNKNOWN\r\n", GET].concat();
    assert_eq!(exchange(&harness, PROXIED, &untrusted).await, "");
}

#[tokio::test]
async fn tls_connection_serves_only_the_hosts_of_its_certificate() {
    let (harness, exact, wild) =
        (start(|_| {}).await, certificate("a.test"), certificate("*.wild.test"));
    install(&harness, &[&exact, &wild]);
    for (trusted, name, row) in [
        (&exact, "a.test", row("GET A.test:443/").forwards("x-forwarded-proto", "https")),
        (&exact, "a.test", row("GET plain.test/").status(421)),
        (&exact, "a.test", row("GET x.wild.test/").status(421)),
        (&wild, "x.wild.test", row("GET y.wild.test/").backend("api")),
        (&wild, "x.wild.test", row("GET m.wild.test/admin").status(421)),
    ] {
        check_on(tls(&harness, &trusting(trusted), name).await, row).await;
    }
    let error = tls(&harness, &trusting(&wild), "wild.test").await.unwrap_err();
    assert!(error.to_string().contains("alert"), "{error}");

    // A certificate without its key fails, but only where the gateway asks for one.
    let mut client = trusting(&wild);
    let key = PrivateKeyDer::from_pem_slice(wild.key_pem.as_bytes()).unwrap();
    let key = client.crypto_provider().key_provider.load_private_key(key).unwrap();
    let mismatched = SingleCertAndKey::from(CertifiedKey::new(vec![der(&exact)], key));
    client.client_auth_cert_resolver = Arc::new(mismatched);
    check_on(tls(&harness, &client, "x.wild.test").await, row("GET x.wild.test/")).await;
    let mut stream = tls(&harness, &client, "m.wild.test").await.unwrap();
    let error = with_timeout(stream.read_u8()).await.unwrap_err();
    assert!(error.to_string().contains("alert"), "{error}");
}

#[tokio::test]
async fn tls_resumes_and_changes_certificates_under_open_connections() {
    let (harness, old, new) = (start(|_| {}).await, certificate("a.test"), certificate("a.test"));
    install(&harness, &[&old]);
    let mut client = trusting(&old);
    check_on(tls(&harness, &client, "a.test").await, row("GET a.test/")).await;
    client.alpn_protocols = vec![b"http/1.1".into(), b"h2".into()];
    let open = tls(&harness, &client, "a.test").await.unwrap();
    let session = open.get_ref().1;
    assert_eq!(session.handshake_kind(), Some(HandshakeKind::Resumed));
    assert_eq!(session.alpn_protocol(), Some(&b"h2"[..]));
    let suite = session.negotiated_cipher_suite().unwrap().suite();
    assert_eq!(suite, CipherSuite::TLS13_AES_128_GCM_SHA256);

    install(&harness, &[&GatewayCertificate { key_pem: old.key_pem.clone(), ..new.clone() }]);
    check_on(tls(&harness, &trusting(&old), "a.test").await, row("GET a.test/")).await;
    install(&harness, &[&new]);
    check_on(tls(&harness, &trusting(&new), "a.test").await, row("GET a.test/")).await;

    let (mut sender, connection) = h2::client::handshake(open).await.unwrap();
    tokio::spawn(connection);
    let (response, _) = sender.send_request(get("https://a.test/"), true).unwrap();
    assert_eq!(with_timeout(response).await.unwrap().status(), 200);
}

#[tokio::test]
async fn proxy_protocol_names_the_client() {
    let harness = start(|options| options.trusted_proxies = "127.0.0.1".parse().unwrap()).await;
    let v2 = |command: u8, family: u8, source: &[u8], size: u8| {
        let mut header =
            [b"\r\n\r\n\0\r\nQUIT\n", &[command, family, 0, size][..], source].concat();
        header.resize(16 + usize::from(size), 0);
        header
    };
    let ipv6 = "2001:db8::1".parse::<Ipv6Addr>().unwrap().octets();
    for (header, client) in [
        (b"PROXY TCP4 192.0.2.1 192.0.2.2 1 2\r\n".to_vec(), Some("192.0.2.1")),
        (b"PROXY TCP6 ::ffff:192.0.2.1 ::1 1 2\r\n".to_vec(), Some("192.0.2.1")),
        (b"PROXY UNKNOWN\r\n".to_vec(), Some("127.0.0.1")),
        (v2(0x21, 0x11, &[192, 0, 2, 1], 15), Some("192.0.2.1")),
        (v2(0x21, 0x21, &ipv6, 36), Some("2001:db8::1")),
        (v2(0x20, 0x11, &[192, 0, 2, 1], 12), Some("127.0.0.1")),
        (v2(0x21, 0x21, &ipv6, 35), None),
        (v2(0x31, 0x11, &[], 12), None),
        (b"PROXY TCP4 ::1 ::1 1 2\r\n".to_vec(), None),
        (b"PROXY UNKNOWN\n".to_vec(), None),
        (format!("{:106}\r\n", "PROXY UNKNOWN").into_bytes(), None),
        (Vec::new(), None),
    ] {
        let response = exchange(&harness, PROXIED, &[&header, GET].concat()).await;
        let seen = response.split_once(r#""x-forwarded-for":""#);
        assert_eq!(seen.and_then(|(_, rest)| rest.split('"').next()), client, "{header:?}");
    }
    harness.check([row("GET a.test/").header("x-forwarded-proto", "https").via(HTTP)]).await;
}

#[tokio::test]
async fn tcp_route_follows_the_manifest() {
    let harness = start(|_| {}).await;
    let taken = TcpListener::bind(any_port()).unwrap();
    let address = taken.local_addr().unwrap();
    let (name, port) = (format!("tcp://{address}"), address.port());
    let app = |lists| parse_app(&format!("[route.db]\ntcp = {port}\nto = 'web'\n{lists}"));
    harness.apply(app("")).await;
    let rejected = harness.gateway.rejected_objects();
    assert!(rejected[0].reason.contains(&format!("cannot listen on {address}")), "{rejected:?}");
    drop(taken);
    with_timeout(harness.gateway.rejected().wait_for(Vec::is_empty)).await.unwrap();
    for (lists, is_admitted) in [
        ("allow = ['127.0.0.0/8']", true),
        ("allow = ['192.0.2.0/24']", false),
        ("deny = ['127.0.0.1']", false),
    ] {
        harness.apply(app(lists)).await;
        assert_eq!(exchange(&harness, &name, GET).await.contains("200 OK"), is_admitted, "{lists}");
    }
    harness.apply(parse_app("")).await;
    assert!(!harness.gateway.listeners().borrow().contains_key(&name));

    // A retired gateway also closes the connections of a removed route.
    harness.apply(app("")).await;
    with_timeout(harness.gateway.rejected().wait_for(Vec::is_empty)).await.unwrap();
    let mut open = send(&harness, &name, b"GET / HTTP/1.1\r\nhost: plain.test\r\n\r\n").await;
    read_until(&mut open, "200 OK").await;
    let remove = harness.apply(parse_app(""));
    with_timeout(async { tokio::join!(harness.gateway.retire(), remove) }).await;
}

#[tokio::test]
async fn connection_limits_spare_internal_listeners() {
    for limits in [(1, 9), (9, 1)] {
        let harness = start(|it| (it.public_connections_max, it.per_address_max) = limits).await;
        let mut first = send(&harness, HTTP, b"GET / HTTP/1.1\r\nhost: plain.test\r\n\r\n").await;
        read_until(&mut first, "200 OK").await;
        assert_eq!(exchange(&harness, HTTP, GET).await, "");
        harness.check([row("GET plain.test/")]).await;
        drop(first);
        with_timeout(async { while exchange(&harness, HTTP, GET).await.is_empty() {} }).await;
    }
}

#[tokio::test]
async fn http2_streams_count_against_the_address() {
    let harness = start(|options| options.per_address_max = 1).await;
    let (endpoint, mut has_request, _release) = gated_endpoint().await;
    harness.register("web", 0, endpoint).await;
    let mut sender = http2(&harness, 65_535).await;
    let _first = sender.send_request(get("http://plain.test/"), true).unwrap();
    with_timeout(has_request.wait_for(|received| *received)).await.unwrap();
    let (second, _) = sender.send_request(get("http://plain.test/"), true).unwrap();
    assert_eq!(with_timeout(second).await.unwrap().status(), 429);
}

/// Makes `web` start a chunked response to each GET, and repeat `chunk` unless it is empty. The
/// receiver gets a message whenever the gateway closes a connection.
async fn streaming_web(harness: &Harness, chunk: String) -> mpsc::Receiver<()> {
    let (sender, closed) = mpsc::channel(8);
    let endpoint = scripted_endpoint(move |_, mut socket| {
        let (sender, chunk) = (sender.clone(), chunk.clone());
        async move {
            if read_until(&mut socket, "\r\n\r\n").await.starts_with("GET") {
                let head = b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n";
                socket.write_all(head).await.unwrap();
                while !chunk.is_empty() && socket.write_all(chunk.as_bytes()).await.is_ok() {}
            }
            read_to_end(&mut socket).await;
            sender.send(()).await.unwrap();
        }
    });
    harness.register("web", 0, endpoint.await).await;
    closed
}

#[tokio::test]
async fn closes_unfinished_handshakes() {
    let harness = start(|options| {
        options.trusted_proxies = "127.0.0.1".parse().unwrap();
        options.head_timeout = Duration::from_millis(20);
    })
    .await;
    for (listener, start) in [(HTTP, &b""[..]), (HTTPS, b"\x16\x03\x01"), (PROXIED, b"PROXY ")] {
        assert_eq!(exchange(&harness, listener, start).await, "");
    }
}

#[tokio::test]
async fn closes_slow_clients() {
    let harness = start(|options| options.idle_timeout = Duration::from_secs(2)).await;
    let mut closed = streaming_web(&harness, format!("10000\r\n{}\r\n", "x".repeat(0x10000))).await;
    let _reader = send(&harness, HTTP, GET).await;
    let upload = b"POST / HTTP/1.1\r\nhost: plain.test\r\ncontent-length: 9\r\n\r\nx";
    let _writer = send(&harness, HTTP, upload).await;
    let _reader = http2(&harness, 0).await.send_request(get("http://plain.test/"), true).unwrap();
    let upload = Request::post("http://plain.test/").body(()).unwrap();
    let _writer = http2(&harness, 65_535).await.send_request(upload, false).unwrap();
    let (_sender, idle) = h2::client::handshake(send(&harness, HTTP, b"").await).await.unwrap();
    let _ = with_timeout(idle).await;
    for _ in 0..4 {
        with_timeout(closed.recv()).await.unwrap();
    }
}

#[tokio::test]
async fn eof_during_a_streamed_response_reaches_the_service() {
    let harness = start(|options| options.half_close_timeout = Duration::from_secs(3600)).await;
    let mut closed = streaming_web(&harness, String::new()).await;
    for listener in ["gateway", HTTP] {
        let mut socket = send(&harness, listener, GET).await;
        read_until(&mut socket, "\r\n\r\n").await;
        socket.shutdown().await.unwrap();
        with_timeout(closed.recv()).await.unwrap();
    }
}
