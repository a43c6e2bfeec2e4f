//! Connects to one member at a time, and fails over to the next.
//!
//! tonic's own balancing spreads calls over all members, so an unavailable member would fail its
//! share of the calls.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use hyper_util::rt::TokioIo;
use synod_base::ClusterId;
use synod_dial::{DialTarget, SharedEndpoints};
use synod_etcd_proto::etcdserverpb::MemberListRequest;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::ServerName;
use tonic::codegen::http::Uri;
use tonic::codegen::{BoxFuture, Service};
use tonic::transport::{Channel, Endpoint};

use crate::auth::{AuthChannel, EtcdCredentials, EtcdLogin};

/// Allows for three round trips over a satellite link, at more than half a second each.
const TLS_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(4);

/// The interval of keep-alive pings while calls are in flight. etcd disconnects clients that ping
/// more than once in five seconds.
const PING_INTERVAL: Duration = Duration::from_secs(6);
const PING_TIMEOUT: Duration = Duration::from_secs(3);

/// Dials the members in round-robin order. Clones share the position.
#[derive(Clone)]
pub(crate) struct MemberConnector {
    endpoints: SharedEndpoints,
    next_index: Arc<AtomicUsize>,
    tls: Option<TlsConnector>,
    /// The credentials, which are also used to check a discovered member's cluster id.
    credentials: Option<EtcdCredentials>,
}

/// A TCP or TLS stream.
pub(crate) trait MemberStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> MemberStream for T {}

impl MemberConnector {
    pub(crate) fn new(
        endpoints: SharedEndpoints,
        tls: Option<Arc<ClientConfig>>,
        credentials: Option<EtcdCredentials>,
    ) -> Self {
        Self { endpoints, next_index: Arc::default(), tls: tls.map(Into::into), credentials }
    }

    pub(crate) fn has_multiple_endpoints(&self) -> bool {
        self.endpoints.addresses().len() > 1
    }

    /// Returns a new channel that connects and logs in lazily.
    pub(crate) fn auth_channel(&self) -> AuthChannel {
        AuthChannel { channel: self.channel(), login: self.credentials.clone().map(EtcdLogin::new) }
    }

    pub(crate) fn channel(&self) -> Channel {
        // The connector chooses the address. This name only appears in requests.
        Endpoint::from_static("http://etcd")
            .http2_keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT)
            .connect_with_connector_lazy(self.clone())
    }

    /// Connects to the first available member, starting after the one used last.
    async fn dial(&self) -> io::Result<Box<dyn MemberStream>> {
        let addresses = self.endpoints.addresses();
        let first = self.next_index.load(Ordering::Relaxed);
        let mut reasons = Vec::new();
        for index in first..first + addresses.len() {
            let address = &addresses[index % addresses.len()];
            match self.connect(address).await {
                Ok(stream) => {
                    self.next_index.store((index + 1) % addresses.len(), Ordering::Relaxed);
                    return Ok(stream);
                }
                Err(error) => reasons.push(format!("{}: {error}", address.address)),
            }
        }
        Err(io::Error::other(reasons.join("; ")))
    }

    async fn connect(
        &self,
        DialTarget { address, cluster }: &DialTarget,
    ) -> io::Result<Box<dyn MemberStream>> {
        if let Some(cluster) = cluster {
            self.check_cluster(address, *cluster).await?;
        }
        let stream = synod_dial::connect(address).await?;
        // Calls are small and latency-sensitive.
        stream.set_nodelay(true)?;
        let peer = stream.peer_addr()?;
        let stream: Box<dyn MemberStream> = match &self.tls {
            None => Box::new(stream),
            Some(tls) => {
                let handshake =
                    timeout(TLS_HANDSHAKE_TIMEOUT, tls.connect(tls_server_name(address)?, stream));
                Box::new(handshake.await??)
            }
        };
        self.endpoints.on_connected(address, Some(peer));
        Ok(stream)
    }

    /// Checks a member's cluster id. This takes a request on a separate connection, because etcd
    /// reports the id only in responses.
    async fn check_cluster(&self, address: &str, expected: ClusterId) -> io::Result<()> {
        let single = Self {
            endpoints: SharedEndpoints::from_addresses([address]),
            next_index: Arc::default(),
            ..self.clone()
        };
        let response = single.auth_channel().unary(MemberListRequest { linearizable: false }).await;
        let response = response.map_err(|status| io::Error::other(status.message().to_owned()))?;
        match ClusterId::new(response.header.unwrap_or_default().cluster_id) {
            found if found == expected => Ok(()),
            found => Err(io::Error::other(format!("it belongs to another cluster, {found}"))),
        }
    }
}

/// Returns the TLS server name for `host:port`.
fn tls_server_name(address: &str) -> io::Result<ServerName<'static>> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
    host.try_into().map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))
}

impl Service<Uri> for MemberConnector {
    type Response = TokioIo<Box<dyn MemberStream>>;
    type Error = io::Error;
    type Future = BoxFuture<Self::Response, io::Error>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let connector = self.clone();
        Box::pin(async move { connector.dial().await.map(TokioIo::new) })
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn rotates_and_skips_unavailable_members() {
        let mut listeners = Vec::new();
        for _ in 0..3 {
            listeners.push(TcpListener::bind(synod_testkit::reserved_address()).await.unwrap());
        }
        let addresses: Vec<_> =
            listeners.iter().map(|one| one.local_addr().unwrap().to_string()).collect();
        let connector =
            MemberConnector::new(SharedEndpoints::from_addresses(&addresses), None, None);
        let next = async || {
            connector.dial().await.map(drop).unwrap();
            connector.next_index.load(Ordering::Relaxed)
        };
        assert_eq!(next().await, 1);
        drop(listeners.remove(1));
        assert_eq!(next().await, 0);
        assert_eq!(next().await, 1);
        drop(listeners);
        let error = connector.dial().await.map(drop).unwrap_err().to_string();
        assert!(addresses.iter().all(|address| error.contains(address)), "{error}");
    }
}
