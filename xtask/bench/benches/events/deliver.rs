//! How long an event takes from its publisher to its subscriber.
//!
//! This is a service of an app whose subscription delivers to it. It publishes at a steady rate to `$SYNOD_URL`, takes
//! what arrives at `$PORT`, and writes the line of figures to a file.

use std::fs;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;

use crate::line;
use crate::synod::Synod;

struct Taken {
    begin: Instant,
    took: Mutex<Vec<Duration>>,
    news: Notify,
}

pub(crate) async fn run(rate: usize, count: usize, file: &str) {
    let env = |name: &str| std::env::var(name).unwrap_or_else(|_| panic!("${name} is not set"));
    let listener = TcpListener::bind(format!("127.0.0.1:{}", env("PORT"))).await;
    let listener = listener.expect("the port is ours");
    let taken =
        Arc::new(Taken { begin: Instant::now(), took: Mutex::default(), news: Notify::new() });
    let server = Arc::clone(&taken);
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.expect("there are descriptors");
            tokio::spawn(take(stream, Arc::clone(&server)));
        }
    });
    let url = env("SYNOD_URL");
    let address = url.trim_start_matches("http://").trim_end_matches('/');
    let mut publisher = Synod::open(address, &env("SYNOD_TOKEN"), 0).await;
    let mut ticks = tokio::time::interval(Duration::from_secs(1) / rate as u32);
    for _ in 0..count {
        ticks.tick().await;
        publisher.publish_text(&taken.begin.elapsed().as_nanos().to_string()).await;
    }
    while taken.took.lock().expect("nobody panics with it").len() < count {
        taken.news.notified().await;
    }
    let mut took = taken.took.lock().expect("nobody panics with it").clone();
    let figures = line(&mut took, taken.begin.elapsed(), 0.0);
    // Whoever waits for the file finds it whole.
    let part = format!("{file}.part");
    fs::write(&part, figures)
        .and_then(|()| fs::rename(part, file))
        .expect("the file can be written");
    std::future::pending::<()>().await;
}

/// Answers deliveries, whose body says when they were published.
async fn take(mut stream: TcpStream, taken: Arc<Taken>) {
    let mut bytes = Vec::new();
    loop {
        while let Some((body, len)) = request(&bytes) {
            if let Some(sent) = body {
                let took = taken.begin.elapsed().saturating_sub(Duration::from_nanos(sent));
                taken.took.lock().expect("nobody panics with it").push(took);
                taken.news.notify_one();
            }
            bytes.drain(..len);
            let answer = b"HTTP/1.1 204 No Content\r\n\r\n";
            if stream.write_all(answer).await.is_err() {
                return;
            }
        }
        if !matches!(stream.read_buf(&mut bytes).await, Ok(read) if read > 0) {
            return;
        }
    }
}

/// The first request's time, if it has one, and its length.
fn request(bytes: &[u8]) -> Option<(Option<u64>, usize)> {
    let head_len = bytes.windows(4).position(|four| four == b"\r\n\r\n")? + 4;
    let head = String::from_utf8_lossy(&bytes[..head_len]).to_ascii_lowercase();
    let value = head.lines().find_map(|line| line.strip_prefix("content-length:"));
    let len = head_len + value.map_or(0, |value| value.trim().parse().expect("a length"));
    let body = bytes.get(head_len..len)?;
    let digits: String =
        body.iter().filter(|byte| byte.is_ascii_digit()).map(|byte| char::from(*byte)).collect();
    Some((digits.parse().ok(), len))
}
