//! Tests of the metrics for Prometheus and `synod top`.

use http::StatusCode;
use serde_json::json;
use synod_store::{Bytes, Op, Put, Store, Txn};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use crate::fixture::ApiFixture;
use crate::services::{lease, registration};

#[tokio::test]
async fn exports_request_and_store_metrics() {
    let fixture = ApiFixture::new().await;
    fixture.apply_shop().await;
    let page = fixture.get("/metrics").await;
    assert_eq!(
        (page.status, &page.headers["content-type"]),
        (StatusCode::OK, &"text/plain; version=0.0.4; charset=utf-8".parse().expect("a header"),)
    );
    let page = String::from_utf8(page.body.into()).expect("text");
    let site = r#"app="shop",service="web",route="site""#;
    for line in [
        format!("synod_requests_total{{{site},status=\"200\"}} 2"),
        format!("synod_requests_total{{{site},status=\"4xx\"}} 1"),
        format!("synod_request_duration_seconds_bucket{{{site},le=\"0.0025\"}} 3"),
        format!("synod_request_duration_seconds_bucket{{{site},le=\"+Inf\"}} 4"),
        format!("synod_request_duration_seconds_sum{{{site}}} 12.5"),
        "synod_store_has_leader 1".into(),
    ] {
        assert!(page.lines().any(|found| found == line), "no {line} in\n{page}");
    }
}

#[tokio::test]
async fn reports_full_quota() {
    let fixture = ApiFixture::new().await;
    fixture.apply_shop().await;
    let keyspace =
        fixture.subscriptions.keyspaces().get_or_create("shop").await.expect("a keyspace");
    assert_eq!(fixture.get("/v1/apps/shop/quota").await.json()["is_full"], false);
    let value = Bytes::from(vec![0_u8; 1 << 20]);
    for n in 0..237 {
        let put = Put::new(keyspace, format!("keys/{n}"), value.clone());
        fixture.store.txn(Txn::new(vec![Op::Put(put)])).await.expect("it fits");
    }
    assert_eq!(fixture.get("/v1/apps/shop/quota").await.json()["is_full"], true);
    let page = String::from_utf8(fixture.get("/metrics").await.body.into()).expect("text");
    assert!(page.contains("synod_quota_full{app=\"shop\"} 1\n"), "{page}");
    fixture.get("/v1/apps/other/quota").await.problem(404, "app-not-found");
}

#[tokio::test]
async fn reports_service_usage() {
    let fixture = ApiFixture::new().await;
    fixture.apply_shop().await;
    let usage = fixture.get("/v1/usage?app=shop").await.json();
    let [stock, web] = &usage["services"].as_array().expect("a list")[..] else {
        panic!("{usage}")
    };
    assert_eq!((&stock["service"], &stock["requests"]), (&json!("stock"), &json!(0)));
    assert_eq!((&web["requests"], &web["errors"]), (&json!(4), &json!(1)));
    assert_eq!(web["latencies"].as_array().map(Vec::len), Some(15));
    assert_eq!(fixture.get("/v1/usage?app=other").await.json()["services"], json!([]));
}

/// Starts a server that responds to every path with `content_type`, and returns its port.
pub(crate) async fn spawn_instance(content_type: &'static str) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let port = listener.local_addr().expect("its address").port();
    tokio::spawn(async move {
        while let Ok((mut socket, _)) = listener.accept().await {
            let mut head = [0; 1024];
            let _ = socket.read(&mut head).await;
            let response = format!(
                "HTTP/1.1 200 OK\r\ncontent-type: {content_type}\r\ncontent-length: 0\r\n\r\n"
            );
            let _ = socket.write_all(response.as_bytes()).await;
        }
    });
    port
}

#[tokio::test]
async fn discovers_prometheus_targets() {
    let fixture = ApiFixture::new().await;
    let lease = lease(&fixture).await;
    let port = spawn_instance("text/plain; version=0.0.4").await;
    for (service, number) in [("web", port), ("page", spawn_instance("text/html").await)] {
        let mut instance = registration(service, &format!("{service}-0-1"));
        instance.ports.get_mut("http").expect("its port").number = number;
        fixture.registry().register(lease, &instance).await.expect("registered");
    }
    let expected = json!([{
        "targets": [format!("127.0.0.1:{port}")],
        "labels": { "app": "shop", "instance": "web-0-1", "service": "web" },
    }]);
    assert_eq!(fixture.get("/v1/prometheus/targets").await.json(), expected);
    assert_eq!(fixture.get("/v1/prometheus/targets?app=other").await.json(), json!([]));
}
