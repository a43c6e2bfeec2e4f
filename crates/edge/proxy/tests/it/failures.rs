//! Failing instances are reported immediately, but not once per request.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use synod_proxy::{OnFailedConnection, ProxyOptions};
use synod_routing::{ClusterIndex, ListenerConfig, RoutingConfig, UpstreamProtocol};
use synod_testkit::reserved_address;

use crate::support::{
    FrozenClock, TestProxy, cluster, config, read_to_end, read_until, scripted_endpoint, serve,
};

type FailureReports = Arc<Mutex<Vec<(String, SocketAddr)>>>;

/// Starts a proxy that holds no requests, and collects its failure reports.
fn start_proxy(config: RoutingConfig) -> (TestProxy, FailureReports) {
    let reports = FailureReports::default();
    let sink = Arc::clone(&reports);
    let on_failed_connection = OnFailedConnection::new(move |failed| {
        sink.lock().push((format!("{} {}", failed.service, failed.instance), failed.address));
    });
    let on_failed_connection = Some(on_failed_connection);
    (
        TestProxy::with_config(
            config,
            ProxyOptions { on_failed_connection, held_max: 0, ..ProxyOptions::default() },
        ),
        reports,
    )
}

#[tokio::test(start_paused = true)]
async fn reports_refused_connections_once_per_second() {
    let clock = FrozenClock::new();
    let endpoint = reserved_address();
    let (fixture, reports) = start_proxy(config(&[endpoint], UpstreamProtocol::Http1, None));
    for times in 1..=2 {
        for (status, _) in join_all((0..50).map(|_| fixture.get("a", "/"))).await {
            assert_eq!(status, 503);
        }
        assert_eq!(*reports.lock(), vec![("shop/stock stock-0".to_owned(), endpoint); times]);
        clock.advance(Duration::from_secs(1)).await;
    }
}

#[tokio::test]
async fn reports_close_before_response() {
    let endpoint = scripted_endpoint(|_, mut socket| async move {
        read_until(&mut socket, "\r\n\r\n").await;
    })
    .await;
    let (fixture, reports) = start_proxy(config(&[endpoint], UpstreamProtocol::Http1, None));
    assert_eq!(fixture.get("a", "/").await.0, 502);
    assert_eq!(*reports.lock(), [("shop/stock stock-0".to_owned(), endpoint)]);
}

#[tokio::test]
async fn reports_refused_tcp_connection() {
    let endpoint = reserved_address();
    let cluster = cluster("shop/db", &[endpoint], UpstreamProtocol::Tcp);
    let listeners = [("main".to_owned(), ListenerConfig::Tcp(ClusterIndex(0)))].into();
    let (fixture, reports) = start_proxy(RoutingConfig::new(1, listeners, vec![cluster]).unwrap());
    read_to_end(&mut fixture.connect().await).await;
    assert_eq!(*reports.lock(), [("shop/db stock-0".to_owned(), endpoint)]);
}

#[tokio::test(start_paused = true)]
async fn server_errors_are_reported_once_and_other_statuses_never() {
    let _clock = FrozenClock::new();
    let endpoint = serve(|request| async move {
        http::Response::builder().status(&request.uri().path()[1..]).body("".into()).unwrap()
    })
    .await;
    let (fixture, reports) = start_proxy(config(&[endpoint], UpstreamProtocol::Http1, None));
    for (status, expected) in [(200, 0), (404, 0), (503, 1), (500, 1)] {
        assert_eq!(fixture.get("a", &format!("/{status}")).await.0, status);
        assert_eq!(reports.lock().len(), expected, "after {status}");
    }
}
