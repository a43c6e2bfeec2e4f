//! Address lists, CORS, limits, reserved headers, sticky cookies and compression.

use std::io::Write;

use bytes::Bytes;
use flate2::write::GzDecoder;
use http::Response;
use http_body_util::{BodyExt, Full};
use hyper_util::rt::TokioIo;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};

use super::{Harness, Row, parse_app, row};
use crate::support::{any_port, read_to_end, read_until, serve, with_timeout};

const PUBLIC: &str = "http://127.0.0.1:0";
const KEYS: &str = r#"auth.keys.consumers = { a = "secret.a", b = "secret.b" }"#;
const KEY_A: &str = "key-of-consumer-a";
const KEY_B: &str = "key-of-consumer-b";
const ALLOW_ORIGIN: &str = "access-control-allow-origin";
const CHUNKED_POST: &str =
    "POST / HTTP/1.1\r\nhost: shop.localhost\r\ntransfer-encoding: chunked\r\n\r\n";

/// Returns a manifest with one route, which has these settings.
fn site(settings: &str) -> String {
    format!("[route.site]\nto = \"web\"\n{settings}")
}

async fn with_keys(settings: &str) -> Harness {
    Harness::with_secrets(&site(&format!("{KEYS}\n{settings}")), &[("a", KEY_A), ("b", KEY_B)])
        .await
}

async fn behind_proxy(manifest: &str) -> Harness {
    let trusted = "127.0.0.1".parse().unwrap();
    Harness::with_options(manifest, |options| options.proxy.trusted_proxies = trusted).await
}

fn from(address: &str) -> Row {
    row("GET /").header("x-forwarded-for", address)
}

/// Replaces `web` with a socket that the test serves.
async fn take_over_web(harness: &Harness) -> TcpListener {
    let listener = TcpListener::bind(any_port()).await.unwrap();
    harness.register("web", 0, listener.local_addr().unwrap()).await;
    listener
}

/// Sends a request to `web`, and returns the client's and the service's socket.
async fn connect(harness: &Harness, request: &str) -> (TcpStream, TcpStream) {
    let listener = take_over_web(harness).await;
    let mut client = TcpStream::connect(harness.address("gateway")).await.unwrap();
    client.write_all(request.as_bytes()).await.unwrap();
    (client, with_timeout(listener.accept()).await.unwrap().0)
}

#[tokio::test]
async fn address_lists_see_the_client_behind_trusted_proxies_only() {
    let manifest = site("allow = ['192.0.2.0/24', '2001:db8::/32']\ndeny = ['192.0.2.9']");
    let rows = [
        from("192.0.2.1"),
        from("[2001:db8::1]:4000, 127.0.0.1"),
        from("192.0.2.9").status(403).returns("x-synod-cause", "address_denied"),
        from("::ffff:192.0.2.9").status(403),
        from("192.0.2.1, 198.51.100.1").status(403),
        from("192.0.2.1").header("x-forwarded-for", "unknown").status(403),
        row("GET /").via_route("site").status(403),
        row("POST /").header("content-type", "application/grpc").returns("grpc-status", "7"),
    ];
    behind_proxy(&manifest).await.check(rows).await;
    Harness::start(&manifest).await.check([from("192.0.2.1").status(403)]).await;
}

#[tokio::test]
async fn cors_answers_preflights_before_auth_and_marks_refusals() {
    let harness = with_keys(
        "methods = ['PUT', 'POST']
        [route.site.cors]
        origins = ['https://*.a.test']
        methods = ['PUT']
        headers = ['x-api-key']
        expose = ['ratelimit']
        credentials = true",
    )
    .await;
    let good = "https://app.a.test";
    let ask = |origin, method| {
        row("OPTIONS /").header("origin", origin).header("access-control-request-method", method)
    };
    let put = |origin| row("PUT /").header("origin", origin).returns("vary", "origin");
    let rows = [
        ask(good, "PUT")
            .header("access-control-request-headers", "x-api-key")
            .status(204)
            .returns(ALLOW_ORIGIN, good)
            .returns("access-control-allow-methods", "PUT")
            .returns("access-control-allow-headers", "x-api-key")
            .returns("access-control-allow-credentials", "true")
            .returns("access-control-max-age", "600"),
        ask(good, "POST").status(403),
        ask(good, "DELETE").status(404),
        ask(good, "PUT").header("access-control-request-headers", "x-other").status(403),
        put(good).status(401).returns(ALLOW_ORIGIN, good),
        put(good).header("x-api-key", KEY_A).returns("access-control-expose-headers", "ratelimit"),
        put("https://b.test").header("x-api-key", KEY_A).returns(ALLOW_ORIGIN, None),
    ];
    harness.check(rows).await;
    let others =
        ["null", "https://a.test", "http://x.a.test", "https://xa.test", "https://x.a.test:1"];
    harness.check(others.map(|it| ask(it, "PUT").status(403).returns(ALLOW_ORIGIN, None))).await;
    let open = Harness::start(&site("cors.origins = ['*']")).await;
    open.check([row("OPTIONS /").backend("web").returns(ALLOW_ORIGIN, "*").returns("vary", None)])
        .await;
}

#[tokio::test]
async fn rates_survive_updates_and_are_counted() {
    let manifest = site("rate = [{ limit = '3/24h', by = 'route' }, { limit = '1/h' }]");
    let harness = behind_proxy(&manifest).await;
    let first = from("2001:db8::1")
        .returns("ratelimit", r#""rate-2";r=0;t=3600"#)
        .returns("ratelimit-policy", r#""rate-1";q=3;w=86400, "rate-2";q=1;w=3600"#);
    harness.check([first]).await;
    harness.apply(parse_app(&format!("{manifest}\ncompress = true"))).await;
    let refused = harness.send(&from("2001:db8::2")).await;
    let retry_after: u32 = refused.headers()["retry-after"].to_str().unwrap().parse().unwrap();
    assert!(refused.status() == 429 && (3000..=3600).contains(&retry_after), "{refused:?}");
    // The refused request has not used up the shared limit.
    harness
        .check([from("2001:db8:0:1::1"), from("192.0.2.1"), from("192.0.2.2").status(429)])
        .await;

    let (stats, spans) = harness.gateway.take_traffic();
    let own = stats.iter().find(|stats| stats.service == "shop/").unwrap();
    assert_eq!((&*own.route, own.rejections["rate"]), ("site", 2));
    let span = spans.into_iter().find(|span| span.status == 429).unwrap();
    assert_eq!((&*span.route, &*span.cause.unwrap().0), ("site", "rate_limited"));
}

#[tokio::test]
async fn rates_by_consumer_and_header_are_separate() {
    let key = |key| row("GET /").header("x-api-key", key);
    for (by, repeated_anonymous) in [("consumer", 401), ("header:x-api-key", 429)] {
        let harness = with_keys(&format!("rate = {{ limit = '1/h', by = '{by}' }}")).await;
        harness.check([row("GET /").status(401), row("GET /").status(repeated_anonymous)]).await;
        harness.check([key(KEY_A), key(KEY_A).status(429), key(KEY_B)]).await;
    }
}

#[tokio::test]
async fn concurrency_is_held_until_the_body_or_tunnel_ends() {
    let upgrade = "connection: upgrade\r\nupgrade: websocket\r\n";
    for (status, headers) in [(200, "connection: close\r\n"), (101, upgrade)] {
        let harness = Harness::start(&site("concurrency = 1")).await;
        let request = format!("GET / HTTP/1.1\r\nhost: shop.localhost\r\n{headers}\r\n");
        let (mut client, mut service) = connect(&harness, &request).await;
        read_until(&mut service, "\r\n\r\n").await;
        let response = format!("HTTP/1.1 {status} OK\r\n{headers}\r\nfirst");
        service.write_all(response.as_bytes()).await.unwrap();
        read_until(&mut client, "first").await;
        harness.check([row("GET /").status(429).returns("retry-after", "1")]).await;
        drop((client, service));
        harness.register("web", 0, super::echo_backend("web").await).await;
        with_timeout(async { while harness.send(&row("GET /")).await.status() != 200 {} }).await;
    }
}

#[tokio::test]
async fn max_body_limits_declared_and_chunked_bodies() {
    let harness = Harness::start(&site("max_body = '1KiB'")).await;
    let sized = |length| row("POST /").body("x".repeat(length));
    let chunked = |length| sized(length).header("transfer-encoding", "chunked");
    harness
        .check([sized(1024), sized(1025).status(413), chunked(1024), chunked(1025).status(413)])
        .await;

    let start = format!("{CHUNKED_POST}400\r\n{}!\r\n", "x".repeat(1023));
    let (mut client, mut service) = connect(&harness, &start).await;
    read_until(&mut service, "!\r\n").await;
    client.write_all(b"1\r\ny\r\n0\r\n\r\n").await.unwrap();
    read_until(&mut client, "body_too_large").await;
    assert_eq!(read_to_end(&mut service).await, "");
}

#[tokio::test]
async fn clients_cannot_send_reserved_headers_on_open_routes() {
    let manifest = site(
        "[route]
        open = { host = 'a.test', to = 'web' }
        admin = { path = '/admin', to = 'api', auth.forward = { to = 'api:/', headers = ['x-user'] } }",
    );
    let public = PUBLIC.parse().unwrap();
    let harness = Harness::with_options(&manifest, |it| it.proxy.public_listeners = public).await;
    let removes = |name| row("GET a.test/").header(name, "1").forwards(name, None);
    harness.check(["synod-consumer", "synod.consumer", "x-user", "x.user"].map(removes)).await;
    harness
        .check(["synod-fence", "x-synod-index", "x-user"].map(|it| removes(it).via(PUBLIC)))
        .await;
    let own = synod_registry::AddressKey::service("shop", "web", "http").to_string();
    harness.check([row("GET /").via(&own).header("x-user", "1").forwards("x-user", "1")]).await;

    let request = format!("{CHUNKED_POST}1\r\nx\r\n0\r\nx-user: 1\r\nx-sum: 2\r\n\r\n");
    let (_client, mut service) = connect(&harness, &request).await;
    assert!(!read_until(&mut service, "x-sum: 2\r\n\r\n").await.contains("x-user"));
}

#[tokio::test]
async fn gzip_follows_the_headers_of_request_and_response() {
    let harness = Harness::start(&site("compress = true")).await;
    // Responds with the headers of the request.
    let mirror = serve(|request| async move {
        let mut response = Response::new(Full::from("x".repeat(2000)));
        *response.headers_mut() = request.headers().clone();
        if request.headers().contains_key("range") {
            *response.status_mut() = http::StatusCode::PARTIAL_CONTENT;
        }
        response
    });
    let gzip = |line| row(line).header("accept-encoding", "gzip");
    harness.check([gzip("GET /small").returns("content-encoding", None)]).await;
    harness.register("web", 0, mirror.await).await;
    let text = |row: Row| row.header("content-type", "text/plain").header("etag", "\"1\"");
    let compressed = [gzip("GET /"), gzip("HEAD /").expect("/text", "")].map(|row| {
        text(row)
            .header("accept-ranges", "bytes")
            .returns("content-encoding", "gzip")
            .returns("vary", "accept-encoding")
            .returns("etag", "W/\"1\"")
            .returns("accept-ranges", None)
            .returns("content-length", None)
    });
    harness.check(compressed).await;
    let unchanged = [
        text(gzip("GET /"))
            .header("range", "bytes=0-")
            .status(206)
            .returns("vary", "accept-encoding"),
        text(row("GET /")).returns("vary", "accept-encoding").returns("etag", "\"1\""),
        text(gzip("GET /")).header("cache-control", "public, no-transform"),
        text(gzip("GET /")).header("content-range", "bytes 0-1999/3000"),
        text(gzip("GET /")).header("content-encoding", "br"),
        gzip("GET /").header("content-type", "application/grpc+json"),
    ];
    harness.check(unchanged.map(|row| row.returns("content-length", "2000"))).await;
}

#[tokio::test]
async fn gzip_delivers_each_chunk_at_once_and_keeps_trailers() {
    let harness = Harness::start(&site("compress = true")).await;
    let listener = take_over_web(&harness).await;
    let io = TokioIo::new(TcpStream::connect(harness.address("gateway")).await.unwrap());
    let (mut sender, connection) = hyper::client::conn::http1::handshake(io).await.unwrap();
    tokio::spawn(connection);
    let request = row("GET /").header("accept-encoding", "gzip").header("te", "trailers").request;
    let response = sender.send_request(request.map(Full::<Bytes>::new));
    let (mut service, _) = with_timeout(listener.accept()).await.unwrap();
    read_until(&mut service, "\r\n\r\n").await;
    let head = "HTTP/1.1 200 OK\r\ncontent-type: text/plain\r\ntransfer-encoding: chunked\r\n\r\n";
    service.write_all(format!("{head}3\r\none\r\n").as_bytes()).await.unwrap();

    let mut body = with_timeout(response).await.unwrap().into_body();
    let mut decoder = GzDecoder::new(Vec::new());
    while decoder.get_ref() != b"one" {
        let frame = with_timeout(body.frame()).await.unwrap().unwrap();
        decoder.write_all(frame.data_ref().unwrap()).unwrap();
        decoder.flush().unwrap();
    }
    service.write_all(b"3\r\ntwo\r\n0\r\nx-sum: 2\r\n\r\n").await.unwrap();
    let rest = with_timeout(body.collect()).await.unwrap();
    assert_eq!(rest.trailers().unwrap()["x-sum"], "2");
    decoder.write_all(&rest.to_bytes()).unwrap();
    assert_eq!(decoder.finish().unwrap(), b"onetwo");
}

#[tokio::test]
async fn sticky_cookie_keeps_the_target_of_the_first_response() {
    let harness = Harness::start(
        "[route.site]
        path = '/v1'
        strip = true
        to = [{ service = 'web', weight = 1 }, { service = 'canary', weight = 1 }]
        sticky = 'cookie:side'
        response_headers = { set.x-frame-options = 'DENY', remove = ['content-type'] }",
    )
    .await;
    for _ in 0..16 {
        let first = harness.send(&row("GET /v1/x")).await;
        let header = |name: &str| first.headers()[name].to_str().unwrap();
        let (cookie, attributes) = header("set-cookie").split_once("; ").unwrap();
        assert_eq!(attributes, "Path=/; HttpOnly; SameSite=Lax");
        let second = row("GET /v1/x")
            .header("cookie", &format!("sides=1; {cookie}"))
            .backend(header("x-backend"))
            .forwards("x-forwarded-prefix", "/v1")
            .returns("set-cookie", None)
            .returns("x-frame-options", "DENY")
            .returns("content-type", None);
        harness.check([second]).await;
    }
}

#[tokio::test]
async fn held_request_passes_its_policies_once_and_skips_no_new_ones() {
    let (limited, denied) = ("strip = true\nrate.limit = '1/h'", "deny = ['127.0.0.1']");
    let cases = [
        (limited, limited, row("GET /v1/x").backend("api").path("/x")),
        (
            limited,
            denied,
            row("GET /v1/x").status(503).returns("x-synod-cause", "policy_unavailable"),
        ),
        ("", denied, row("GET /v1/x").status(503).returns("x-synod-cause", "policy_unavailable")),
    ];
    let manifest = |to, settings| format!("[route.site]\npath = '/v1'\nto = '{to}'\n{settings}");
    for (before, after, row) in cases {
        let (failed, mut has_failed) = tokio::sync::watch::channel(());
        let callback = synod_proxy::OnFailedConnection::new(move |_| failed.send_replace(()));
        let harness = Harness::with_options(&manifest("web", before), |options| {
            options.proxy.on_failed_connection = Some(callback);
        })
        .await;
        harness.register("web", 0, synod_testkit::reserved_address()).await;
        let update = async {
            with_timeout(has_failed.changed()).await.unwrap();
            harness.apply(parse_app(&manifest("api", after))).await;
        };
        tokio::join!(harness.check([row]), update);
    }
}
