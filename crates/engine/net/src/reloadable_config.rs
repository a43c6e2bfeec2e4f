//! TLS configurations that can be replaced while connections are made.

use std::sync::Arc;

use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::rustls::{ClientConfig, ServerConfig};
use tokio_rustls::{Accept, TlsAcceptor, TlsConnector};

/// The configuration for the next handshake. Clones share it.
pub(crate) struct ReloadableConfig<T>(watch::Sender<Arc<T>>);

impl<T> Clone for ReloadableConfig<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T> From<Arc<T>> for ReloadableConfig<T> {
    fn from(config: Arc<T>) -> Self {
        Self(watch::Sender::new(config))
    }
}

impl<T> ReloadableConfig<T> {
    pub(crate) fn replace(&self, new: &Self) {
        self.0.send_replace(new.current());
    }

    fn current(&self) -> Arc<T> {
        Arc::clone(&self.0.borrow())
    }
}

impl ReloadableConfig<ServerConfig> {
    pub(crate) fn accept(&self, stream: TcpStream) -> Accept<TcpStream> {
        TlsAcceptor::from(self.current()).accept(stream)
    }
}

impl ReloadableConfig<ClientConfig> {
    pub(crate) fn connector(&self) -> TlsConnector {
        TlsConnector::from(self.current())
    }
}
