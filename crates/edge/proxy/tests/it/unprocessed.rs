//! Tests retries of requests that an HTTP/2 endpoint reports as unprocessed.

use std::net::SocketAddr;

use synod_proxy::ProxyOptions;
use synod_routing::UpstreamProtocol;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::TcpStream;

use crate::http2::frame;
use crate::support::{
    TestProxy, config, echo_endpoint, parse_response, read_to_end, scripted_endpoint, with_timeout,
};

const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;

/// Reads the first request to its end.
async fn read_request(socket: &mut TcpStream) {
    with_timeout(async {
        socket.read_exact(&mut [0; 24]).await.unwrap();
        loop {
            let mut head = [0; 9];
            socket.read_exact(&mut head).await.unwrap();
            let mut payload = vec![0; usize::from(head[1]) << 8 | usize::from(head[2])];
            socket.read_exact(&mut payload).await.unwrap();
            let is_end = matches!(head[3], 0 | 1) && head[4] & 1 == 1;
            if is_end {
                return;
            }
        }
    })
    .await;
}

/// Starts an endpoint that sends the given frame after the first request and closes. Later
/// connections echo.
async fn endpoint_failing_once(kind: u8, stream: u8, payload: &'static [u8]) -> SocketAddr {
    let echo = echo_endpoint().await;
    scripted_endpoint(move |number, mut socket| async move {
        if number > 0 {
            let mut echo = TcpStream::connect(echo).await.unwrap();
            drop(copy_bidirectional(&mut socket, &mut echo).await);
            return;
        }
        socket.write_all(&frame(SETTINGS, 0, 0, &[])).await.unwrap();
        read_request(&mut socket).await;
        socket.write_all(&frame(kind, 0, stream, payload)).await.unwrap();
        socket.shutdown().await.unwrap();
        read_to_end(&mut socket).await;
    })
    .await
}

#[tokio::test]
async fn retries_only_unprocessed_requests() {
    for (name, kind, stream, payload, expected) in [
        ("GOAWAY without it", GOAWAY, 0, &[0, 0, 0, 0, 0, 0, 0, 0][..], 200),
        ("GOAWAY for too many calls", GOAWAY, 0, &[0, 0, 0, 0, 0, 0, 0, 11], 200),
        ("GOAWAY after it", GOAWAY, 0, &[0, 0, 0, 1, 0, 0, 0, 0], 502),
        ("REFUSED_STREAM", RST_STREAM, 1, &[0, 0, 0, 7], 200),
        ("CANCEL", RST_STREAM, 1, &[0, 0, 0, 8], 502),
    ] {
        let endpoint = endpoint_failing_once(kind, stream, payload).await;
        let fixture = TestProxy::with_config(
            config(&[endpoint], UpstreamProtocol::Http2, None),
            ProxyOptions::default(),
        );
        let post =
            "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 4\r\nConnection: close\r\n\r\nbody";
        let (status, echoed) = parse_response(&fixture.send_raw(post.as_bytes()).await);
        assert_eq!(status, expected, "{name}: {echoed}");
        assert_eq!(echoed.ends_with("\n\nbody"), expected == 200, "{name}: {echoed}");
    }
}
