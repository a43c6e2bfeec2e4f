//! Server-side TLS handshakes.

use std::sync::Arc;
use std::time::Duration;

use synod_task::Tasks;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::{self, ServerConfig};

use crate::metrics::{ConnectionCounters, ConnectionEvent};
use crate::{ConnectionIo, FrontConnection};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// A replaceable TLS configuration for listeners. Clones share the configuration.
#[derive(Clone, Debug)]
pub struct ListenerTls(watch::Sender<Arc<ServerConfig>>);

impl ListenerTls {
    #[must_use]
    pub fn new(config: Arc<ServerConfig>) -> Self {
        Self(watch::Sender::new(config))
    }

    /// Replaces the configuration for future handshakes.
    pub fn replace(&self, config: Arc<ServerConfig>) {
        self.0.send_replace(config);
    }

    /// Performs the handshake. The error is the event to record, or `None` if `tasks` was
    /// cancelled.
    pub(crate) async fn handshake(
        self,
        socket: TcpStream,
        is_local: bool,
        counters: Arc<ConnectionCounters>,
        tasks: Tasks,
    ) -> Result<FrontConnection, Option<ConnectionEvent>> {
        let acceptor = TlsAcceptor::from(self.0.borrow().clone());
        let client = socket.peer_addr().ok();
        let result = tokio::select! {
            () = tasks.cancelled() => return Err(None),
            result = tokio::time::timeout(HANDSHAKE_TIMEOUT, acceptor.accept(socket)) => result,
        };
        let stream =
            result.map_err(|_| Some(ConnectionEvent::HandshakeTimeout))?.map_err(|error| {
                // Log only TLS errors, since a port probe merely closes its connection.
                if matches!(error.get_ref(), Some(cause) if cause.is::<rustls::Error>()) {
                    counters.warn_handshake_failed(client, &error);
                }
                Some(ConnectionEvent::HandshakeFailed)
            })?;
        let session = stream.get_ref().1;
        let certificate = session.peer_certificates().and_then(|chain| chain.first());
        let common_name = certificate.and_then(synod_crypto::common_name);
        let negotiated_http2 = session.alpn_protocol() == Some(b"h2");
        Ok(FrontConnection {
            io: ConnectionIo::Tls(Box::new(stream)),
            common_name,
            negotiated_http2,
            is_local,
        })
    }
}
