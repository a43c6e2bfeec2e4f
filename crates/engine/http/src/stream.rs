//! The byte stream under a connection.

use std::io;
use std::sync::Arc;

use synod_task::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;

/// A TCP, TLS, Unix or in-memory stream.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}

/// Performs the TLS handshake with `host`. A TLS failure is an I/O error that wraps rustls' error.
#[must_use]
pub fn connect_tls(
    stream: impl ByteStream + 'static,
    host: &str,
    config: Arc<ClientConfig>,
) -> BoxFuture<'_, io::Result<Box<dyn ByteStream>>> {
    handshake(Box::new(stream), host, config)
}

/// Not generic, so that the TLS stream is compiled only once.
fn handshake(
    stream: Box<dyn ByteStream>,
    host: &str,
    config: Arc<ClientConfig>,
) -> BoxFuture<'_, io::Result<Box<dyn ByteStream>>> {
    Box::pin(async move {
        let name = host.to_owned().try_into().map_err(io::Error::other)?;
        let stream = TlsConnector::from(config).connect(name, stream).await?;
        Ok(Box::new(stream) as Box<dyn ByteStream>)
    })
}
