//! Readers of `$SYNOD_URL/v1/config/settings`, and its writers.

use std::process::Stdio;
use std::time::Instant;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpStream, UnixStream};
use tokio::process::Command;

use crate::ArrivalSender;

/// Polls again right after each response, so early readers compete with the remaining responses.
pub(crate) async fn long_poll(arrivals: ArrivalSender) {
    let (mut connection, request) = connect("?wait=10m").await;
    let mut etag = "\"none\"".to_owned();
    loop {
        let head = send(&mut connection, &format!("{request}if-none-match: {etag}\r\n\r\n")).await;
        let header = |name| head.lines().find_map(|line| line.strip_prefix(name)).expect(name);
        etag = header("etag: ").to_owned();
        let mut body = vec![0; header("content-length: ").parse().expect("a length")];
        connection.read_exact(&mut body).await.expect("read the body");
        let _ = arrivals.send((Instant::now(), String::from_utf8(body).expect("UTF-8"))).await;
    }
}

pub(crate) async fn stream(arrivals: ArrivalSender) {
    let (mut connection, request) = connect("").await;
    send(&mut connection, &format!("{request}accept: text/event-stream\r\n\r\n")).await;
    // Each event is one chunk, so chunk headers never split a line.
    let mut lines = connection.lines();
    while let Some(line) = lines.next_line().await.expect("read the stream") {
        if line.starts_with("data: ") {
            let _ = arrivals.send((Instant::now(), line)).await;
        }
    }
}

pub(crate) async fn set_by_command(text: &str) {
    std::fs::write("settings.yaml", text).expect("write the document");
    let output = Command::new(variable("SYNOD_BINARY"))
        .args([
            "config",
            "set",
            "settings",
            "--file",
            "settings.yaml",
            "--app",
            "bench",
            "--no-wait",
        ])
        .stdin(Stdio::null())
        .output();
    let output = output.await.expect("run synod");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

pub(crate) async fn set_by_request(text: &str) {
    let body = serde_json::json!({ "text": text }).to_string();
    let request = format!(
        "POST /v1/apps/bench/config/settings HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\
         content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    let socket = variable("SYNOD_DATA_DIR") + "/api.sock";
    let mut socket = UnixStream::connect(socket).await.expect("connect to the daemon");
    socket.write_all(request.as_bytes()).await.expect("send the request");
    let mut response = String::new();
    socket.read_to_string(&mut response).await.expect("read the response");
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
}

/// Returns a connection, and the start of a request head.
async fn connect(query: &str) -> (BufReader<TcpStream>, String) {
    let (address, token) = (variable("SYNOD_URL").replace("http://", ""), variable("SYNOD_TOKEN"));
    let stream = TcpStream::connect(&address).await.expect("connect to $SYNOD_URL");
    stream.set_nodelay(true).expect("a TCP socket");
    let request = format!(
        "GET /v1/config/settings{query} HTTP/1.1\r\nhost: {address}\r\n\
         authorization: Bearer {token}\r\n"
    );
    (BufReader::new(stream), request)
}

/// Sends a request, and returns the response's head.
async fn send(connection: &mut BufReader<TcpStream>, request: &str) -> String {
    connection.write_all(request.as_bytes()).await.expect("send the request");
    let mut head = String::new();
    while connection.read_line(&mut head).await.expect("read the response") > "\r\n".len() {}
    assert!(head.starts_with("HTTP/1.1 200"), "{head}");
    head
}

fn variable(name: &str) -> String {
    std::env::var(name).unwrap_or_else(|_| panic!("`cargo xtask bench-config` sets {name}"))
}
