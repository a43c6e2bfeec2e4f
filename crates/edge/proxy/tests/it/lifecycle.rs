//! Configurations, listeners and the proxy come and go while requests are under way.

use std::collections::BTreeMap;
use std::time::Duration;

use synod_proxy::Options;
use synod_routing::{ClusterIndex, ListenerConfig, RoutingConfig, UpstreamProtocol};
use synod_testkit::reserved_address;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::sync::watch;

use crate::world::{
    OK, World, cluster, config, holding, read_to_end, read_until, says, scripted, soon,
};

/// Longer than any test.
const LONG: Duration = Duration::from_secs(3600);
const GET: &[u8] = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n";

#[tokio::test]
async fn a_request_keeps_the_configuration_it_began_with() {
    let (old, mut has_request, release) = holding().await;
    let world = World::new(&[old]);
    let mut socket = world.connect().await;
    socket.write_all(GET).await.unwrap();
    soon(has_request.wait_for(|has| *has)).await.unwrap();
    world.proxy.apply(config(&[says("new").await], UpstreamProtocol::Http1, None));
    release.send(true).unwrap();
    assert!(read_until(&mut socket, "ok").await.starts_with("HTTP/1.1 200"));
    socket.write_all(GET).await.unwrap();
    read_until(&mut socket, "new").await;
}

#[tokio::test]
async fn a_withdrawal_is_over_when_the_last_request_is_answered() {
    let [(old, mut old_asked, old_release), (kept, mut kept_asked, kept_release)] =
        [holding().await, holding().await];
    let options = Options { withdrawal_max: LONG, ..Options::default() };
    let world = World::with(config(&[old, kept], UpstreamProtocol::Http1, None), options);
    let mut clients = [world.connect().await, world.connect().await];
    for client in &mut clients {
        client.write_all(GET).await.unwrap();
    }
    soon(old_asked.wait_for(|asked| *asked)).await.unwrap();
    soon(kept_asked.wait_for(|asked| *asked)).await.unwrap();

    let withdrawal = world.proxy.apply(config(&[kept], UpstreamProtocol::Http1, None));
    assert!(!withdrawal.is_over());
    assert!(world.proxy.apply(config(&[kept], UpstreamProtocol::Http1, None)).is_over());
    // The request at the endpoint that stays began with the old configuration, and does not count.
    old_release.send(true).unwrap();
    soon(withdrawal.over()).await;
    kept_release.send(true).unwrap();
    for client in &mut clients {
        read_until(client, "ok").await;
    }
    // Nor does a connection that waits for its next request.
    assert!(world.proxy.apply(config(&[], UpstreamProtocol::Http1, None)).is_over());
}

#[tokio::test]
async fn a_request_that_waits_for_a_withdrawn_endpoint_goes_elsewhere() {
    let (old, mut has_request, release) = holding().await;
    let options = Options { upstream_requests_max: 1, connect_timeout: LONG, ..Options::default() };
    let world = World::with(config(&[old], UpstreamProtocol::Http1, None), options);
    let mut first = world.connect().await;
    first.write_all(GET).await.unwrap();
    soon(has_request.wait_for(|has| *has)).await.unwrap();
    let mut second = world.connect().await;
    second.write_all(GET).await.unwrap();
    soon(async {
        while world.proxy.counts()["main"].requests_in_flight < 2 {
            tokio::task::yield_now().await;
        }
    })
    .await;
    world.proxy.apply(config(&[says("new").await], UpstreamProtocol::Http1, None));
    read_until(&mut second, "new").await;
    release.send(true).unwrap();
    read_until(&mut first, "ok").await;
}

#[tokio::test]
async fn a_request_is_not_sent_again_to_a_withdrawn_endpoint() {
    let (got, mut has_second) = watch::channel(false);
    let (end, ended) = watch::channel(false);
    let old = scripted(move |_, mut socket| {
        let (got, mut ended) = (got.clone(), ended.clone());
        async move {
            read_until(&mut socket, "\r\n\r\n").await;
            socket.write_all(OK).await.unwrap();
            read_until(&mut socket, "\r\n\r\n").await;
            got.send_replace(true);
            ended.wait_for(|ended| *ended).await.unwrap();
        }
    })
    .await;
    let world = World::new(&[old]);
    let mut client = world.connect().await;
    client.write_all(GET).await.unwrap();
    read_until(&mut client, "ok").await;
    client.write_all(GET).await.unwrap();
    soon(has_second.wait_for(|got| *got)).await.unwrap();
    world.proxy.apply(config(&[says("new").await], UpstreamProtocol::Http1, None));
    end.send(true).unwrap();
    read_until(&mut client, "new").await;
}

#[tokio::test]
async fn a_request_that_a_dying_endpoint_broke_off_goes_to_the_next() {
    // It answers once, and breaks off whatever comes after, on new connections too.
    let dying = scripted(|number, mut socket| async move {
        read_until(&mut socket, "\r\n\r\n").await;
        if number == 0 {
            socket.write_all(OK).await.unwrap();
            read_until(&mut socket, "\r\n\r\n").await;
        }
    })
    .await;
    let world = World::new(&[dying, says("other").await]);
    let mut client = world.connect().await;
    for answer in ["ok", "other", "other"] {
        client.write_all(GET).await.unwrap();
        read_until(&mut client, answer).await;
    }
    assert_eq!(world.proxy.counts()["main"].retries, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn swaps_under_load_fail_no_request() {
    let endpoints = [says("even").await, says("odd").await];
    let world = World::new(&endpoints[..1]);
    let (stop, stopped) = watch::channel(false);
    let mut clients = Vec::new();
    for _ in 0..8 {
        let (address, stopped) = (world.address, stopped.clone());
        clients.push(tokio::spawn(async move {
            let mut socket = TcpStream::connect(address).await.unwrap();
            let mut served = 0;
            while !*stopped.borrow() {
                socket.write_all(GET).await.unwrap();
                let answer = read_until(&mut socket, "\r\n\r\n").await;
                assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
                if answer.ends_with("\r\n\r\n") {
                    read_until(&mut socket, if answer.contains("h: 3") { "odd" } else { "even" })
                        .await;
                }
                served += 1;
            }
            served
        }));
    }
    let served = || world.proxy.counts()["main"].answers[1];
    for turn in 0..200 {
        let before = served();
        world.proxy.apply(config(&endpoints[turn % 2..=turn % 2], UpstreamProtocol::Http1, None));
        soon(async {
            while served() < before + 5 {
                tokio::task::yield_now().await;
            }
        })
        .await;
    }
    stop.send(true).unwrap();
    let mut total = 0;
    for client in clients {
        total += client.await.unwrap();
    }
    assert!(total >= 1000, "{total}");
    assert_eq!(served(), total);
}

#[tokio::test]
async fn listeners_come_and_go() {
    let world = World::new(&[says("ok").await]);
    let address = world.proxy.listen("second", reserved_address()).unwrap();
    let mut socket = TcpStream::connect(address).await.unwrap();
    socket.write_all(GET).await.unwrap();
    let answer = read_until(&mut socket, "no_route").await;
    assert!(answer.starts_with("HTTP/1.1 404"), "{answer}");
    world.proxy.unlisten("second");
    assert_eq!(world.proxy.address("second"), None);
    // Its idle connection is closed, and so is its port.
    read_to_end(&mut socket).await;
    soon(async {
        while TcpStream::connect(address).await.is_ok() {
            tokio::task::yield_now().await;
        }
    })
    .await;
    assert_eq!(world.get("a", "/").await.0, 200);
}

#[tokio::test]
async fn a_taken_port_is_reported_with_its_listener() {
    let world = World::new(&[]);
    let error = world.proxy.listen("second", world.address).unwrap_err();
    let want = format!("listener `second` cannot be bound to {}", world.address);
    assert!(error.to_string().starts_with(&want), "{error}");
}

#[tokio::test]
async fn shutdown_answers_what_has_begun_and_takes_nothing_new() {
    let (upstream, mut has_request, release) = holding().await;
    let world = World::new(&[upstream]);
    let mut idle = world.connect().await;
    let mut socket = world.connect().await;
    socket.write_all(GET).await.unwrap();
    soon(has_request.wait_for(|has| *has)).await.unwrap();
    let ended = async {
        assert_eq!(read_to_end(&mut idle).await, "");
        release.send(true).unwrap();
        let answer = read_to_end(&mut socket).await;
        assert!(answer.ends_with("ok"), "{answer}");
    };
    soon(async { tokio::join!(world.proxy.shutdown(crate::world::SOON), ended) }).await;
    assert!(TcpStream::connect(world.address).await.is_err());
}

#[tokio::test]
async fn shutdown_cuts_off_what_outlives_its_deadline() {
    let (upstream, mut has_request, _release) = holding().await;
    let world = World::new(&[upstream]);
    let mut socket = world.connect().await;
    socket.write_all(GET).await.unwrap();
    soon(has_request.wait_for(|has| *has)).await.unwrap();
    soon(world.proxy.shutdown(Duration::from_millis(20))).await;
    assert_eq!(read_to_end(&mut socket).await, "");
}

#[tokio::test]
async fn tcp_listeners_copy_bytes() {
    let upstream = scripted(|_, mut socket| async move {
        socket.write_all(b"220 hello\n").await.unwrap();
        read_until(&mut socket, "quit\n").await;
        socket.write_all(b"bye\n").await.unwrap();
    })
    .await;
    let listeners = BTreeMap::from([("main".to_owned(), ListenerConfig::Tcp(ClusterIndex(0)))]);
    let clusters = vec![cluster("shop/db", &[upstream], UpstreamProtocol::Tcp)];
    let world =
        World::with(RoutingConfig::new(1, listeners, clusters).unwrap(), Default::default());
    let mut socket = world.connect().await;
    read_until(&mut socket, "hello\n").await;
    socket.write_all(b"quit\n").await.unwrap();
    assert_eq!(read_to_end(&mut socket).await, "bye\n");
}
