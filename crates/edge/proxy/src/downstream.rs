//! The state of a client connection and of the listener that accepted it.

use std::net::IpAddr;
use std::sync::Arc;

use http::HeaderValue;
use synod_routing::ListenerConfig;
use synod_task::Tasks;

use crate::ListenerCounters;
use crate::link::ReaderLink;
use crate::reusable_timer::ReusableTimer;
use crate::shared::ProxyState;

/// The name of the listener for people.
pub(crate) const GATEWAY: &str = "gateway";

/// What the requests of a connection have in common.
pub(crate) struct Downstream {
    pub(crate) shared: Arc<ProxyState>,
    pub(crate) listener: Arc<str>,
    pub(crate) counters: Arc<ListenerCounters>,
    pub(crate) peer: IpAddr,
    /// The client's address, as `X-Forwarded-For` tells it.
    pub(crate) peer_name: HeaderValue,
    /// Whether it is a proxy whose word about its client counts.
    pub(crate) is_trusted: bool,
    /// For the deadlines of its requests.
    pub(crate) timer: ReusableTimer,
    /// The reader's side, for HTTP/1.1.
    pub(crate) link: Option<Arc<ReaderLink>>,
    /// Where joined connections run.
    pub(crate) tunnels: Tasks,
}

/// Where a connection came in.
#[derive(Clone)]
pub(crate) struct ListenerContext {
    pub(crate) shared: Arc<ProxyState>,
    pub(crate) listener: Arc<str>,
    pub(crate) counters: Arc<ListenerCounters>,
    /// Ends the connections.
    pub(crate) tasks: Tasks,
    /// Ends accepting. Connections get one more answer and go on, if they have no end of their own.
    pub(crate) accept_tasks: Tasks,
}

impl ListenerContext {
    pub(crate) fn is_tcp(&self) -> bool {
        let snapshot = self.shared.snapshot.load();
        matches!(snapshot.config.listener(&self.listener), Some(ListenerConfig::Tcp(_)))
    }
}
