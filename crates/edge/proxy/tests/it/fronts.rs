//! Proxies in front: what those say that are trusted, and what anybody else says.

use synod_proxy::Options;
use synod_routing::UpstreamProtocol;

use crate::world::{World, config, echo, split};

const SAID: &str = "X-Forwarded-Proto: https\r\nX-Forwarded-For: 203.0.113.9\r\n\
    X-Forwarded-For: 10.0.0.1\r\nX-Forwarded-Host: shop.example\r\nX-Forwarded-Port: 443\r\n\
    X-Real-IP: 203.0.113.9\r\n";

/// What a service sees of a request with these headers, when these proxies are trusted.
async fn seen(trusted: &str, headers: &str) -> String {
    let options = Options { trusted_proxies: trusted.parse().unwrap(), ..Options::default() };
    let world = World::with(config(&[echo().await], UpstreamProtocol::Http1, None), options);
    let request = format!("GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n{headers}\r\n");
    split(&world.raw(request.as_bytes()).await).1
}

#[tokio::test]
async fn what_a_trusted_proxy_says_of_its_client_is_kept() {
    let text = seen("10.0.0.0/8, 127.0.0.1", SAID).await;
    for line in SAID.split_terminator("\r\n") {
        let (name, value) = line.split_once(": ").unwrap();
        let line = format!("{}: {value}\n", name.to_ascii_lowercase());
        assert!(text.contains(&line), "{line} is lost: {text}");
    }
    assert_eq!(text.matches("x-forwarded-proto").count(), 1, "{text}");
}

#[tokio::test]
async fn what_anybody_else_says_is_replaced() {
    let text = seen("127.0.0.2", SAID).await;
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
async fn what_a_trusted_proxy_does_not_say_is_added_unless_it_speaks_in_the_other_way() {
    let text = seen("127.0.0.1", "X-Forwarded-Proto: https\r\n").await;
    for line in
        ["x-forwarded-proto: https\n", "x-forwarded-for: 127.0.0.1\n", "x-forwarded-host: a\n"]
    {
        assert!(text.contains(line), "{text}");
    }
    let text = seen("127.0.0.1", "Forwarded: for=203.0.113.9;proto=https\r\n").await;
    assert!(text.contains("forwarded: for=203.0.113.9;proto=https\n"), "{text}");
    assert!(!text.contains("x-forwarded"), "{text}");
}

/// The proxy passes on what it does not know, and some servers read it as what they do know.
#[tokio::test]
async fn other_spellings_are_of_the_client_behind_it() {
    let text = seen("127.0.0.1", "X_Forwarded_For: 1.1.1.1\r\nX.Real-IP: 1.1.1.1\r\n").await;
    assert!(!text.contains("1.1.1.1"), "{text}");
}
