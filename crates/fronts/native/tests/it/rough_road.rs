//! A way to a member on which connections break after so many bytes, wherever that is.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use synod_base::Xoshiro256;
use synod_task::{TaskKind, Tasks};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};

pub(crate) struct RoughRoad {
    pub(crate) address: SocketAddr,
    cuts: Arc<AtomicUsize>,
}

impl RoughRoad {
    /// Each direction of a connection carries up to `bytes_max` bytes, and then ends both.
    pub(crate) async fn to(member: SocketAddr, bytes_max: u64, seed: u64, tasks: &Tasks) -> Self {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let (address, cuts) = (listener.local_addr().unwrap(), Arc::new(AtomicUsize::new(0)));
        let count = Arc::clone(&cuts);
        tasks.spawn(TaskKind::transient("rough road"), async move {
            let mut random = Xoshiro256::new(seed);
            while let Ok((client, _)) = listener.accept().await {
                let Ok(member) = TcpStream::connect(member).await else { continue };
                let ((from_client, to_client), (from_member, to_member)) =
                    (client.into_split(), member.into_split());
                let mut room = || usize::try_from(random.next_u64() % bytes_max).unwrap();
                // One connection at a time is enough for a client that has one.
                tokio::select! {
                    () = carry(from_client, to_member, room()) => {}
                    () = carry(from_member, to_client, room()) => {}
                }
                count.fetch_add(1, Ordering::Relaxed);
            }
        });
        Self { address, cuts }
    }

    pub(crate) fn cuts(&self) -> usize {
        self.cuts.load(Ordering::Relaxed)
    }
}

async fn carry(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, mut room: usize) {
    let mut buffer = [0; 4096];
    while room > 0 {
        let wanted = room.min(buffer.len());
        match from.read(&mut buffer[..wanted]).await {
            Ok(len) if len > 0 && to.write_all(&buffer[..len]).await.is_ok() => room -= len,
            _ => return,
        }
    }
}
