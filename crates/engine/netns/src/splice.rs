//! Moves bytes between two connections without copying them into this process.

use std::cell::{Cell, RefCell};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use rustix::net::{Shutdown, shutdown, sockopt};
use rustix::pipe::{self, PipeFlags, SpliceFlags};
use tokio::io::Interest;
use tokio::net::TcpStream;

const PIPE_SIZE: usize = 256 << 10;
const SPARE_PIPES_MAX: usize = 2;
/// A program's own keepalive probes end at the relay, so the relay sends some on both sides.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);
/// The time to deliver what a peer sent before it stopped accepting data.
const BROKEN_TIMEOUT: Duration = Duration::from_secs(5);

thread_local! {
    /// Empty pipes. A connection holds a pipe only while it has data in it.
    static SPARE_PIPES: RefCell<Vec<(OwnedFd, OwnedFd)>> = const { RefCell::new(Vec::new()) };
}

/// Relays data, half-closes and resets. Drops `sending` once all data of `inner` is passed on.
pub(crate) async fn join(inner: TcpStream, outer: TcpStream, sending: impl Sized) {
    for stream in [&inner, &outer] {
        let _ = stream.set_nodelay(true);
        let _ = synod_sys::socket::keep_alive(stream, KEEPALIVE_IDLE);
    }
    let (inner, outer) = (Peer::new(inner), Peer::new(outer));
    let outgoing = async {
        let _sending = sending;
        copy(&inner, &outer).await
    };
    let result = tokio::try_join!(outgoing, copy(&outer, &inner));
    // After `BrokenPipe` the peer had closed in order, and a reset would discard its last data.
    if result.is_err_and(|error| error.kind() != io::ErrorKind::BrokenPipe) {
        reset(&inner.stream);
        reset(&outer.stream);
    }
}

/// Makes closing `stream` send a reset.
pub(crate) fn reset(stream: &TcpStream) {
    let _ = sockopt::set_socket_linger(stream, Some(Duration::ZERO));
}

struct Peer {
    stream: TcpStream,
    has_ended: Cell<bool>,
    /// A socket reports its error once. If a write gets it, reads see an ordinary end.
    write_error: Cell<Option<io::ErrorKind>>,
}

impl Peer {
    fn new(stream: TcpStream) -> Self {
        Self { stream, has_ended: Cell::new(false), write_error: Cell::new(None) }
    }
}

async fn copy(from: &Peer, to: &Peer) -> io::Result<()> {
    while let Some(chunk) = from.stream.async_io(Interest::READABLE, || Chunk::read(from)).await? {
        if let Err(error) = chunk.write(&to.stream).await {
            to.write_error.set(Some(error.kind()));
            if !to.has_ended.get() {
                // The other direction normally ends the connection sooner.
                tokio::time::sleep(BROKEN_TIMEOUT).await;
                return Err(io::ErrorKind::TimedOut.into());
            }
            return Err(error);
        }
    }
    from.has_ended.set(true);
    if let Some(kind) = from.write_error.get() {
        return Err(kind.into());
    }
    // If `to` was reset, the other direction reports it after its remaining data.
    let _ = shutdown(&to.stream, Shutdown::Write);
    Ok(())
}

/// Data in a pipe.
struct Chunk {
    pipe: (OwnedFd, OwnedFd),
    size: usize,
}

impl Chunk {
    /// Returns `None` at the end of the stream.
    fn read(from: &Peer) -> io::Result<Option<Self>> {
        let pipe = SPARE_PIPES.with_borrow_mut(Vec::pop).map_or_else(new_pipe, Ok)?;
        match splice(&from.stream, &pipe.1) {
            Ok(size @ 1..) => Ok(Some(Self { pipe, size })),
            result => {
                recycle(pipe);
                result.map(|_| None)
            }
        }
    }

    async fn write(mut self, to: &TcpStream) -> io::Result<()> {
        while self.size > 0 {
            self.size -= to.async_io(Interest::WRITABLE, || splice(&self.pipe.0, to)).await?;
        }
        recycle(self.pipe);
        Ok(())
    }
}

fn new_pipe() -> io::Result<(OwnedFd, OwnedFd)> {
    let pipe = pipe::pipe_with(PipeFlags::CLOEXEC | PipeFlags::NONBLOCK)?;
    // This fails above the user's quota, and a smaller pipe works too.
    let _ = pipe::fcntl_setpipe_size(&pipe.0, PIPE_SIZE);
    Ok(pipe)
}

fn recycle(pipe: (OwnedFd, OwnedFd)) {
    SPARE_PIPES.with_borrow_mut(|spare| {
        spare.push(pipe);
        spare.truncate(SPARE_PIPES_MAX);
    });
}

fn splice(from: impl AsFd, to: impl AsFd) -> io::Result<usize> {
    Ok(pipe::splice(from, None, to, None, PIPE_SIZE, SpliceFlags::NONBLOCK)?)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    /// Runs `test` with both ends of a relayed connection, and waits until the relay ends.
    async fn check(test: impl AsyncFnOnce(TcpStream, TcpStream)) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let pair = async || {
            let near = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            (near, listener.accept().await.unwrap().0)
        };
        let ((client, inner), (outer, server)) = (pair().await, pair().await);
        tokio::join!(join(inner, outer, ()), test(client, server));
    }

    #[tokio::test]
    async fn response_follows_half_close() {
        let data = (0..251).collect::<Vec<u8>>().repeat(40_000);
        check(async |mut client, mut server| {
            let (mut request, mut response) = (Vec::new(), Vec::new());
            let call = async {
                client.write_all(&data).await?;
                client.shutdown().await?;
                client.read_to_end(&mut response).await
            };
            let echo = async move {
                server.read_to_end(&mut request).await?;
                server.write_all(&request).await
            };
            tokio::try_join!(call, echo).unwrap();
            assert!(response == data);
        })
        .await;
    }

    #[tokio::test]
    async fn reset_follows_data() {
        for request in ["", "upload"] {
            check(async |mut client, mut server| {
                client.write_all(request.as_bytes()).await.unwrap();
                server.write_all(b"too large").await.unwrap();
                reset(&server);
                drop(server);
                let mut response = Vec::new();
                let error = client.read_to_end(&mut response).await.unwrap_err();
                assert_eq!(error.kind(), io::ErrorKind::ConnectionReset);
                assert_eq!(response, b"too large");
            })
            .await;
        }
    }

    #[tokio::test]
    async fn writing_to_closed_peer_fails() {
        check(async |mut client, server| {
            drop(server);
            while client.write_all(&[0; 4096]).await.is_ok() {}
        })
        .await;
    }
}
