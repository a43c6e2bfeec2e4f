use std::time::Duration;

use synod_catalog::CheckStatus::{Critical, Passing, Warning};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::*;
use crate::Thresholds;

pub(crate) fn probe(target: ProbeTarget) -> Probe {
    Probe {
        target,
        interval: Duration::from_millis(20),
        timeout: Duration::from_secs(60),
        thresholds: Thresholds::default(),
        tls_server_name: None,
        tls_skip_verify: false,
    }
}

fn get(url: &str) -> HttpTarget {
    HttpTarget {
        url: url.into(),
        method: "GET".into(),
        headers: vec![("x-a".into(), "b".into())],
        body: String::new(),
        follow_redirects: true,
    }
}

async fn listen() -> (String, TcpListener) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    (listener.local_addr().unwrap().to_string(), listener)
}

#[tokio::test]
async fn http_status_decides_the_result() {
    let (address, listener) = listen().await;
    // Echoes the request, with the status in its path.
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut request = String::new();
            while !request.ends_with("\r\n\r\n") {
                request.push(stream.read_u8().await.unwrap().into());
            }
            let code = &request[5..8];
            let next = if code == "307" { code } else { "200" };
            let response = format!("HTTP/1.1 {code} X\r\nlocation: /{next}\r\n\r\n{request}");
            stream.write_all(response.as_bytes()).await.unwrap();
        }
    });
    for (code, expected, text) in [
        (200, Passing, "Basic dTpw"),
        (429, Warning, "x-a: b"),
        (503, Critical, "503 Service Unavailable Output: GET"),
        (302, Passing, "GET /200"),
        (307, Critical, "10 redirects"),
    ] {
        let target = get(&format!("http://u:p@{address}/{code}"));
        let (status, output) = run(&probe(ProbeTarget::Http(target)), 4096).await;
        assert_eq!(status, expected, "{output}");
        assert!(
            output.starts_with(&format!("HTTP GET http://{address}/")) && output.contains(text),
            "{output}"
        );
    }
}

#[tokio::test]
async fn silent_server_times_out() {
    let (address, _listener) = listen().await;
    let target = ProbeTarget::Http(get(&format!("http://{address}")));
    let result = run(&Probe { timeout: Duration::from_millis(1), ..probe(target) }, 1).await;
    assert_eq!(result, (Critical, format!("HTTP GET http://{address}: timed out after 1ms")));
}

#[tokio::test]
async fn grpc_with_an_untrusted_certificate_needs_skip_verify() {
    let (address, listener) = listen().await;
    let issued = rcgen::generate_simple_self_signed(["localhost".into()]).unwrap();
    let key = issued.signing_key.serialize_der().try_into().unwrap();
    let config = rustls::ServerConfig::builder_with_provider(tls::provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![issued.cert.der().clone()], key);
    let acceptor = tokio_rustls::TlsAcceptor::from(std::sync::Arc::new(config.unwrap()));
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let Ok(stream) = acceptor.accept(stream).await else { continue };
            let mut connection = h2::server::handshake(stream).await.unwrap();
            let (_request, mut respond) = connection.accept().await.unwrap().unwrap();
            let head = http::Response::builder().header("grpc-status", "0").body(()).unwrap();
            let serving = vec![0, 0, 0, 0, 2, 8, 1];
            respond.send_response(head, false).unwrap().send_data(serving.into(), true).unwrap();
            connection.accept().await;
        }
    });
    let probe = probe(ProbeTarget::Grpc { address, service: String::new(), tls: true });
    assert_eq!(run(&probe, 1).await.0, Critical);
    let (status, output) = run(&Probe { tls_skip_verify: true, ..probe }, 1).await;
    assert_eq!(status, Passing, "{output}");
}

fn request(target: &HttpTarget) -> Request<ClientBody> {
    build_request(target, &parse_url(&target.url).unwrap().0).unwrap()
}

#[test]
fn credentials_are_percent_decoded() {
    let request = request(&get("http://u:p%40+&=@a.test/"));
    let expected = format!("Basic {}", BASE64_STANDARD.encode("u:p@+&="));
    assert_eq!(request.headers()[AUTHORIZATION], expected);
}

#[test]
fn empty_post_has_a_length() {
    let request = request(&HttpTarget { method: "POST".into(), ..get("http://a.test/") });
    assert_eq!(request.headers()["content-length"], "0");
}

#[test]
fn unescaped_url_is_refused_with_a_remedy() {
    assert!(parse_url("http://a.test/b c").unwrap_err().contains("percent-encode"));
}

#[test]
fn redirects_resolve_dot_segments() {
    for (location, path) in [
        ("../d?e/../f", "/d?e/../f"),
        ("./d", "/b/d"),
        (".", "/b/"),
        ("../../..", "/"),
        ("/d//e", "/d//e"),
    ] {
        let target = redirect(get("http://a.test/b/c"), StatusCode::FOUND, location).unwrap();
        assert_eq!(target.url, format!("http://a.test{path}"));
    }
}

#[test]
fn redirects_stay_on_the_host() {
    let follow = |location| redirect(get("https://a.test/b/c"), StatusCode::FOUND, location).ok();
    assert_eq!(follow("d?e"), Some(get("https://a.test/b/d?e")));
    assert_eq!(follow("//a.test:1/"), Some(get("https://a.test:1/")));
    for location in ["//b.test/", "https://a.test@b.test/", "http://a.test/"] {
        assert_eq!(follow(location), None);
    }
}

#[test]
fn addresses_are_parsed_and_classified() {
    for (address, is_local) in [
        (":80", Some(true)),
        ("[::1]:80", Some(true)),
        ("LocalHost:80", Some(true)),
        ("a.test:80", Some(false)),
        ("a.test", None),
        ("a.test:65536", None),
    ] {
        let origin = ProbeTarget::Tcp { address: address.into(), tls: false }.origin();
        assert_eq!(origin.ok().map(|origin| origin.is_machine_local()), is_local, "{address}");
    }
    assert!(parse_url("http://a.test:65536/").is_err());
}
