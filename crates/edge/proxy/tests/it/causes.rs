//! The gateway reports a request as unsent only if no instance received it.

use synod_proxy::ProxyOptions;
use synod_routing::UpstreamProtocol;
use synod_testkit::reserved_address;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;

use crate::support::{
    OK_RESPONSE, TestProxy, config, read_to_end, read_until, serve, with_timeout,
};

const GET_AND_CLOSE: &[u8] = b"GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n";

#[tokio::test]
async fn strips_cause_header_from_upstream_response() {
    let relay = serve(|_| async {
        let response = http::Response::builder().status(503).header("retry-after", "7");
        response.header("x-synod-cause", "no_endpoints").body("relayed".into()).unwrap()
    })
    .await;
    for protocol in [UpstreamProtocol::Http1, UpstreamProtocol::Http2] {
        let fixture =
            TestProxy::with_config(config(&[relay], protocol, None), ProxyOptions::default());
        let response = fixture.send_raw(GET_AND_CLOSE).await;
        assert!(response.starts_with("HTTP/1.1 503"), "{response}");
        assert!(response.contains("retry-after: 7") && response.contains("relayed"), "{response}");
        assert!(!response.contains("x-synod-cause"), "{response}");
    }
}

#[tokio::test]
async fn failed_retry_reports_interrupted_attempt() {
    let listener = TcpListener::bind(reserved_address()).await.unwrap();
    let routes = config(&[listener.local_addr().unwrap()], UpstreamProtocol::Http1, None);
    let fixture =
        TestProxy::with_config(routes, ProxyOptions { held_max: 0, ..ProxyOptions::default() });
    let mut client = fixture.connect().await;
    client.write_all(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
    let (mut instance, _) = with_timeout(listener.accept()).await.unwrap();
    read_until(&mut instance, "\r\n\r\n").await;
    instance.write_all(OK_RESPONSE).await.unwrap();
    read_until(&mut client, "ok").await;

    // The instance receives the second request on the pooled connection, and crashes.
    client.write_all(GET_AND_CLOSE).await.unwrap();
    read_until(&mut instance, "\r\n\r\n").await;
    drop((listener, instance));
    let response = read_to_end(&mut client).await;
    assert_eq!(fixture.proxy.listener_stats()["main"].retries, 1);
    assert!(response.contains("x-synod-cause: upstream_failed"), "{response}");
}
