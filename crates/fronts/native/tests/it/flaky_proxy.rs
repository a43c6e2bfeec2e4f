//! A TCP proxy that breaks each connection after a random number of bytes.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use synod_base::Xoshiro256;
use synod_task::{TaskKind, Tasks};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};

pub(crate) struct FlakyProxy {
    pub(crate) address: SocketAddr,
    disconnects: Arc<AtomicUsize>,
}

impl FlakyProxy {
    /// Starts a proxy to `member`. A connection is closed once either direction has forwarded its
    /// random budget, below `bytes_max` bytes.
    pub(crate) async fn start(
        member: SocketAddr,
        bytes_max: u64,
        seed: u64,
        tasks: &Tasks,
    ) -> Self {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let (address, disconnects) =
            (listener.local_addr().unwrap(), Arc::new(AtomicUsize::new(0)));
        let count = Arc::clone(&disconnects);
        tasks.spawn(TaskKind::transient("flaky proxy"), async move {
            let mut rng = Xoshiro256::new(seed);
            while let Ok((client, _)) = listener.accept().await {
                let Ok(member) = TcpStream::connect(member).await else { continue };
                let ((from_client, to_client), (from_member, to_member)) =
                    (client.into_split(), member.into_split());
                let mut budget = || usize::try_from(rng.next_u64() % bytes_max).unwrap();
                // Serving connections one after another is enough, since the client uses only one
                // at a time.
                tokio::select! {
                    () = forward(from_client, to_member, budget()) => {}
                    () = forward(from_member, to_client, budget()) => {}
                }
                count.fetch_add(1, Ordering::Relaxed);
            }
        });
        Self { address, disconnects }
    }

    pub(crate) fn disconnects(&self) -> usize {
        self.disconnects.load(Ordering::Relaxed)
    }
}

async fn forward(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, mut budget: usize) {
    let mut buffer = [0; 4096];
    while budget > 0 {
        let wanted = budget.min(buffer.len());
        match from.read(&mut buffer[..wanted]).await {
            Ok(len) if len > 0 && to.write_all(&buffer[..len]).await.is_ok() => budget -= len,
            _ => return,
        }
    }
}
