//! A connection, as a front gets it.

use std::io::{IoSlice, Result};
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::server::TlsStream;

/// A client, and what is known of it.
#[derive(Debug)]
pub struct FrontConnection {
    /// Its bytes, decrypted.
    pub io: ConnectionIo,
    /// The common name of its certificate, if that was asked for and is good.
    pub common_name: Option<String>,
    /// Whether it has agreed on HTTP/2 within TLS.
    pub negotiated_http2: bool,
    /// Whether only this machine reaches the listener: it is on loopback, or a unix socket.
    pub is_local: bool,
}

/// What carries the bytes of a connection. One type for all, so that a front is compiled once.
#[derive(Debug)]
pub enum ConnectionIo {
    /// Within this process.
    Pipe(DuplexStream),
    Tcp(TcpStream),
    /// In a box, since it is large.
    Tls(Box<TlsStream<TcpStream>>),
    Unix(UnixStream),
}

impl FrontConnection {
    /// A connection of which nothing is known.
    #[must_use]
    pub fn new(io: ConnectionIo) -> Self {
        Self { io, common_name: None, negotiated_http2: false, is_local: false }
    }
}

/// Does the same with whatever it is.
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
