//! The agent's services and checks.

use serde_json::json;

use crate::fixture::Fixture;

const WEB: &str = r#"{"name":"web","id":"web/1","check":{"ttl":"1h"}}"#;

async fn put(fixture: &Fixture, path: &str, body: &str) {
    let reply = fixture.put(&format!("/v1/agent/{path}"), body).await;
    assert_eq!(reply.status, 200, "{path}: {}", reply.body);
}

#[tokio::test]
async fn health_follows_updates_maintenance_and_registrations() {
    let fixture = Fixture::start().await;
    let unchecked = r#"{"Name":"web","ID":"web/1","Check":{}}"#;
    for (path, body, status, text) in [
        ("service/register", WEB, 503, "critical"),
        ("check/pass/service:web/1", "", 200, "passing"),
        ("service/register", WEB, 200, "passing"),
        ("check/update/service:web/1", r#"{"Status":"warning"}"#, 429, "warning"),
        ("service/maintenance/web/1?enable=true", "", 503, "maintenance"),
        ("service/maintenance/web/1?enable=false", "", 429, "warning"),
        ("service/register", unchecked, 429, "warning"),
        ("service/register?replace-existing-checks", unchecked, 200, "passing"),
        ("check/register", r#"{"Name":"disk","TTL":"1h"}"#, 503, "critical"),
        ("check/deregister/disk", "", 200, "passing"),
        ("maintenance?enable=true", "", 503, "maintenance"),
        ("service/deregister/web/1", "", 404, "ServiceName web Not Found"),
    ] {
        put(&fixture, path, body).await;
        let reply = fixture.get("/v1/agent/health/service/name/web?format=text").await;
        assert_eq!((reply.status, &*reply.body), (status, text), "after {path}");
    }
    let checks = fixture.get("/v1/agent/checks").await.json();
    assert_eq!(Vec::from_iter(checks.as_object().unwrap().keys()), ["_node_maintenance"]);
    assert_eq!(fixture.put("/v1/agent/check/pass/service:web/1", "").await.status, 500);
}

#[tokio::test]
async fn hash_query_returns_when_its_service_changes() {
    let fixture = Fixture::start().await;
    put(&fixture, "service/register", WEB).await;
    let service = fixture.get("/v1/agent/service/web/1").await.json();
    let path = format!("/v1/agent/service/web/1?hash={}", service["ContentHash"].as_str().unwrap());
    assert_eq!(fixture.get(&format!("{path}&wait=1ms")).await.json(), service);
    let (reply, ()) = tokio::join!(fixture.get(&path), async {
        put(&fixture, "service/register", r#"{"Name":"other"}"#).await;
        put(&fixture, "service/register", r#"{"Name":"web","ID":"web/1","Port":2}"#).await;
    });
    assert_eq!(reply.json()["Port"], 2);
}

#[tokio::test]
async fn invalid_registration_stores_nothing() {
    let fixture = Fixture::start().await;
    for (field, value, status, text) in [
        ("Port", json!(65536), 400, "Port"),
        ("Address", json!("0.0.0.0"), 400, "address"),
        ("Connect", json!({"sidecar_service": {}}), 501, "Connect"),
        ("Check", json!({"Args": ["true"], "Interval": "1s"}), 501, "script"),
        ("Check", json!({"TCP": "localhost:0"}), 400, "Interval"),
        ("Check", json!({"HTTP": "/health", "Interval": "1s"}), 400, "URL"),
        ("Check", json!({"TTL": "1s", "AliasNode": "a"}), 400, "exactly one"),
        ("Check", json!({"TTL": "1s", "CheckID": "serfHealth"}), 400, "reserved"),
    ] {
        let body = json!({"Name": "web", field: value}).to_string();
        let reply = fixture.put("/v1/agent/service/register", &body).await;
        assert!(reply.status == status && reply.body.contains(text), "{body}: {}", reply.body);
    }
    assert_eq!(fixture.get("/v1/agent/services").await.json(), json!({}));
}

#[tokio::test]
async fn all_checks_can_be_replaced_at_the_limit() {
    let fixture = Fixture::start().await;
    for name in ["a", "b"] {
        let checks = (0..synod_catalog::CHECKS_MAX)
            .map(|n| json!({"CheckID": format!("{name}{n}"), "TTL": "1h"}));
        let body = json!({"ID": "web", "Name": name, "Checks": Vec::from_iter(checks)});
        put(&fixture, "service/register?replace-existing-checks", &body.to_string()).await;
    }
}
