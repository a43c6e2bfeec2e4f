//! The client against scripted servers.

use std::time::Duration;

use http::Request;
use synod_http_client::{
    ClientBody, ConnectionPool, ReadBodyError, SendError, read_body, send_once,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
use tokio::net::TcpSocket;

#[tokio::test]
async fn only_a_failed_connect_counts_as_not_sent() {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let url = format!("http://{}/", socket.local_addr().unwrap());
    let pool = ConnectionPool::new(Duration::from_secs(30));
    let send = || pool.send(Request::post(&url).body(ClientBody::empty()).unwrap());
    assert!(matches!(send().await, Err(SendError::NotSent { .. })));

    let listener = socket.listen(1).unwrap();
    let close = async { listener.accept().await.unwrap().0.read_u8().await.unwrap() };
    assert!(matches!(tokio::join!(send(), close).0, Err(SendError::MaybeSent { .. })));
}

#[tokio::test]
async fn a_long_body_is_distinguished_from_a_truncated_one() {
    let read = async |body: &str, len_max| {
        let (client, mut server) = duplex(1024);
        let response = format!("HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\n{body}");
        tokio::spawn(async move {
            server.read_u8().await.unwrap();
            server.write_all(response.as_bytes()).await.unwrap();
        });
        let response = send_once(Box::new(client), Request::new(ClientBody::empty())).await;
        read_body(response.unwrap().into_body(), len_max).await
    };
    assert_eq!(read("four", 4).await.unwrap(), "four");
    assert!(matches!(read("four", 3).await, Err(ReadBodyError::TooLong)));
    assert!(matches!(read("fo", 4).await, Err(ReadBodyError::Connection(_))));
}

#[tokio::test]
async fn dropping_the_request_or_the_response_closes_the_connection() {
    for responds in [false, true] {
        let (client, mut server) = duplex(1024);
        let request = tokio::spawn(send_once(Box::new(client), Request::new(ClientBody::empty())));
        server.read_u8().await.unwrap();
        if responds {
            server.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\n").await.unwrap();
            drop(request.await.unwrap().unwrap());
        } else {
            request.abort();
        }
        let closed =
            tokio::time::timeout(Duration::from_secs(30), server.read_to_end(&mut Vec::new()))
                .await;
        closed.expect("the client closes the connection").unwrap();
    }
}
