//! A TCP proxy that adds latency, like a link between two sites.

use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};

const MAX_CHUNKS_IN_FLIGHT: usize = 4096;

/// Listens on loopback and forwards data after a delay. Dropping it closes all connections.
pub(crate) struct SlowLink {
    pub(crate) address: String,
    task: JoinHandle<()>,
}

impl SlowLink {
    /// Starts a proxy to the `host:port` in `to`, with `delay` in each direction.
    pub(crate) async fn new(to: &str, delay: Duration) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("local address").to_string();
        let to = to.to_owned();
        let task = tokio::spawn(async move {
            let mut connections = tokio::task::JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                let server = TcpStream::connect(&to).await.expect("connect to server");
                let (client_reader, client_writer) = client.into_split();
                let (server_reader, server_writer) = server.into_split();
                connections.spawn(forward(client_reader, server_writer, delay));
                connections.spawn(forward(server_reader, client_writer, delay));
            }
        });
        Self { address, task }
    }
}

impl Drop for SlowLink {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn forward(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    delay: Duration,
) {
    let (sender, mut chunks) = mpsc::channel::<(Instant, Vec<u8>)>(MAX_CHUNKS_IN_FLIGHT);
    let reading = async move {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(len @ 1..) = from.read(&mut buffer).await {
            let chunk = (Instant::now() + delay, buffer[..len].to_vec());
            if sender.send(chunk).await.is_err() {
                return;
            }
        }
    };
    let writing = async move {
        while let Some((due, chunk)) = chunks.recv().await {
            sleep_until(due).await;
            if to.write_all(&chunk).await.is_err() {
                return;
            }
        }
        let _ = to.shutdown().await;
    };
    tokio::join!(reading, writing);
}
