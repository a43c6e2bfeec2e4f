//! Tests of blocking queries on the registry.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use http::Method;
use serde_json::json;
use synod_registry::{InstanceHealth, Protocol, RegisteredPort, Registration};
use synod_store::{LeaseId, Store};

use crate::fixture::{ApiFixture, BufferedResponse, empty_request};

pub(crate) async fn lease(fixture: &ApiFixture) -> LeaseId {
    fixture.store.lease_grant(None, Duration::from_secs(600)).await.expect("granted").id
}

pub(crate) fn registration(service: &str, instance: &str) -> Registration {
    let port = RegisteredPort { number: 4000, protocol: Protocol::Http };
    Registration {
        app: "shop".into(),
        service: service.into(),
        instance: instance.into(),
        node: "here".into(),
        version: "v".into(),
        address: IpAddr::V4(Ipv4Addr::LOCALHOST),
        ports: BTreeMap::from([("http".into(), port)]),
        health: InstanceHealth::Passing,
        since_ms: 1,
    }
}

fn instances(response: &BufferedResponse) -> Vec<String> {
    let listing = response.json();
    assert_eq!(response.headers["x-synod-index"], listing["index"].to_string().as_str());
    let rows = listing["services"].as_array().expect("a list").iter();
    rows.map(|row| row["instance"].as_str().expect("text").to_owned()).collect()
}

#[tokio::test]
async fn filters_by_app_and_service() {
    let fixture = ApiFixture::new().await;
    let lease = lease(&fixture).await;
    for (service, instance) in [("web", "web-0-1"), ("web", "web-1-2"), ("stock", "stock-0-1")] {
        let registration = registration(service, instance);
        fixture.registry().register(lease, &registration).await.expect("registered");
    }
    assert_eq!(instances(&fixture.get("/v1/services").await).len(), 3);
    assert_eq!(instances(&fixture.get("/v1/services?app=other").await).len(), 0);
    let web = fixture.get("/v1/services?app=shop&service=web").await;
    assert_eq!(instances(&web), ["web-0-1", "web-1-2"]);
    let row = &web.json()["services"][0];
    assert_eq!(
        (&row["health"], &row["ports"]["http"]["number"]),
        (&json!("passing"), &json!(4000))
    );
}

#[tokio::test]
async fn blocking_query_ignores_unrelated_changes() {
    let fixture = ApiFixture::new().await;
    let lease = lease(&fixture).await;
    let first = fixture.registry().register(lease, &registration("web", "web-0-1")).await;
    let index = first.expect("registered").get();
    let target = format!("/v1/services?app=shop&service=web&index={index}&wait=10m");
    let waiting = fixture.open(empty_request(Method::GET, &target));
    let changing = async {
        // Only the change to `web` may wake the query.
        for (service, instance) in [("stock", "stock-0-1"), ("web", "web-1-2")] {
            let registration = registration(service, instance);
            fixture.registry().register(lease, &registration).await.expect("registered");
        }
    };
    let (response, ()) = tokio::join!(waiting, changing);
    assert_eq!(instances(&response.read_to_end().await), ["web-0-1", "web-1-2"]);
}

#[tokio::test]
async fn blocking_query_returns_on_timeout() {
    let fixture = ApiFixture::new().await;
    let lease = lease(&fixture).await;
    let written = fixture.registry().register(lease, &registration("web", "web-0-1")).await;
    let index = written.expect("registered").get();
    let target = format!("/v1/services?index={index}&wait=1ms");
    assert_eq!(instances(&fixture.get(&target).await), ["web-0-1"]);
}

#[tokio::test]
async fn shutdown_cancels_blocking_query() {
    let fixture = ApiFixture::new().await;
    let lease = lease(&fixture).await;
    let written = fixture.registry().register(lease, &registration("web", "web-0-1")).await;
    let index = written.expect("registered").get();
    let target = format!("/v1/services?index={index}&wait=10m");
    let waiting = fixture.open(empty_request(Method::GET, &target));
    let ending = async {
        while fixture.api.app_api().open_waits() == 0 {
            tokio::task::yield_now().await;
        }
        fixture.shutdown().await
    };
    let (response, aborted_tasks) = tokio::join!(waiting, ending);
    response.read_to_end().await.problem(503, "busy");
    assert_eq!(aborted_tasks.0, Vec::<&str>::new());
}

#[tokio::test]
async fn rejects_invalid_queries() {
    let fixture = ApiFixture::new().await;
    for query in ["wait=soon", "index=-1", "index=x", "sevice=web"] {
        let target = format!("/v1/services?{query}");
        let problem = fixture.get(&target).await.problem(400, "bad-query");
        let detail = problem["detail"].as_str().expect("text");
        let name = query.split('=').next().expect("a name");
        assert!(detail.contains(name), "{query}: {detail}");
    }
}

#[tokio::test]
async fn limits_only_blocking_queries() {
    const WAITS_MAX: usize = 128;
    let fixture = ApiFixture::new().await;
    fixture.apply_shop().await;
    let mut open = Vec::new();
    for _ in 0..WAITS_MAX {
        let watch = fixture.open(empty_request(Method::GET, "/v1/apps/shop/watch")).await;
        assert_eq!(watch.status.as_u16(), 200);
        open.push(watch);
    }
    let refused = fixture.get("/v1/apps/shop/watch").await;
    assert_eq!(refused.headers["retry-after"], "1");
    refused.problem(503, "busy");
    fixture.get("/v1/services?index=1").await.problem(503, "busy");
    assert_eq!(instances(&fixture.get("/v1/services").await).len(), 0);
    // Closing a watch releases its permit once the server notices.
    drop(open.pop());
    let deadline = tokio::time::Instant::now() + crate::fixture::TIMEOUT;
    while fixture.open(empty_request(Method::GET, "/v1/apps/shop/watch")).await.status.as_u16()
        == 503
    {
        assert!(tokio::time::Instant::now() < deadline, "no permit came back");
    }
}
