//! Coalesces small messages into a single write.
//!
//! A message's head and body are separate buffers. For a small body, copying it after the head is
//! cheaper than a vectored write.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// Maximum total size of the buffers to coalesce, in bytes.
const COALESCE_MAX: usize = 1024;

/// Writes `bufs`, first copying them into one buffer if they are small.
pub(crate) fn poll_write_coalesced(
    socket: &mut TcpStream,
    cx: &mut Context<'_>,
    bufs: &[IoSlice<'_>],
) -> Poll<io::Result<usize>> {
    let socket = Pin::new(socket);
    if let [only] = bufs {
        return socket.poll_write(cx, only);
    }
    let length: usize = bufs.iter().map(|buf| buf.len()).sum();
    if length > COALESCE_MAX {
        return socket.poll_write_vectored(cx, bufs);
    }
    let mut joined = [0; COALESCE_MAX];
    let mut end = 0;
    for buf in bufs {
        joined[end..end + buf.len()].copy_from_slice(buf);
        end += buf.len();
    }
    socket.poll_write(cx, &joined[..end])
}

/// An upstream connection that ignores write errors.
///
/// A service may respond and close before reading the whole request, often with "too large".
/// Further writes then fail although the response is ready to read. This stream discards them, so
/// that the read side decides the outcome.
pub(crate) struct UpstreamSocket<S> {
    socket: S,
    write_failed: bool,
}

impl<S> UpstreamSocket<S> {
    pub(crate) fn new(socket: S) -> Self {
        Self { socket, write_failed: false }
    }

    fn ignore_write_error(
        &mut self,
        result: Poll<io::Result<usize>>,
        len: usize,
    ) -> Poll<io::Result<usize>> {
        match result {
            Poll::Ready(Err(_)) => {
                self.write_failed = true;
                Poll::Ready(Ok(len))
            }
            result => result,
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for UpstreamSocket<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        ready!(Pin::new(&mut self.socket).poll_read(cx, buf))?;
        if self.write_failed && buf.filled().len() == before {
            // The failed write consumed the reset error. Report it here, so that a close-delimited
            // response does not look complete.
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for UpstreamSocket<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.write_failed {
            return Poll::Ready(Ok(buf.len()));
        }
        let result = Pin::new(&mut self.socket).poll_write(cx, buf);
        self.ignore_write_error(result, buf.len())
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let len = bufs.iter().map(|buf| buf.len()).sum();
        if self.write_failed {
            return Poll::Ready(Ok(len));
        }
        let result = Pin::new(&mut self.socket).poll_write_vectored(cx, bufs);
        self.ignore_write_error(result, len)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.write_failed {
            self.write_failed = ready!(Pin::new(&mut self.socket).poll_flush(cx)).is_err();
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}
