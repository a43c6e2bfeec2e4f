//! Where one message ends and the next begins, when client, proxy and service read them differently
//! or not to the end (RFC 9112 §6 and §9, RFC 9113 §8).

use std::time::Duration;

use synod_proxy::Options;
use synod_routing::UpstreamProtocol;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;

use crate::world::{
    OK, StillClock, World, config, echo, holding, read_to_end, read_until, scripted, soon, split,
};

const GET: &[u8] = b"GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n";

/// What a client gets of an answer that a service writes like this.
async fn passed_on(answer: &'static str) -> String {
    let upstream = scripted(move |_, mut socket| async move {
        read_until(&mut socket, "\r\n\r\n").await;
        socket.write_all(answer.as_bytes()).await.unwrap();
    });
    World::new(&[upstream.await]).raw(GET).await
}

#[tokio::test]
async fn chunks_count_and_a_length_beside_them_goes() {
    let answer = passed_on(
        "HTTP/1.1 200 OK\r\nContent-Length: 3\r\nTransfer-Encoding: chunked\r\n\r\n\
         5\r\nhello\r\n0\r\n\r\n",
    )
    .await;
    assert!(!answer.contains("content-length"), "{answer}");
    assert!(answer.ends_with("\r\n5\r\nhello\r\n0\r\n\r\n"), "{answer}");
}

#[tokio::test]
async fn a_body_in_a_coding_of_the_connection_is_not_passed_on() {
    for coding in ["gzip, chunked", "gzip"] {
        let text = format!("HTTP/1.1 200 OK\r\nTransfer-Encoding: {coding}\r\n\r\n0\r\n\r\n");
        let (status, body) = split(&passed_on(text.leak()).await);
        assert_eq!(status, 502, "{coding}: {body}");
    }
}

#[tokio::test]
async fn a_repeated_length_goes_on_once() {
    let answer =
        passed_on("HTTP/1.1 200 OK\r\nContent-Length: 2\r\nContent-Length: 2\r\n\r\nok").await;
    assert_eq!(answer.matches("content-length: 2").count(), 1, "{answer}");
    assert!(answer.ends_with("\r\n\r\nok"), "{answer}");
    let differing = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\nContent-Length: 3\r\n\r\nok";
    assert_eq!(split(&passed_on(differing).await).0, 502);
}

#[tokio::test]
async fn an_answer_that_can_have_no_body_has_no_length() {
    let answer = passed_on("HTTP/1.1 204 No Content\r\nContent-Length: 0\r\n\r\n").await;
    assert!(answer.starts_with("HTTP/1.1 204"), "{answer}");
    assert!(!answer.contains("content-length"), "{answer}");
    let answer = passed_on("HTTP/1.1 304 Not Modified\r\nContent-Length: 7\r\n\r\n").await;
    assert!(answer.starts_with("HTTP/1.1 304") && answer.ends_with("\r\n\r\n"), "{answer}");
}

/// A POST with a body of this many bytes.
fn post(length: usize) -> Vec<u8> {
    let head = format!("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: {length}\r\n\r\n");
    [head.into_bytes(), vec![b'x'; length]].concat()
}

#[tokio::test]
async fn the_request_after_one_that_is_answered_here_is_served() {
    let world = World::new(&[]);
    let mut socket = world.connect().await;
    for _ in 0..20 {
        socket.write_all(&post(20_000)).await.unwrap();
        let answer = read_until(&mut socket, "}\n").await;
        assert!(answer.starts_with("HTTP/1.1 503"), "{answer}");
        assert!(!answer.contains("connection: close"), "{answer}");
    }
}

#[tokio::test]
async fn who_sends_too_much_after_an_answer_is_told_of_the_end_and_can_read_it() {
    let world = World::new(&[]);
    let (mut reader, mut writer) = world.connect().await.into_split();
    // Writes all before it reads, as simple clients do.
    soon(async { drop(writer.write_all(&post(8_000_000)).await) }).await;
    let mut answer = String::new();
    soon(reader.read_to_string(&mut answer)).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 503"), "{answer}");
    assert!(answer.contains("connection: close") && answer.ends_with("}\n"), "{answer}");
}

#[tokio::test]
async fn a_body_that_waits_for_a_word_is_not_asked_for_in_vain() {
    let world = World::new(&[]);
    let head = "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\nExpect: 100-continue\r\n\r\n";
    let answer = world.raw(head.as_bytes()).await;
    assert!(answer.starts_with("HTTP/1.1 503"), "{answer}");
    assert!(answer.contains("connection: close"), "{answer}");
}

#[tokio::test(start_paused = true)]
async fn the_service_decides_whether_it_wants_a_body() {
    let clock = StillClock::new();
    let head = b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\nExpect: 100-continue\r\n\r\n";
    let refuses = scripted(|_, mut socket| async move {
        read_until(&mut socket, "\r\n\r\n").await;
        let answer = b"HTTP/1.1 417 Expectation Failed\r\nContent-Length: 0\r\n\r\n";
        socket.write_all(answer).await.unwrap();
        read_to_end(&mut socket).await;
    });
    let world = World::new(&[refuses.await]);
    let mut client = world.connect().await;
    client.write_all(head).await.unwrap();
    let answer = read_until(&mut client, "\r\n\r\n").await;
    assert!(answer.starts_with("HTTP/1.1 417"), "{answer}");

    let asks = scripted(|_, mut socket| async move {
        read_until(&mut socket, "\r\n\r\n").await;
        socket.write_all(b"HTTP/1.1 100 Continue\r\n\r\n").await.unwrap();
        read_until(&mut socket, "hello").await;
        socket.write_all(OK).await.unwrap();
        read_to_end(&mut socket).await;
    });
    let world = World::new(&[asks.await]);
    let mut client = world.connect().await;
    client.write_all(head).await.unwrap();
    assert_eq!(read_until(&mut client, "\r\n\r\n").await, "HTTP/1.1 100 Continue\r\n\r\n");
    client.write_all(b"hello").await.unwrap();
    read_until(&mut client, "ok").await;

    let (says_nothing, mut has_request, _release) = holding().await;
    let world = World::new(&[says_nothing]);
    let mut client = world.connect().await;
    client.write_all(head).await.unwrap();
    soon(has_request.wait_for(|has| *has)).await.unwrap();
    clock.pass(Duration::from_secs(1)).await;
    read_until(&mut client, "HTTP/1.1 100 Continue\r\n\r\n").await;
}

#[tokio::test]
async fn an_answer_that_comes_before_the_whole_request_was_read_arrives() {
    // It closes with much unread, which resets the connection.
    let upstream = scripted(|_, mut socket| async move {
        read_until(&mut socket, "\r\n\r\n").await;
        let answer = b"HTTP/1.1 413 Content Too Large\r\nContent-Length: 3\r\n\r\nbig";
        socket.write_all(answer).await.unwrap();
    });
    let world = World::new(&[upstream.await]);
    for _ in 0..60 {
        let (mut reader, mut writer) = world.connect().await.into_split();
        let writing = async { drop(writer.write_all(&post(2_000_000)).await) };
        let reading = async {
            let mut answer = [0; 12];
            reader.read_exact(&mut answer).await.unwrap();
            String::from_utf8_lossy(&answer).into_owned()
        };
        let ((), answer) = soon(async { tokio::join!(writing, reading) }).await;
        assert_eq!(answer, "HTTP/1.1 413");
    }
}

#[tokio::test]
async fn a_websocket_may_follow_other_requests() {
    let upstream = scripted(|_, mut socket| async move {
        let mut head = read_until(&mut socket, "\r\n\r\n").await;
        if head.starts_with("GET /first") {
            socket.write_all(OK).await.unwrap();
            head = read_until(&mut socket, "\r\n\r\n").await;
        }
        assert!(head.contains("upgrade: websocket"), "{head}");
        let answer = b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\n\
            Upgrade: websocket\r\n\r\nhello";
        socket.write_all(answer).await.unwrap();
        read_until(&mut socket, "bye").await;
    });
    let world = World::new(&[upstream.await]);
    let mut socket = world.connect().await;
    let requests = "GET /first HTTP/1.1\r\nHost: a\r\n\r\n\
        GET /chat HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n";
    socket.write_all(requests.as_bytes()).await.unwrap();
    let answers = read_until(&mut socket, "hello").await;
    assert!(answers.contains("HTTP/1.1 200") && answers.contains("HTTP/1.1 101"), "{answers}");
    socket.write_all(b"bye").await.unwrap();
    assert_eq!(read_to_end(&mut socket).await, "");
}

#[tokio::test]
async fn a_client_that_has_sent_all_gets_its_answers() {
    let (upstream, mut has_request, release) = holding().await;
    let world = World::new(&[upstream]);
    let mut socket = world.connect().await;
    socket.write_all(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
    socket.shutdown().await.unwrap();
    soon(has_request.wait_for(|has| *has)).await.unwrap();
    release.send(true).unwrap();
    let answer = read_to_end(&mut socket).await;
    assert!(answer.starts_with("HTTP/1.1 200") && answer.ends_with("ok"), "{answer}");

    let world = World::new(&[]);
    let mut socket = world.connect().await;
    socket.write_all(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
    socket.shutdown().await.unwrap();
    let answer = read_to_end(&mut socket).await;
    assert!(answer.starts_with("HTTP/1.1 503") && answer.ends_with("}\n"), "{answer}");
}

#[tokio::test]
async fn a_client_that_leaves_ends_the_request_at_the_endpoint() {
    let (seen, mut stage) = watch::channel(0);
    let upstream = scripted(move |_, mut socket| {
        let seen = seen.clone();
        async move {
            read_until(&mut socket, "\r\n\r\n").await;
            seen.send_replace(1);
            read_to_end(&mut socket).await;
            seen.send_replace(2);
        }
    });
    let options = Options { half_closed_max: Duration::from_millis(50), ..Options::default() };
    let world = World::with(config(&[upstream.await], UpstreamProtocol::Http1, None), options);
    let mut socket = world.connect().await;
    socket.write_all(GET).await.unwrap();
    soon(stage.wait_for(|stage| *stage == 1)).await.unwrap();
    drop(socket);
    soon(stage.wait_for(|stage| *stage == 2)).await.unwrap();
}

#[tokio::test]
async fn clients_cannot_forge_what_gateways_say() {
    let world = World::new(&[echo().await]);
    let forged = [
        "X-Forwarded-Prefix",
        "X-Forwarded-Ssl",
        "X-Forwarded-Scheme",
        "X-Forwarded-User",
        "X-Forwarded-Server",
        "X_Forwarded_Prefix",
        "X-Forwarded_User",
        "Forwarded",
        "X-Real-IP",
    ];
    let lines: String = forged.iter().map(|name| format!("{name}: forged\r\n")).collect();
    let request = format!("GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n{lines}\r\n");
    let seen = split(&world.raw(request.as_bytes()).await).1;
    assert!(seen.contains("x-forwarded-for: 127.0.0.1\n"), "{seen}");
    assert!(!seen.contains("forged"), "{seen}");
}

#[tokio::test]
async fn strangers_do_not_learn_why_a_service_is_down() {
    let world = World::new(&[]);
    for (lines, is_told) in [
        ("Host: stock.shop.localhost:8080\r\n", true),
        ("Host: 127.0.0.1\r\n", true),
        ("Host: shop.example.org\r\n", false),
        ("Host: localhost\r\nX-Forwarded-For: 192.0.2.7\r\n", false),
    ] {
        let request = format!("GET / HTTP/1.1\r\nConnection: close\r\n{lines}\r\n");
        let (status, body) = split(&world.raw(request.as_bytes()).await);
        assert_eq!(status, 503);
        assert!(body.contains("no instance is ready"), "{body}");
        assert_eq!(body.contains("exited with code 3"), is_told, "{lines}{body}");
        assert_eq!(body.contains("stock"), is_told, "{lines}{body}");
    }
}

#[tokio::test]
async fn cookies_of_http2_arrive_as_one_line() {
    use http_body_util::{BodyExt, Empty};
    use hyper_util::rt::{TokioExecutor, TokioIo};
    let world = World::new(&[echo().await]);
    let socket = TcpStream::connect(world.address).await.unwrap();
    let builder = hyper::client::conn::http2::Builder::new(TokioExecutor::new());
    let (mut sender, connection) = builder.handshake(TokioIo::new(socket)).await.unwrap();
    tokio::spawn(connection);
    let request = http::Request::builder().uri("http://a/");
    let request = request.header("cookie", "a=1").header("x", "y").header("cookie", "b=2");
    let request = request.body(Empty::<bytes::Bytes>::new()).unwrap();
    let answer = soon(sender.send_request(request)).await.unwrap();
    let seen = answer.into_body().collect().await.unwrap().to_bytes();
    let seen = String::from_utf8_lossy(&seen);
    assert!(seen.contains("cookie: a=1; b=2\n"), "{seen}");
    assert_eq!(seen.matches("cookie").count(), 1, "{seen}");
}
