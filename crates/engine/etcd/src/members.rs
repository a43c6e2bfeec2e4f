//! Which member of the cluster is spoken to: one at a time, and the next one when that fails.
//!
//! The gRPC library's own way with several members is to spread calls over all of them, where each that
//! is away costs every call that it is given.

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

use crate::user::{Caller, Login, User};

/// How long one member may take for TLS: three ways there and back, and more than half a second each where a
/// satellite is between.
const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(4);

/// How often the member is asked for a sign of life while somebody waits for it, and how long that may
/// take. Etcd hangs up on those who ask more than once in five seconds.
const PING_INTERVAL: Duration = Duration::from_secs(6);
const PING_TIME_MAX: Duration = Duration::from_secs(3);

/// The members' addresses as `host:port`, and whose turn it is. Clones take turns together.
#[derive(Clone)]
pub(crate) struct Members {
    endpoints: SharedEndpoints,
    next: Arc<AtomicUsize>,
    tls: Option<TlsConnector>,
    /// In whose name a learned member is asked for its cluster.
    user: Option<User>,
}

/// A connection, encrypted or not.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

impl Members {
    pub(crate) fn new(
        endpoints: SharedEndpoints,
        tls: Option<Arc<ClientConfig>>,
        user: Option<User>,
    ) -> Self {
        Self { endpoints, next: Arc::default(), tls: tls.map(Into::into), user }
    }

    pub(crate) fn are_several(&self) -> bool {
        self.endpoints.addresses().len() > 1
    }

    /// A new connection, which is made when it is needed.
    pub(crate) fn caller(&self) -> Caller {
        Caller { channel: self.channel(), login: self.user.clone().map(Login::new) }
    }

    pub(crate) fn channel(&self) -> Channel {
        // Who it is, the members decide: this name only stands in the requests.
        Endpoint::from_static("http://etcd")
            .http2_keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIME_MAX)
            .connect_with_connector_lazy(self.clone())
    }

    /// Connects to the first one that accepts, beginning behind the one that did so last.
    async fn dial(&self) -> io::Result<Box<dyn Stream>> {
        let addresses = self.endpoints.addresses();
        let first = self.next.load(Ordering::Relaxed);
        let mut reasons = Vec::new();
        for turn in first..first + addresses.len() {
            let address = &addresses[turn % addresses.len()];
            match self.connect(address).await {
                Ok(stream) => {
                    self.next.store((turn + 1) % addresses.len(), Ordering::Relaxed);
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
    ) -> io::Result<Box<dyn Stream>> {
        if let Some(cluster) = cluster {
            self.check_cluster(address, *cluster).await?;
        }
        let stream = synod_dial::connect(address).await?;
        // Calls are small and somebody waits for each.
        stream.set_nodelay(true)?;
        let peer = stream.peer_addr()?;
        let stream: Box<dyn Stream> = match &self.tls {
            None => Box::new(stream),
            Some(tls) => {
                let handshake = timeout(HANDSHAKE_TIME_MAX, tls.connect(host(address)?, stream));
                Box::new(handshake.await??)
            }
        };
        self.endpoints.on_connected(address, Some(peer));
        Ok(stream)
    }

    /// Asks on a connection of its own, since etcd names its cluster only in answers.
    async fn check_cluster(&self, address: &str, expected: ClusterId) -> io::Result<()> {
        let alone = Self {
            endpoints: SharedEndpoints::from_addresses([address]),
            next: Arc::default(),
            ..self.clone()
        };
        let listed = alone.caller().unary(MemberListRequest { linearizable: false }).await;
        let listed = listed.map_err(|status| io::Error::other(status.message().to_owned()))?;
        match ClusterId::new(listed.header.unwrap_or_default().cluster_id) {
            found if found == expected => Ok(()),
            found => Err(io::Error::other(format!("it belongs to another cluster, {found}"))),
        }
    }
}

/// The host in `host:port`, as a certificate names it.
fn host(address: &str) -> io::Result<ServerName<'static>> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
    host.try_into().map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))
}

impl Service<Uri> for Members {
    type Response = TokioIo<Box<dyn Stream>>;
    type Error = io::Error;
    type Future = BoxFuture<Self::Response, io::Error>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let members = self.clone();
        Box::pin(async move { members.dial().await.map(TokioIo::new) })
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn members_take_turns_and_those_that_are_away_are_passed_by() {
        let mut listeners = Vec::new();
        for _ in 0..3 {
            listeners.push(TcpListener::bind(synod_testkit::reserved_address()).await.unwrap());
        }
        let addresses: Vec<_> =
            listeners.iter().map(|one| one.local_addr().unwrap().to_string()).collect();
        let members = Members::new(SharedEndpoints::from_addresses(&addresses), None, None);
        let next = async || {
            members.dial().await.map(drop).unwrap();
            members.next.load(Ordering::Relaxed)
        };
        assert_eq!(next().await, 1);
        drop(listeners.remove(1));
        assert_eq!(next().await, 0);
        assert_eq!(next().await, 1);
        drop(listeners);
        let error = members.dial().await.map(drop).unwrap_err().to_string();
        assert!(addresses.iter().all(|address| error.contains(address)), "{error}");
    }
}
