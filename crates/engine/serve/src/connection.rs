//! The connection type that fronts serve.

use std::io::{IoSlice, Result};
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::server::TlsStream;

/// A client's stream and its metadata.
#[derive(Debug)]
pub struct FrontConnection {
    /// The plaintext stream.
    pub io: ConnectionIo,
    /// The common name of the client's verified certificate, if it presented one.
    pub common_name: Option<String>,
    /// Whether ALPN negotiated HTTP/2.
    pub negotiated_http2: bool,
    /// Whether the listener is on loopback or a unix socket, and so reachable only from this
    /// machine.
    pub is_local: bool,
}

/// A connection's transport. It is an enum rather than a type parameter, so that each front is
/// compiled once.
#[derive(Debug)]
pub enum ConnectionIo {
    /// An in-process stream.
    Pipe(DuplexStream),
    Tcp(TcpStream),
    /// Boxed, because it is large.
    Tls(Box<TlsStream<TcpStream>>),
    Unix(UnixStream),
}

impl FrontConnection {
    /// Creates a connection that is neither authenticated nor marked as local.
    #[must_use]
    pub fn new(io: ConnectionIo) -> Self {
        Self { io, common_name: None, negotiated_http2: false, is_local: false }
    }
}

/// Evaluates `$call` on the stream of any variant.
macro_rules! delegate {
    ($io:expr, $stream:ident => $call:expr) => {
        match $io {
            ConnectionIo::Pipe($stream) => $call,
            ConnectionIo::Tcp($stream) => $call,
            ConnectionIo::Tls($stream) => $call,
            ConnectionIo::Unix($stream) => $call,
        }
    };
}

impl AsyncRead for ConnectionIo {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<Result<()>> {
        delegate!(self.get_mut(), io => Pin::new(io).poll_read(context, buffer))
    }
}

impl AsyncWrite for ConnectionIo {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<Result<usize>> {
        delegate!(self.get_mut(), io => Pin::new(io).poll_write(context, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<Result<usize>> {
        delegate!(self.get_mut(), io => Pin::new(io).poll_write_vectored(context, slices))
    }

    fn is_write_vectored(&self) -> bool {
        delegate!(self, io => io.is_write_vectored())
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<()>> {
        delegate!(self.get_mut(), io => Pin::new(io).poll_flush(context))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<()>> {
        delegate!(self.get_mut(), io => Pin::new(io).poll_shutdown(context))
    }
}
