//! A connection to an endpoint on any node.

use std::io::{self, IoSlice};
use std::net;
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

use crate::coalesce::poll_write_coalesced;
use crate::descriptors;

pub(crate) enum UpstreamStream {
    Direct(TcpStream),
    /// With the duplicate of the socket through which the tunnel can be aborted.
    Tunnel(Box<TlsStream<TcpStream>>, Arc<net::TcpStream>),
}

impl UpstreamStream {
    /// Returns a duplicate of the TCP socket.
    pub(crate) fn socket(&self) -> io::Result<Arc<net::TcpStream>> {
        match self {
            Self::Direct(socket) => duplicate(socket),
            Self::Tunnel(_, socket) => Ok(socket.clone()),
        }
    }
}

pub(super) fn duplicate(socket: &TcpStream) -> io::Result<Arc<net::TcpStream>> {
    let duplicate = socket.as_fd().try_clone_to_owned()?;
    descriptors::check_unreserved(&duplicate)?;
    Ok(Arc::new(duplicate.into()))
}

impl AsyncRead for UpstreamStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Direct(socket) => Pin::new(socket).poll_read(cx, buf),
            Self::Tunnel(stream, _) => Pin::new(stream).poll_read(cx, buf).map_err(|error| {
                // The message of rustls refers to its own manual.
                if error.kind() != io::ErrorKind::UnexpectedEof {
                    return error;
                }
                io::Error::new(io::ErrorKind::ConnectionReset, "the tunnel to its node was reset")
            }),
        }
    }
}

impl AsyncWrite for UpstreamStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Direct(socket) => Pin::new(socket).poll_write(cx, buf),
            Self::Tunnel(stream, _) => Pin::new(stream).poll_write(cx, buf),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Direct(socket) => poll_write_coalesced(socket, cx, bufs),
            Self::Tunnel(stream, _) => Pin::new(stream).poll_write_vectored(cx, bufs),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Direct(socket) => Pin::new(socket).poll_flush(cx),
            Self::Tunnel(stream, _) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Direct(socket) => Pin::new(socket).poll_shutdown(cx),
            Self::Tunnel(stream, _) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}
