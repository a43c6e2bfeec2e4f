//! Tests forwarding headers from trusted and untrusted peers.

use synod_proxy::ProxyOptions;
use synod_routing::UpstreamProtocol;

use crate::support::{TestProxy, config, echo_endpoint, parse_response};

const FORWARDING_HEADERS: &str = "X-Forwarded-Proto: https\r\nX-Forwarded-For: 203.0.113.9\r\n\
    X-Forwarded-For: 10.0.0.1\r\nX-Forwarded-Host: shop.example\r\nX-Forwarded-Port: 443\r\n\
    X-Real-IP: 203.0.113.9\r\n";

/// Sends a request with `headers` while trusting the `trusted` proxies, and returns it as the
/// service received it.
async fn forwarded_request(trusted: &str, headers: &str) -> String {
    let options =
        ProxyOptions { trusted_proxies: trusted.parse().unwrap(), ..ProxyOptions::default() };
    let fixture = TestProxy::with_config(
        config(&[echo_endpoint().await], UpstreamProtocol::Http1, None),
        options,
    );
    let request = format!("GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n{headers}\r\n");
    parse_response(&fixture.send_raw(request.as_bytes()).await).1
}

#[tokio::test]
async fn keeps_headers_from_trusted_proxy() {
    let text = forwarded_request("10.0.0.0/8, 127.0.0.1", FORWARDING_HEADERS).await;
    for line in FORWARDING_HEADERS.split_terminator("\r\n") {
        let (name, value) = line.split_once(": ").unwrap();
        let line = format!("{}: {value}\n", name.to_ascii_lowercase());
        assert!(text.contains(&line), "{line} is lost: {text}");
    }
    assert_eq!(text.matches("x-forwarded-proto").count(), 1, "{text}");
}

#[tokio::test]
async fn replaces_headers_from_untrusted_peer() {
    let text = forwarded_request("127.0.0.2", FORWARDING_HEADERS).await;
    for line in
        ["x-forwarded-proto: http\n", "x-forwarded-for: 127.0.0.1\n", "x-forwarded-host: a\n"]
    {
        assert!(text.contains(line), "{text}");
    }
    for word in ["203.0.113.9", "443", "https"] {
        assert!(!text.contains(word), "{word}: {text}");
    }
}

#[tokio::test]
async fn adds_missing_headers_unless_forwarded_is_present() {
    let text = forwarded_request("127.0.0.1", "X-Forwarded-Proto: https\r\n").await;
    for line in
        ["x-forwarded-proto: https\n", "x-forwarded-for: 127.0.0.1\n", "x-forwarded-host: a\n"]
    {
        assert!(text.contains(line), "{text}");
    }
    let text = forwarded_request("127.0.0.1", "Forwarded: for=203.0.113.9;proto=https\r\n").await;
    assert!(text.contains("forwarded: for=203.0.113.9;proto=https\n"), "{text}");
    assert!(!text.contains("x-forwarded"), "{text}");
}

/// A trusted proxy passes unknown spellings through from its client, and some servers treat them as
/// the real header.
#[tokio::test]
async fn strips_noncanonical_names_from_trusted_proxy() {
    let text =
        forwarded_request("127.0.0.1", "X_Forwarded_For: 1.1.1.1\r\nX.Real-IP: 1.1.1.1\r\n").await;
    assert!(!text.contains("1.1.1.1"), "{text}");
}
