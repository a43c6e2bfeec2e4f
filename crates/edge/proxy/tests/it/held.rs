//! Requests and connections that wait while the only instance of a service is replaced.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use synod_proxy::Options;
use synod_routing::{
    ClusterIndex, ListenerConfig, RouteTable, RouteTarget, RoutingConfig, UpstreamProtocol,
};
use synod_testkit::reserved_address;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;

use crate::world::{
    OK, World, cluster, config, holding, read_to_end, read_until, route, says, scripted, soon,
    split,
};

const POST: &[u8] =
    b"POST / HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: 2\r\n\r\nhi";

/// A service whose only instance is being replaced.
fn replaced(protocol: UpstreamProtocol, timeout: Option<Duration>) -> RoutingConfig {
    let target = RouteTarget { cluster: ClusterIndex(0), weight: 1 };
    let listener = match protocol {
        UpstreamProtocol::Tcp => ListenerConfig::Tcp(ClusterIndex(0)),
        UpstreamProtocol::Http1 | UpstreamProtocol::Http2 => {
            let timeout = timeout.map(synod_routing::RouteTimeout::Idle);
            let all = synod_routing::HttpRoute { timeout, ..route("*", "/", vec![target]) };
            ListenerConfig::Http(RouteTable::new([all]))
        }
    };
    let mut cluster = cluster("shop/stock", &[], protocol);
    cluster.is_being_replaced = true;
    RoutingConfig::new(1, BTreeMap::from([("main".to_owned(), listener)]), vec![cluster]).unwrap()
}

/// The same service once the next instance is ready.
fn back(protocol: UpstreamProtocol, address: SocketAddr) -> RoutingConfig {
    let listener = ListenerConfig::Tcp(ClusterIndex(0));
    match protocol {
        UpstreamProtocol::Tcp => {
            let cluster = cluster("shop/stock", &[address], protocol);
            RoutingConfig::new(2, BTreeMap::from([("main".to_owned(), listener)]), vec![cluster])
                .unwrap()
        }
        UpstreamProtocol::Http1 | UpstreamProtocol::Http2 => config(&[address], protocol, None),
    }
}

/// A proxy whose service has just lost its only instance.
async fn world(protocol: UpstreamProtocol, timeout: Option<Duration>, options: Options) -> World {
    let world = World::with(back(protocol, says("before").await), options);
    world.proxy.apply(replaced(protocol, timeout));
    world
}

async fn until_held(world: &World, count: u64) {
    soon(async {
        while world.proxy.counts()["main"].requests_in_flight < count {
            tokio::task::yield_now().await;
        }
    })
    .await;
}

async fn until_open(world: &World, count: u64) {
    soon(async {
        while world.proxy.counts()["main"].connections_open != count {
            tokio::task::yield_now().await;
        }
    })
    .await;
}

#[tokio::test]
async fn requests_wait_for_the_next_instance() {
    let world = world(UpstreamProtocol::Http1, None, Options::default()).await;
    let mut clients = [world.connect().await, world.connect().await];
    for client in &mut clients {
        client.write_all(POST).await.unwrap();
    }
    until_held(&world, 2).await;
    // News of something else changes nothing.
    world.proxy.apply(replaced(UpstreamProtocol::Http1, None));
    world.proxy.apply(back(UpstreamProtocol::Http1, says("back").await));
    for client in &mut clients {
        let (status, body) = split(&read_to_end(client).await);
        assert_eq!((status, &*body), (200, "back"));
    }
}

#[tokio::test]
async fn connections_to_tcp_ports_wait_for_the_next_instance() {
    let world = world(UpstreamProtocol::Tcp, None, Options::default()).await;
    let mut client = world.connect().await;
    client.write_all(b"ping\n").await.unwrap();
    until_open(&world, 1).await;
    let upstream = scripted(|_, mut socket| async move {
        read_until(&mut socket, "ping\n").await;
        socket.write_all(b"pong\n").await.unwrap();
    });
    world.proxy.apply(back(UpstreamProtocol::Tcp, upstream.await));
    assert_eq!(read_to_end(&mut client).await, "pong\n");
}

#[tokio::test]
async fn the_wait_counts_from_the_loss_of_the_last_instance() {
    let options = Options { hold_max: Duration::from_millis(100), ..Options::default() };
    let world = world(UpstreamProtocol::Http1, None, options).await;
    let (status, body) = split(&world.raw(POST).await);
    assert_eq!(status, 503);
    assert!(body.contains("no ready instance of shop/stock: stock-0-3 restarts"), "{body}");
    // Now the service has been away for too long, so that nobody waits any more.
    world.proxy.apply(replaced(UpstreamProtocol::Http1, None));
    let begun = std::time::Instant::now();
    let tries = 20;
    for _ in 0..tries {
        assert_eq!(split(&world.raw(POST).await).0, 503);
    }
    assert!(begun.elapsed() < Duration::from_millis(100) * tries, "each waited anew");
}

#[tokio::test]
async fn a_request_waits_no_longer_than_its_own_time() {
    let time = Some(Duration::from_millis(50));
    let world = world(UpstreamProtocol::Http1, time, Options::default()).await;
    let (status, body) = split(&world.raw(POST).await);
    assert_eq!(status, 503, "no instance was slow: {body}");
    assert!(body.contains("no ready instance of shop/stock"), "{body}");
}

#[tokio::test]
async fn nobody_waits_for_a_service_that_only_begins() {
    let world = World::with(replaced(UpstreamProtocol::Http1, None), Options::default());
    assert_eq!(split(&world.raw(POST).await).0, 503);
}

#[tokio::test]
async fn only_so_many_wait() {
    let options = Options { held_max: 1, ..Options::default() };
    let world = world(UpstreamProtocol::Http1, None, options).await;
    let mut first = world.connect().await;
    first.write_all(POST).await.unwrap();
    until_held(&world, 1).await;
    assert_eq!(split(&world.raw(POST).await).0, 503);
    world.proxy.apply(back(UpstreamProtocol::Http1, says("back").await));
    assert_eq!(split(&read_to_end(&mut first).await).0, 200);
}

#[tokio::test]
async fn who_is_served_leaves_its_place_to_others() {
    let options = Options { held_max: 1, ..Options::default() };
    let world = world(UpstreamProtocol::Http1, None, options).await;
    let (mut first, mut second) = (world.connect().await, world.connect().await);
    first.write_all(POST).await.unwrap();
    until_held(&world, 1).await;
    let (slow, mut has_request, release) = holding().await;
    world.proxy.apply(back(UpstreamProtocol::Http1, slow));
    soon(has_request.wait_for(|got| *got)).await.unwrap();
    // It is replaced before it has answered.
    world.proxy.apply(replaced(UpstreamProtocol::Http1, None));
    second.write_all(POST).await.unwrap();
    until_held(&world, 2).await;
    world.proxy.apply(back(UpstreamProtocol::Http1, says("back").await));
    assert_eq!(split(&read_to_end(&mut second).await), (200, "back".to_owned()));
    release.send_replace(true);
    assert_eq!(split(&read_to_end(&mut first).await).0, 200);
}

#[tokio::test]
async fn a_connection_that_was_given_up_waits_no_longer() {
    let options = Options { held_max: 1, ..Options::default() };
    let world = world(UpstreamProtocol::Tcp, None, options).await;
    let mut first = world.connect().await;
    first.write_all(b"never answered").await.unwrap();
    until_open(&world, 1).await;
    drop(first);
    until_open(&world, 0).await;
    let mut second = world.connect().await;
    until_open(&world, 1).await;
    let upstream = scripted(|number, mut socket| async move {
        socket.write_all(format!("connection {number}").as_bytes()).await.unwrap();
    });
    world.proxy.apply(back(UpstreamProtocol::Tcp, upstream.await));
    assert_eq!(read_to_end(&mut second).await, "connection 0");
}

#[tokio::test]
async fn who_waits_does_not_keep_the_proxy_from_ending() {
    let world = world(UpstreamProtocol::Http1, None, Options::default()).await;
    let mut client = world.connect().await;
    client.write_all(POST).await.unwrap();
    until_held(&world, 1).await;
    let ended = world.proxy.shutdown(Duration::from_secs(3600));
    let ((), answer) = soon(async { tokio::join!(ended, read_to_end(&mut client)) }).await;
    assert_eq!(split(&answer).0, 503);
}

#[tokio::test]
async fn an_instance_that_does_not_listen_yet_is_waited_for() {
    let address = reserved_address();
    let world = World::new(&[address]);
    let mut client = world.connect().await;
    client.write_all(POST).await.unwrap();
    until_held(&world, 1).await;
    let listener = TcpListener::bind(address).await.unwrap();
    let serving = async {
        let (mut socket, _) = listener.accept().await.unwrap();
        read_until(&mut socket, "hi").await;
        socket.write_all(OK).await.unwrap();
    };
    let ((), answer) = soon(async { tokio::join!(serving, read_to_end(&mut client)) }).await;
    assert_eq!(split(&answer), (200, "ok".to_owned()));
}

#[tokio::test]
async fn a_request_that_an_ended_instance_refused_goes_to_the_next() {
    let gone = reserved_address();
    let world = World::new(&[gone]);
    let mut client = world.connect().await;
    client.write_all(POST).await.unwrap();
    until_held(&world, 1).await;
    world.proxy.apply(replaced(UpstreamProtocol::Http1, None));
    world.proxy.apply(back(UpstreamProtocol::Http1, says("next").await));
    assert_eq!(split(&read_to_end(&mut client).await), (200, "next".to_owned()));
}
