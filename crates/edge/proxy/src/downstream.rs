//! The state of a client connection and of the listener that accepted it.

use std::net::IpAddr;
use std::sync::Arc;

use http::HeaderValue;
use synod_mesh::MeshIdentity;
use synod_routing::ListenerConfig;
use synod_task::Tasks;

use crate::link::ReaderLink;
use crate::proxy_state::ProxyState;
use crate::public_client::PublicClient;
use crate::reusable_timer::ReusableTimer;
use crate::tls::TlsSession;
use crate::{ListenerCounters, ListenerScheme, PublicListener};

/// The name of the loopback gateway's listener.
pub(crate) const GATEWAY: &str = "gateway";

/// State shared by the requests of one client connection.
pub(crate) struct Downstream {
    pub(crate) proxy: Arc<ProxyState>,
    pub(crate) listener: Arc<str>,
    pub(crate) counters: Arc<ListenerCounters>,
    pub(crate) peer: IpAddr,
    /// Set if the client is a meshed instance.
    pub(crate) caller: Option<MeshIdentity>,
    /// The client's address, formatted for `X-Forwarded-For`.
    pub(crate) peer_header: HeaderValue,
    /// Whether the peer is a trusted proxy.
    pub(crate) is_trusted: bool,
    /// Whether the listener faces the internet.
    pub(crate) is_public: bool,
    /// Set on public listeners.
    pub(crate) client: Option<Arc<PublicClient>>,
    pub(crate) tls: Option<TlsSession>,
    /// Enforces request deadlines.
    pub(crate) timer: ReusableTimer,
    /// State shared with the connection's reader. `None` for HTTP/2.
    pub(crate) link: Option<Arc<ReaderLink>>,
    /// The task group for upgraded connections.
    pub(crate) tunnels: Tasks,
}

impl Downstream {
    pub(crate) fn scheme(&self) -> &'static str {
        if self.tls.is_some() { "https" } else { "http" }
    }
}

/// The state that a listener passes to each accepted connection.
#[derive(Clone)]
pub(crate) struct ListenerContext {
    pub(crate) proxy: Arc<ProxyState>,
    pub(crate) listener: Arc<str>,
    pub(crate) counters: Arc<ListenerCounters>,
    pub(crate) public: Option<PublicListener>,
    /// Set for a connection that the shim of a meshed instance has passed on.
    pub(crate) caller: Option<MeshIdentity>,
    /// Cancelled to close the connections.
    pub(crate) tasks: Tasks,
    /// Cancelled to stop accepting. HTTP connections then close after their next response, while
    /// tunnels and streams continue.
    pub(crate) accept_tasks: Tasks,
}

impl ListenerContext {
    pub(crate) fn is_tcp(&self) -> bool {
        match self.proxy.snapshot.load().config.listener(&self.listener) {
            Some(config) => matches!(config, ListenerConfig::Tcp(_)),
            None => self.public.is_some_and(|listener| listener.scheme == ListenerScheme::Tcp),
        }
    }
}
