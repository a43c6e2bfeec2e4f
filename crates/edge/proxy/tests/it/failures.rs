//! Instances that take no connections are told of at once, and not once for each request.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use synod_proxy::{OnFailedConnection, Options};
use synod_routing::{ClusterIndex, ListenerConfig, RoutingConfig, UpstreamProtocol};
use synod_testkit::reserved_address;

use crate::world::{StillClock, World, cluster, config, read_to_end, read_until, scripted, serve};

type Told = Arc<Mutex<Vec<(String, SocketAddr)>>>;

/// A proxy that holds nobody, and what it tells.
fn world(config: RoutingConfig) -> (World, Told) {
    let told = Told::default();
    let telling = Arc::clone(&told);
    let on_failed_connection = OnFailedConnection::new(move |failed| {
        telling.lock().push((format!("{} {}", failed.service, failed.instance), failed.address));
    });
    let on_failed_connection = Some(on_failed_connection);
    (World::with(config, Options { on_failed_connection, held_max: 0, ..Options::default() }), told)
}

#[tokio::test(start_paused = true)]
async fn an_instance_that_refuses_many_is_told_of_once_a_second() {
    let clock = StillClock::new();
    let endpoint = reserved_address();
    let (world, told) = world(config(&[endpoint], UpstreamProtocol::Http1, None));
    for times in 1..=2 {
        for (status, _) in join_all((0..50).map(|_| world.get("a", "/"))).await {
            assert_eq!(status, 503);
        }
        assert_eq!(*told.lock(), vec![("shop/stock stock-0".to_owned(), endpoint); times]);
        clock.pass(Duration::from_secs(1)).await;
    }
}

#[tokio::test]
async fn one_that_ends_a_connection_before_it_answers_is_told_of() {
    let ending = scripted(|_, mut socket| async move {
        read_until(&mut socket, "\r\n\r\n").await;
    })
    .await;
    let (world, told) = world(config(&[ending], UpstreamProtocol::Http1, None));
    assert_eq!(world.get("a", "/").await.0, 502);
    assert_eq!(*told.lock(), [("shop/stock stock-0".to_owned(), ending)]);
}

#[tokio::test]
async fn one_that_refuses_plain_connections_is_told_of() {
    let endpoint = reserved_address();
    let cluster = cluster("shop/db", &[endpoint], UpstreamProtocol::Tcp);
    let listeners = [("main".to_owned(), ListenerConfig::Tcp(ClusterIndex(0)))].into();
    let (world, told) = world(RoutingConfig::new(1, listeners, vec![cluster]).unwrap());
    read_to_end(&mut world.connect().await).await;
    assert_eq!(*told.lock(), [("shop/db stock-0".to_owned(), endpoint)]);
}

#[tokio::test(start_paused = true)]
async fn server_errors_are_reported_once_and_other_statuses_never() {
    let _clock = StillClock::new();
    let endpoint = serve(|request| async move {
        http::Response::builder().status(&request.uri().path()[1..]).body("".into()).unwrap()
    })
    .await;
    let (world, reports) = world(config(&[endpoint], UpstreamProtocol::Http1, None));
    for (status, expected) in [(200, 0), (404, 0), (503, 1), (500, 1)] {
        assert_eq!(world.get("a", &format!("/{status}")).await.0, status);
        assert_eq!(reports.lock().len(), expected, "after {status}");
    }
}
