//! Writes the trailers of a chunked HTTP/1.1 body.
//!
//! hyper drops every trailer that the head did not declare, and HTTP/2 peers rarely declare any. A
//! body therefore stores its trailers in a [`TrailerSlot`] and ends without them. hyper then writes
//! the rest of the body and flushes. [`TrailerWriter`] buffers that output and inserts the trailers
//! before the final empty line.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::HeaderMap;
use http_body::Frame;
use parking_lot::Mutex;
use synod_routing::is_trailer_allowed;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The trailers of the body that has just ended on a connection, in their wire form.
#[derive(Clone, Debug, Default)]
pub(crate) struct TrailerSlot(Arc<Mutex<Option<Vec<u8>>>>);

impl TrailerSlot {
    /// Stores the trailers. The calling body must be chunked, and must report its end to hyper in
    /// the same poll.
    pub(crate) fn set(&self, trailers: &HeaderMap) {
        let mut section = Vec::new();
        write_fields(trailers, &mut section);
        *self.0.lock() = Some(section);
    }
}

/// Appends a line for each field, and the empty line that ends them.
pub(crate) fn write_fields(fields: &HeaderMap, out: &mut Vec<u8>) {
    for (name, value) in fields {
        out.extend([name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"].concat());
    }
    out.extend_from_slice(b"\r\n");
}

/// Writes all of `bytes` and leaves them empty.
pub(crate) fn poll_drain(
    io: &mut (impl AsyncWrite + Unpin),
    cx: &mut Context<'_>,
    bytes: &mut Vec<u8>,
) -> Poll<io::Result<()>> {
    while !bytes.is_empty() {
        match ready!(Pin::new(&mut *io).poll_write(cx, bytes))? {
            0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
            count if count == bytes.len() => *bytes = Vec::new(),
            count => drop(bytes.drain(..count)),
        }
    }
    Poll::Ready(Ok(()))
}

/// A connection wrapper that writes the trailers from its [`TrailerSlot`].
pub(crate) struct TrailerWriter<T> {
    io: T,
    trailers: TrailerSlot,
    /// The buffered end of a body with trailers. It is no larger than hyper's write buffer.
    tail: Vec<u8>,
}

impl<T: AsyncWrite + Unpin> TrailerWriter<T> {
    pub(crate) fn new(io: T, trailers: TrailerSlot) -> Self {
        Self { io, trailers, tail: Vec::new() }
    }

    fn is_buffering(&self) -> bool {
        self.trailers.0.lock().is_some()
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for TrailerWriter<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buf)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for TrailerWriter<T> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if this.is_buffering() {
            let before = this.tail.len();
            for buf in bufs {
                this.tail.extend_from_slice(buf);
            }
            return Poll::Ready(Ok(this.tail.len() - before));
        }
        ready!(poll_drain(&mut this.io, cx, &mut this.tail))?;
        Pin::new(&mut this.io).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if let Some(mut section) = this.trailers.0.lock().take()
            && this.tail.ends_with(b"0\r\n\r\n")
        {
            this.tail.truncate(this.tail.len() - b"\r\n".len());
            this.tail.append(&mut section);
        }
        ready!(poll_drain(&mut this.io, cx, &mut this.tail))?;
        Pin::new(&mut this.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.as_mut().poll_flush(cx))?;
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

/// Removes forbidden trailers from `frame`. Given a `slot`, stores the other trailers there and
/// returns `None` to end the body.
pub(crate) fn filter_frame(
    frame: Frame<Bytes>,
    slot: Option<&TrailerSlot>,
) -> Option<Frame<Bytes>> {
    let frame = without_forbidden_trailers(frame);
    let Some((trailers, slot)) = frame.trailers_ref().zip(slot) else { return Some(frame) };
    slot.set(trailers);
    None
}

fn without_forbidden_trailers(frame: Frame<Bytes>) -> Frame<Bytes> {
    match frame.into_trailers() {
        Ok(trailers) if trailers.keys().all(|name| is_trailer_allowed(name.as_str())) => {
            Frame::trailers(trailers)
        }
        Ok(trailers) => {
            let mut allowed = HeaderMap::with_capacity(trailers.len());
            for (name, value) in &trailers {
                if is_trailer_allowed(name.as_str()) {
                    allowed.append(name, value.clone());
                }
            }
            Frame::trailers(allowed)
        }
        Err(frame) => frame,
    }
}
