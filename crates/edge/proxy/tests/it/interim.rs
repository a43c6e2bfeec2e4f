//! What a service says before its final answer (RFC 9110 §15.2).

use http::Response;
use http_body_util::Full;
use synod_proxy::Options;
use synod_routing::UpstreamProtocol;
use tokio::io::AsyncWriteExt;
use tokio::sync::watch;

use crate::world::{OK, StillClock, World, config, echo, read_to_end, read_until, scripted, serve};

const HINTS: &[u8] = b"HTTP/1.1 103 Early Hints\r\nLink: </a.css>; rel=preload\r\n\
    Connection: x-id\r\nX-Id: 7\r\nContent-Length: 9\r\n\r\n";
const HINTS_PASSED_ON: &str = "HTTP/1.1 103 Early Hints\r\nlink: </a.css>; rel=preload\r\n\r\n";

#[tokio::test]
async fn early_hints_arrive_while_the_service_works() {
    let (release, released) = watch::channel(false);
    let upstream = scripted(move |_, mut socket| {
        let mut released = released.clone();
        async move {
            read_until(&mut socket, "\r\n\r\n").await;
            socket.write_all(HINTS).await.unwrap();
            released.wait_for(|is_released| *is_released).await.unwrap();
            socket.write_all(OK).await.unwrap();
        }
    });
    let world = World::new(&[upstream.await]);
    let mut client = world.connect().await;
    client.write_all(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
    assert_eq!(read_until(&mut client, "\r\n\r\n").await, HINTS_PASSED_ON);
    release.send_replace(true);
    assert!(read_until(&mut client, "ok").await.starts_with("HTTP/1.1 200"));
}

/// A proxy whose service sends two interim answers and a body of `size` bytes in one write.
async fn hinting(size: usize) -> World {
    let upstream = scripted(move |_, mut socket| async move {
        read_until(&mut socket, "\r\n\r\n").await;
        let head =
            format!("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {size}\r\n\r\n");
        let processing = b"HTTP/1.1 102 Processing\r\n\r\n";
        let all = [processing, HINTS, head.as_bytes(), &vec![b'~'; size]].concat();
        socket.write_all(&all).await.unwrap();
    });
    World::new(&[upstream.await])
}

#[tokio::test]
async fn interim_answers_keep_their_place_among_pipelined_answers() {
    let get = "GET / HTTP/1.1\r\nHost: a\r\n";
    let requests = format!("{get}\r\n{get}\r\n{get}Connection: close\r\n\r\n");
    for size in [1, 3_000_000] {
        let all = hinting(size).await.raw(requests.as_bytes()).await;
        let start = format!("HTTP/1.1 102 Processing\r\n\r\n{HINTS_PASSED_ON}HTTP/1.1 200 OK\r\n");
        let answers: Vec<_> = all.split(&start).skip(1).collect();
        assert_eq!(answers.len(), 3, "{size}");
        for answer in answers {
            assert!(answer.split_once("\r\n\r\n").unwrap().1 == "~".repeat(size), "{size}");
        }
    }
}

#[tokio::test]
async fn an_http_1_0_client_gets_no_interim_answer() {
    let answer = hinting(1).await.raw(b"GET / HTTP/1.0\r\nHost: a\r\n\r\n").await;
    assert!(answer.starts_with("HTTP/1.0 200"), "{answer}");
}

#[tokio::test(start_paused = true)]
async fn an_http2_service_may_refuse_a_body_before_it_is_sent() {
    let _clock = StillClock::new();
    let head = b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\nExpect: 100-continue\r\n\r\n";
    let refuses =
        serve(|_| async { Response::builder().status(417).body(Full::default()).unwrap() });
    let world =
        World::with(config(&[refuses.await], UpstreamProtocol::Http2, None), Options::default());
    let mut client = world.connect().await;
    client.write_all(head).await.unwrap();
    let answer = read_until(&mut client, "\r\n\r\n").await;
    assert!(answer.starts_with("HTTP/1.1 417"), "{answer}");
}

#[tokio::test]
async fn an_http2_service_that_does_not_refuse_gets_the_body() {
    let world =
        World::with(config(&[echo().await], UpstreamProtocol::Http2, None), Options::default());
    let mut client = world.connect().await;
    let head = b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\nExpect: 100-continue\r\n\
        Connection: close\r\n\r\n";
    client.write_all(head).await.unwrap();
    assert_eq!(read_until(&mut client, "\r\n\r\n").await, "HTTP/1.1 100 Continue\r\n\r\n");
    client.write_all(b"hello").await.unwrap();
    assert!(read_to_end(&mut client).await.ends_with("\n\nhello"));
}
