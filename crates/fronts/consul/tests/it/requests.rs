//! Behaviour that all endpoints share.

use std::task::{Context, Waker};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::Request;
use serde_json::json;
use synod_catalog::{Caller, CallerLocation};
use synod_consul::{AclConfig, AgentInfo, BODY_BYTES_MAX, ConsulBackend, check_exposure};

use crate::fixture::{Fixture, TIMEOUT};

#[tokio::test]
async fn invalid_requests_get_a_reason() {
    let fixture = Fixture::start().await;
    for (path, status, reason) in [
        ("/", 501, "the endpoint \"/\""),
        ("/v1/query", 501, "/v1/query"),
        ("/v1/connect/ca/roots", 501, "/v1/connect/ca/roots"),
        ("/v1/status/other", 501, "/v1/status/other"),
        ("/v1/kv/a?ns=team", 501, "namespaces"),
        ("/v1/kv/a?partition=team", 501, "partitions"),
        ("/v1/health/service/a?peer=east", 501, "\"peer\""),
        ("/v1/kv/a?dc=east", 500, "No path to datacenter"),
        ("/v1/kv/a?stale&consistent", 400, "conflicting"),
        ("/v1/kv/a?cached&consistent", 400, "conflicting"),
        ("/v1/kv/a?index=x", 400, "Invalid index"),
        ("/v1/kv/a?index=1&wait=5", 400, "Invalid wait time"),
        ("/v1/kv/a%2", 400, "percent-encoded"),
        ("/v1/kv/%ff", 400, "UTF-8"),
    ] {
        let reply = fixture.get(path).await;
        assert!(reply.status == status && reply.body.contains(reason), "{path}: {reply:?}");
    }
    assert_eq!(
        fixture.send("PUT", "/v1/kv/a", &[("X-Consul-Namespace", "team")], "").await.status,
        501
    );
    assert_eq!(fixture.put("/v1/status/leader", "").await.status, 405);
    let body = " ".repeat(BODY_BYTES_MAX + 1);
    assert_eq!(fixture.put("/v1/catalog/register", &body).await.status, 413);
}

#[tokio::test]
async fn paths_are_decoded_once_and_default_parameters_are_accepted() {
    let fixture = Fixture::start().await;
    fixture.put("/v1/kv/a%2Fb+%C3%A9%2520", "1").await;
    let reply =
        fixture.get("/v1/kv/?keys&dc=dc1&ns=default&partition=&token=&index=-1&pretty").await;
    assert_eq!(reply.body, "[\n    \"a/b+é%20\"\n]\n");
}

#[tokio::test]
async fn web_pages_are_refused() {
    let fixture = Fixture::start().await;
    for header in [("Origin", "http://page.example"), ("Host", "page.example:8500")] {
        assert_eq!(fixture.send("PUT", "/v1/kv/a", &[header], "1").await.status, 403);
    }
    assert_eq!(
        fixture.send("GET", "/v1/kv/a", &[("Host", "localhost:8500")], "").await.status,
        404
    );
}

#[tokio::test]
async fn queries_report_their_consistency() {
    let fixture = Fixture::start().await;
    for (query, mode) in [
        ("", "leader"),
        ("consistent", "consistent"),
        ("stale", "stale"),
        ("cached", "stale"),
        ("stale&max_stale=1s", "leader"),
    ] {
        let reply = fixture.get(&format!("/v1/kv/a?{query}")).await;
        assert_eq!(reply.header("x-consul-effective-consistency"), Some(mode));
        assert!(reply.header("x-consul-lastcontact").is_some());
        assert!(mode == "stale" || reply.header("x-consul-knownleader") == Some("true"));
    }
}

#[tokio::test]
async fn tokens_come_from_headers_or_the_query() {
    let acl = AclConfig { default_allow: false, management_token: Some("secret".into()) };
    let fixture = Fixture::with_acl(acl).await;
    for header in [("X-Consul-Token", "secret"), ("Authorization", "bearer secret")] {
        assert_eq!(fixture.send("PUT", "/v1/kv/a", &[header], "").await.status, 200);
        assert_eq!(fixture.send("PUT", "/v1/kv/a?token=wrong", &[header], "").await.status, 403);
    }
    assert_eq!(fixture.put("/v1/kv/a?token=secret", "").await.status, 200);
    assert_eq!(fixture.put("/v1/kv/a", "").await.status, 403);
    assert_eq!(fixture.get("/v1/status/leader?token=wrong").await.status, 200);
}

#[tokio::test]
async fn single_member_is_leader_and_only_peer() {
    let fixture = Fixture::start().await;
    let leader = fixture.get("/v1/status/leader").await.json();
    assert_ne!(leader, "");
    assert_eq!(fixture.get("/v1/status/peers").await.json(), json!([leader]));
}

#[tokio::test]
async fn index_from_the_future_returns_the_current_one_after_the_wait() {
    let fixture = Fixture::start().await;
    fixture.put("/v1/kv/a", "1").await;
    let (index, start) = (fixture.get("/v1/kv/a").await.index(), Instant::now());
    assert_eq!(fixture.get("/v1/kv/a?index=999999&wait=50ms").await.index(), index);
    assert!(start.elapsed() >= Duration::from_millis(50));
}

#[tokio::test]
async fn shutdown_completes_blocked_queries() {
    let fixture = Fixture::start().await;
    fixture.put("/v1/kv/a", "1").await;
    let mut queries = Vec::new();
    for path in ["/v1/kv/a", "/v1/health/service/a", "/v1/session/list"] {
        queries.push(fixture.block(path).await);
    }
    fixture.tasks.cancel();
    for query in queries {
        assert_eq!(query.await.unwrap().status, 200);
    }
}

#[tokio::test]
async fn view_stays_current_until_requests_have_drained() {
    let fixture = Fixture::start().await;
    let agent = AgentInfo { node: "node1".into(), address: "127.0.0.1".into(), is_server: true };
    let caller = Caller { node: "node1".into(), location: CallerLocation::SameMachine };
    let request = Request::get("/v1/kv/a?index=999999").body(Bytes::new()).unwrap();
    let mut in_flight = fixture.api.handle(request, agent.into(), caller);
    assert!(in_flight.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    fixture.tasks.cancel();
    let _other = fixture.add_agent("node2").await;
    fixture.api.catalog().sync().await.unwrap();
    assert_eq!(in_flight.await.status(), 404);
    assert!(fixture.tasks.shutdown(TIMEOUT).await.0.is_empty());
}

#[tokio::test]
async fn disconnecting_frees_a_blocked_query() {
    let fixture = Fixture::start().await;
    fixture.block("/v1/kv/a").await.abort();
    let freed = async {
        while fixture.api.blocked_queries() > 0 {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(TIMEOUT, freed).await.unwrap();
}

#[test]
fn listeners_beyond_loopback_need_tls_and_tokens() {
    for (is_tls, denies) in [(false, false), (false, true), (true, false), (true, true)] {
        let is_allowed =
            |address: &str| check_exposure(address.parse().unwrap(), is_tls, denies).is_ok();
        assert!(is_allowed("127.0.0.1:8500") && is_allowed("[::1]:8500"));
        for address in ["0.0.0.0:8500", "[::]:8500", "192.0.2.1:8500"] {
            assert_eq!(is_allowed(address), is_tls && denies);
        }
    }
}
