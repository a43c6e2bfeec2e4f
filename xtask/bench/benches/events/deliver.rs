//! Measures the latency from publisher to subscriber.
//!
//! Runs as a service that subscribes to its own events. It publishes to `$SYNOD_URL` at a fixed
//! rate, receives deliveries on `$PORT`, and writes the result to a file.

use std::fs;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;

use crate::format_result;
use crate::synod::SynodPublisher;

struct DeliveryLatencies {
    start: Instant,
    latencies: Mutex<Vec<Duration>>,
    delivered: Notify,
}

pub(crate) async fn run(rate: usize, count: usize, file: &str) {
    let env = |name: &str| std::env::var(name).unwrap_or_else(|_| panic!("${name} is not set"));
    let listener = TcpListener::bind(format!("127.0.0.1:{}", env("PORT"))).await;
    let listener = listener.expect("bind $PORT");
    let deliveries = Arc::new(DeliveryLatencies {
        start: Instant::now(),
        latencies: Mutex::default(),
        delivered: Notify::new(),
    });
    let server = Arc::clone(&deliveries);
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.expect("accept connection");
            tokio::spawn(handle_connection(stream, Arc::clone(&server)));
        }
    });
    let url = env("SYNOD_URL");
    let address = url.trim_start_matches("http://").trim_end_matches('/');
    let mut publisher = SynodPublisher::open(address, &env("SYNOD_TOKEN"), 0).await;
    let mut ticks = tokio::time::interval(Duration::from_secs(1) / rate as u32);
    for _ in 0..count {
        ticks.tick().await;
        publisher.publish_text(&deliveries.start.elapsed().as_nanos().to_string()).await;
    }
    while deliveries.latencies.lock().expect("mutex poisoned").len() < count {
        deliveries.delivered.notified().await;
    }
    let mut latencies = deliveries.latencies.lock().expect("mutex poisoned").clone();
    let result = format_result(&mut latencies, deliveries.start.elapsed(), 0.0);
    // Rename into place, so that xtask never reads a partial file.
    let part = format!("{file}.part");
    fs::write(&part, result).and_then(|()| fs::rename(part, file)).expect("write result");
    std::future::pending::<()>().await;
}

/// Acknowledges deliveries and records their latency. Each body holds the publish time.
async fn handle_connection(mut stream: TcpStream, deliveries: Arc<DeliveryLatencies>) {
    let mut bytes = Vec::new();
    loop {
        while let Some((body, len)) = parse_request(&bytes) {
            if let Some(published_ns) = body {
                let latency =
                    deliveries.start.elapsed().saturating_sub(Duration::from_nanos(published_ns));
                deliveries.latencies.lock().expect("mutex poisoned").push(latency);
                deliveries.delivered.notify_one();
            }
            bytes.drain(..len);
            let response = b"HTTP/1.1 204 No Content\r\n\r\n";
            if stream.write_all(response).await.is_err() {
                return;
            }
        }
        if !matches!(stream.read_buf(&mut bytes).await, Ok(read) if read > 0) {
            return;
        }
    }
}

/// Parses the first complete request, and returns its publish time, if any, and its length.
fn parse_request(bytes: &[u8]) -> Option<(Option<u64>, usize)> {
    let head_len = bytes.windows(4).position(|four| four == b"\r\n\r\n")? + 4;
    let head = String::from_utf8_lossy(&bytes[..head_len]).to_ascii_lowercase();
    let value = head.lines().find_map(|line| line.strip_prefix("content-length:"));
    let len = head_len + value.map_or(0, |value| value.trim().parse().expect("a length"));
    let body = bytes.get(head_len..len)?;
    let digits: String =
        body.iter().filter(|byte| byte.is_ascii_digit()).map(|byte| char::from(*byte)).collect();
    Some((digits.parse().ok(), len))
}
