//! A client's socket, with or without TLS. One type for both keeps hyper from being compiled twice.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

use crate::coalesce::poll_write_coalesced;
use crate::public_client::PublicClient;

pub(crate) struct ClientStream {
    pub(crate) transport: ClientTransport,
    /// Keeps a public connection counted, also after an upgrade.
    pub(crate) client: Option<Arc<PublicClient>>,
}

pub(crate) enum ClientTransport {
    Plain(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
}

impl ClientStream {
    pub(crate) fn plain(socket: TcpStream) -> Self {
        Self { transport: ClientTransport::Plain(socket), client: None }
    }

    fn record(&self, size: usize) {
        if let Some(client) = &self.client {
            client.record_bytes(size);
        }
    }
}

impl AsyncRead for ClientStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let start = buf.filled().len();
        ready!(match &mut self.transport {
            ClientTransport::Plain(socket) => Pin::new(socket).poll_read(cx, buf),
            ClientTransport::Tls(stream) => Pin::new(stream).poll_read(cx, buf),
        })?;
        self.record(buf.filled().len() - start);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ClientStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let size = ready!(match &mut self.transport {
            ClientTransport::Plain(socket) => poll_write_coalesced(socket, cx, bufs),
            ClientTransport::Tls(stream) => Pin::new(stream).poll_write_vectored(cx, bufs),
        })?;
        self.record(size);
        Poll::Ready(Ok(size))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.transport {
            ClientTransport::Plain(socket) => Pin::new(socket).poll_flush(cx),
            ClientTransport::Tls(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.transport {
            ClientTransport::Plain(socket) => Pin::new(socket).poll_shutdown(cx),
            ClientTransport::Tls(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}
