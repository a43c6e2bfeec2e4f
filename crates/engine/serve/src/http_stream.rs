//! The byte stream under an HTTP connection.

use std::io::{IoSlice, Result};
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

/// The first bytes that an HTTP/2 client sends, RFC 9113 §3.4.
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// A type-erased stream that can replay bytes which were already read from it.
pub struct HttpStream {
    io: Box<dyn ByteStream>,
    /// Reads return these bytes first.
    prefix: Vec<u8>,
}

trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}

impl HttpStream {
    pub fn new(io: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> Self {
        Self::with_prefix(Vec::new(), io)
    }

    /// Wraps a stream from which the caller has already read `prefix`.
    pub fn with_prefix(
        prefix: Vec<u8>,
        io: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    ) -> Self {
        Self { io: Box::new(io), prefix }
    }

    /// Reads ahead until the protocol version is known. Consumes nothing.
    pub(crate) async fn is_http2(&mut self) -> Result<bool> {
        while self.prefix.len() < HTTP2_PREFACE.len() && HTTP2_PREFACE.starts_with(&self.prefix) {
            if self.io.read_buf(&mut self.prefix).await? == 0 {
                break;
            }
        }
        Ok(self.prefix.starts_with(HTTP2_PREFACE))
    }
}

impl AsyncRead for HttpStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<Result<()>> {
        if self.prefix.is_empty() {
            return Pin::new(&mut self.io).poll_read(context, buffer);
        }
        let (next, rest) = self.prefix.split_at(self.prefix.len().min(buffer.remaining()));
        buffer.put_slice(next);
        self.prefix = rest.to_vec();
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for HttpStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<Result<usize>> {
        Pin::new(&mut self.io).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<()>> {
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use super::*;

    #[tokio::test]
    async fn version_detection_consumes_no_input() {
        let http2 = [HTTP2_PREFACE, b"frames"].concat();
        for input in [&http2[..], &http2[..23], b"PUT / HTTP/1.0\r\n\r\n", b""] {
            for split in 0..=input.len() {
                let rest = Cursor::new(input[split..].to_vec());
                let mut stream = HttpStream::with_prefix(input[..split].to_vec(), rest);
                assert_eq!(stream.is_http2().await.unwrap(), input == http2);
                for byte in input {
                    assert_eq!(stream.read_u8().await.unwrap(), *byte);
                }
                assert!(stream.read_u8().await.is_err());
            }
        }
    }
}
