//! Agreeing on keys with a client.

use std::sync::Arc;
use std::time::Duration;

use synod_task::Tasks;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::{self, ServerConfig};

use crate::metrics::{Counts, Event};
use crate::{Connection, Io};

/// How long a client may take to agree on keys.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);

/// How listeners speak TLS. Clones are the same.
#[derive(Clone, Debug)]
pub struct Tls(watch::Sender<Arc<ServerConfig>>);

impl Tls {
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
    pub(crate) async fn shake_hands(
        self,
        socket: TcpStream,
        is_local: bool,
        counts: Arc<Counts>,
        tasks: Tasks,
    ) -> Result<Connection, Option<Event>> {
        let acceptor = TlsAcceptor::from(self.0.borrow().clone());
        let client = socket.peer_addr().ok();
        let shaken = tokio::select! {
            () = tasks.cancelled() => return Err(None),
            shaken = tokio::time::timeout(HANDSHAKE_MAX, acceptor.accept(socket)) => shaken,
        };
        let stream = shaken.map_err(|_| Some(Event::Silent))?.map_err(|error| {
            // A probe of the port only closes its connection, which is no error of TLS.
            if matches!(error.get_ref(), Some(cause) if cause.is::<rustls::Error>()) {
                counts.warn_of_refusal(client, &error);
            }
            Some(Event::WithoutTls)
        })?;
        let agreed = stream.get_ref().1;
        let shown = agreed.peer_certificates().and_then(|chain| chain.first());
        let certified = shown.and_then(synod_crypto::common_name);
        let speaks_http2 = agreed.alpn_protocol() == Some(b"h2");
        Ok(Connection { io: Io::Tls(Box::new(stream)), certified, speaks_http2, is_local })
    }
}
