//! `/v1/catalog` and `/v1/health`.

use serde_json::{Value, json};

use crate::fixture::Fixture;

async fn register(fixture: &Fixture, body: Value) {
    assert_eq!(fixture.put("/v1/catalog/register", &body.to_string()).await.body, "true");
}

fn instance(node: &str, service: &str, status: &str) -> Value {
    json!({
        "Node": node, "Address": "192.0.2.1", "NodeMeta": {"rack": node},
        "Service": {"Service": service, "Tags": ["all", node], "Port": 80},
        "Check": {"Name": service, "ServiceID": service, "Status": status},
    })
}

#[tokio::test]
async fn parameters_select_entries() {
    let fixture = Fixture::start().await;
    for (node, status) in [("c", "critical"), ("a", "passing"), ("b", "warning")] {
        register(&fixture, instance(node, "web", status)).await;
    }
    for (path, expected) in [
        ("catalog/service/WEB", "abc"),
        ("catalog/service/web?tag=all&tag=B", "b"),
        ("catalog/service/web?filter=c+in+ServiceTags", "c"),
        ("catalog/service/db", ""),
        ("catalog/nodes?node-meta=rack:b", "b"),
        ("health/service/web?stale", "abc"),
        ("health/service/web?passing", "a"),
        ("health/service/web?near=c", "cab"),
        ("health/service/web?filter=Checks.Status==warning", "b"),
        ("health/checks/web?node-meta=rack:a", "a"),
        ("health/state/critical", "c"),
        ("health/node/B", "b"),
    ] {
        let entries = fixture.get(&format!("/v1/{path}")).await.json();
        let nodes = entries.as_array().unwrap().iter().map(|entry| &entry["Node"]);
        let names: String =
            nodes.map(|node| node.get("Node").unwrap_or(node).as_str().unwrap()).collect();
        assert_eq!(names, expected, "{path}");
    }
    assert_eq!(
        fixture.get("/v1/catalog/services?filter=Node==a").await.json(),
        json!({"web": ["a", "all"]})
    );
    assert_eq!(fixture.get("/v1/catalog/node/a").await.json()["Services"]["web"]["Port"], 80);
    assert_eq!(fixture.get("/v1/catalog/node-services/a").await.json()["Services"][0]["ID"], "web");
    assert_eq!(fixture.get("/v1/catalog/node/unknown").await.body, "null");
}

#[tokio::test]
async fn blocked_query_returns_with_the_first_change_of_its_result() {
    let fixture = Fixture::start().await;
    let missing = fixture.block("/v1/health/service/web").await;
    register(&fixture, instance("a", "db", "passing")).await;
    register(&fixture, instance("a", "web", "passing")).await;
    let first = missing.await.unwrap();
    assert_eq!(first.json()[0]["Service"]["ID"], "web");

    let passing = fixture.block("/v1/health/service/web?passing").await;
    let listed = fixture.block("/v1/catalog/service/web").await;
    register(&fixture, instance("a", "web", "passing")).await;
    register(&fixture, instance("a", "web", "critical")).await;
    let second = passing.await.unwrap();
    fixture.put("/v1/catalog/deregister", r#"{"Node": "a", "ServiceID": "web"}"#).await;
    let third = listed.await.unwrap();
    assert_eq!([&second.body, &third.body], ["[]"; 2]);
    assert!(first.index() < second.index() && second.index() < third.index());

    let by_meta = fixture.block("/v1/catalog/services?node-meta=rack:a").await;
    register(&fixture, json!({"Node": "a", "Address": "192.0.2.1"})).await;
    assert_eq!(by_meta.await.unwrap().body, "{}");
}

#[tokio::test]
async fn loopback_addresses_of_another_machine_are_left_out() {
    let fixture = Fixture::start().await;
    let tagged =
        json!({"lan": {"Address": "::1", "Port": 1}, "wan": {"Address": "192.0.2.9", "Port": 2}});
    for address in ["127.0.0.1", "192.0.2.1"] {
        let service =
            json!({"ID": address, "Service": "web", "Address": address, "TaggedAddresses": tagged});
        register(&fixture, json!({"Node": "a", "Address": "192.0.2.1", "Service": service})).await;
    }
    let listed = fixture.get("/v1/catalog/service/web").await.json();
    assert_eq!(listed.as_array().unwrap().len(), 1);
    assert_eq!(listed[0]["ServiceTaggedAddresses"], json!({"wan": tagged["wan"]}));
}

#[tokio::test]
async fn records_that_were_read_can_be_registered_again() {
    let fixture = Fixture::start().await;
    let mut body = instance("a", "web", "passing");
    body["Check"]["Definition"] = json!({"tcp": "192.0.2.1:80", "Interval": "5s", "Timeout": "0s"});
    register(&fixture, body).await;
    let before = fixture.get("/v1/health/service/web").await;
    let entry = &before.json()[0];
    assert_eq!(entry["Checks"][0]["Definition"], json!({"TCP": "192.0.2.1:80", "Interval": "5s"}));
    register(&fixture, json!({"Node": "a", "SkipNodeUpdate": true, "Service": entry["Service"], "Checks": entry["Checks"]})).await;
    assert_eq!(fixture.get("/v1/health/service/web").await.index(), before.index());
}

#[tokio::test]
async fn invalid_requests_change_nothing() {
    let fixture = Fixture::start().await;
    for (field, value, status, message) in [
        ("Node", json!(""), 400, "node name"),
        ("Address", json!(""), 400, "SkipNodeUpdate"),
        ("Datacenter", json!("dc2"), 500, "dc2"),
        ("NodeMeta", json!({"a b": ""}), 400, "a b"),
        ("Service", json!({"Service": "web", "Port": 65536}), 400, "Port"),
        ("Service", json!({"Service": "web", "Connect": {"Native": true}}), 501, "Connect"),
        ("Service", json!({"Service": "web", "ID": "synod:shop:web"}), 400, "synod up"),
        ("Check", json!({"Name": "x", "ServiceID": "db"}), 500, "Unknown service"),
        ("Check", json!({"Name": "x", "Status": "ok"}), 400, "Status"),
        ("Check", json!({"Name": "x", "Definition": {"Interval": "soon"}}), 400, "Definition"),
    ] {
        let mut body = instance("a", "web", "passing");
        body[field] = value;
        let reply = fixture.put("/v1/catalog/register", &body.to_string()).await;
        assert!(reply.status == status && reply.body.contains(message), "{body}: {reply:?}");
    }
    assert_eq!(fixture.get("/v1/catalog/node/a").await.body, "null");
    assert_eq!(
        fixture.put("/v1/catalog/deregister", r#"{"Node": "a", "Service": "web"}"#).await.status,
        400
    );
    for (path, status) in [
        ("catalog/service/", 400),
        ("health/state/ok", 400),
        ("catalog/register", 405),
        ("health/connect/web", 501),
    ] {
        assert_eq!(fixture.get(&format!("/v1/{path}")).await.status, status, "{path}");
    }
}
