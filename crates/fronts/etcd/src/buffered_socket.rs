//! Buffers a connection's writes until its task goes idle.
//!
//! The HTTP/2 library flushes after every sizable frame. Without this buffer, each value or event
//! would cost its own system call and client wake-up.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The buffer's size limit. Larger writes go directly to the socket, without a copy.
const BUFFER_MAX: usize = 64 << 10;

/// The capacity retained after a flush. It is small because there may be thousands of connections.
const IDLE_CAPACITY: usize = 8 << 10;

/// A socket with a write buffer. Clones share both: the HTTP library writes to one clone, and the
/// connection driver calls [`Self::send`] on another.
pub(crate) struct BufferedSocket<I>(Arc<Mutex<SocketState<I>>>);

struct SocketState<I> {
    io: I,
    buffer: Vec<u8>,
    /// The number of bytes of `buffer` that have been written.
    sent_len: usize,
}

impl<I> Clone for BufferedSocket<I> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<I> BufferedSocket<I> {
    pub(crate) fn new(io: I) -> Self {
        Self(Arc::new(Mutex::new(SocketState { io, buffer: Vec::new(), sent_len: 0 })))
    }

    fn state(&self) -> MutexGuard<'_, SocketState<I>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<I: AsyncWrite + Unpin> BufferedSocket<I> {
    /// Writes as much of the buffer as the socket accepts. If bytes remain, the task is woken once
    /// the socket is writable.
    pub(crate) fn send(&self, context: &mut Context<'_>) {
        // The connection gets the error on its next read or write.
        let _ = self.state().poll_send(context);
    }
}

impl<I: AsyncWrite + Unpin> SocketState<I> {
    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.buffer.is_empty() {
            return Poll::Ready(Ok(()));
        }
        while let Some(rest) = self.buffer.get(self.sent_len..).filter(|rest| !rest.is_empty()) {
            match ready!(Pin::new(&mut self.io).poll_write(context, rest))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                sent => self.sent_len += sent,
            }
        }
        ready!(Pin::new(&mut self.io).poll_flush(context))?;
        self.sent_len = 0;
        self.buffer.clear();
        self.buffer.shrink_to(IDLE_CAPACITY);
        Poll::Ready(Ok(()))
    }
}

impl<I: AsyncRead + Unpin> AsyncRead for BufferedSocket<I> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.state().io).poll_read(context, buffer)
    }
}

impl<I: AsyncWrite + Unpin> AsyncWrite for BufferedSocket<I> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut state = self.state();
        let len = slices.iter().map(|slice| slice.len()).sum::<usize>();
        if state.buffer.len() + len > BUFFER_MAX {
            ready!(state.poll_send(context))?;
        }
        if len > BUFFER_MAX {
            return Pin::new(&mut state.io).poll_write_vectored(context, slices);
        }
        slices.iter().for_each(|slice| state.buffer.extend_from_slice(slice));
        Poll::Ready(Ok(len))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// Does nothing. The driver flushes with [`Self::send`].
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.state();
        ready!(state.poll_send(context))?;
        Pin::new(&mut state.io).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use tokio::io::AsyncWriteExt;

    use super::*;

    /// Records the length of each write, and accepts a limited number of bytes per write.
    struct WriteRecorder(Vec<usize>, usize);

    impl AsyncWrite for WriteRecorder {
        fn poll_write(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            let len = bytes.len().min(self.1);
            self.0.push(len);
            Poll::Ready(Ok(len))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    #[tokio::test]
    async fn batches_small_writes_in_order() {
        let mut socket = BufferedSocket::new(WriteRecorder(Vec::new(), usize::MAX));
        for _ in 0..3 {
            socket.write_all(&[0; 100]).await.unwrap();
            socket.flush().await.unwrap();
        }
        assert!(socket.state().io.0.is_empty(), "writes are buffered");
        socket.send(&mut Context::from_waker(Waker::noop()));
        assert_eq!(socket.state().io.0, [300]);
        socket.write_all(&[0; 7]).await.unwrap();
        socket.write_all(&[0; BUFFER_MAX + 1]).await.unwrap();
        assert_eq!(socket.state().io.0, [300, 7, BUFFER_MAX + 1]);
    }

    #[tokio::test]
    async fn flushes_on_shutdown() {
        let mut socket = BufferedSocket::new(WriteRecorder(Vec::new(), 4));
        socket.write_all(&[0; 10]).await.unwrap();
        socket.shutdown().await.unwrap();
        assert_eq!(socket.state().io.0, [4, 4, 2]);
    }
}
