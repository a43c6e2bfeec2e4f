//! Clients that start sagas and wait for them to finish.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use tokio::io::{AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::checkout::read_message;

const REQUEST: &[u8] =
    b"POST /Checkout/three HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n\
    content-length: 11\r\n\r\n{\"total\":1}";

/// Runs `count` sagas over `clients` connections, and returns the throughput and median latency.
pub async fn load(ingress: SocketAddr, clients: usize, count: usize) -> String {
    let (left, began) = (Arc::new(AtomicUsize::new(count)), Instant::now());
    let clients: JoinSet<_> = (0..clients).map(|_| client(ingress, Arc::clone(&left))).collect();
    let mut times = clients.join_all().await.concat();
    let rate = count as f64 / began.elapsed().as_secs_f64();
    times.sort_unstable();
    format!("{rate:.0}/s, median {:.1?}", times[times.len() / 2])
}

async fn client(ingress: SocketAddr, left: Arc<AtomicUsize>) -> Vec<Duration> {
    let stream = TcpStream::connect(ingress).await.expect("connect to server");
    stream.set_nodelay(true).expect("set TCP_NODELAY");
    let (mut stream, mut times) = (BufReader::new(stream), Vec::new());
    let take = |left: usize| left.checked_sub(1);
    while left.fetch_update(Ordering::Relaxed, Ordering::Relaxed, take).is_ok() {
        let began = Instant::now();
        stream.write_all(REQUEST).await.expect("send request");
        let status = read_message(&mut stream).await.expect("read response");
        assert!(status.contains(" 200 "), "{status}");
        times.push(began.elapsed());
    }
    times
}
