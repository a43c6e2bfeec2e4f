//! Agreeing on keys with a client.

use std::sync::Arc;
use std::time::Duration;

use synod_task::Tasks;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::{self, ServerConfig};

use crate::metrics::{ConnectionCounters, ConnectionEvent};
use crate::{ConnectionIo, FrontConnection};

/// How long a client may take to agree on keys.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// How listeners speak TLS. Clones are the same.
#[derive(Clone, Debug)]
pub struct ListenerTls(watch::Sender<Arc<ServerConfig>>);

impl ListenerTls {
    /// Certificate, demands on clients, and protocols to choose from.
    #[must_use]
    pub fn new(config: Arc<ServerConfig>) -> Self {
        Self(watch::Sender::new(config))
    }

    /// Uses another configuration from the next handshake on.
    pub fn replace(&self, config: Arc<ServerConfig>) {
        self.0.send_replace(config);
    }

    /// Agrees on keys with a client. The error is what happened, or `None` when everything ends.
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
                // A probe of the port only closes its connection, which is no error of TLS.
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
