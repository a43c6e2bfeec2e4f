//! Proxy settings.

use std::sync::Arc;
use std::time::Duration;

use synod_routing::{HeadLimits, TrustedProxies};

use crate::{CallerKey, GatewayCredentials, NodeTunnels, OnFailedConnection, PublicListeners};

/// The limits and timeouts of a proxy.
#[derive(Clone, Debug)]
pub struct ProxyOptions {
    pub limits: HeadLimits,
    /// Maximum time from the first byte of a request head to its last.
    pub head_timeout: Duration,
    /// A client connection is closed after being idle between requests for one to two times this
    /// duration. A public connection is also closed if its client stalls for this long.
    pub idle_timeout: Duration,
    /// Maximum time without output to a half-closed client before its requests are cancelled. A
    /// fully closed connection looks the same.
    pub half_close_timeout: Duration,
    /// Timeout for connecting to an endpoint.
    pub connect_timeout: Duration,
    /// Maximum idle time of a pooled connection. It is below that of common servers (Node: 5 s), so
    /// they rarely close a connection that is about to be reused.
    pub upstream_idle_timeout: Duration,
    /// Maximum age at which an upstream connection is still reused.
    pub upstream_age_max: Duration,
    /// Maximum number of concurrent requests per endpoint.
    pub upstream_requests_max: usize,
    /// Maximum number of idle connections per endpoint.
    pub upstream_idle_max: usize,
    /// Maximum time that a [`Withdrawal`](crate::Withdrawal) waits for a removed endpoint's
    /// requests, since a stream may never end.
    pub drain_timeout: Duration,
    /// Extra time after `drain_timeout` for a stopping instance to end its event streams, before
    /// the proxy closes them. Many servers do not exit while connections are open.
    pub stream_grace_period: Duration,
    /// Maximum time to hold requests and new connections while a service's only instance is
    /// replaced.
    pub hold_timeout: Duration,
    /// Maximum number of held requests and connections. Each keeps its head in memory, up to
    /// [`HeadLimits::head_size_max`], and nothing of its body.
    pub held_max: usize,
    /// Maximum time that requests wait for a new endpoint to start listening. An instance without a
    /// probe counts as ready before it listens.
    pub listen_timeout: Duration,
    /// Peers whose forwarding headers are kept. Those of other peers are replaced.
    pub trusted_proxies: TrustedProxies,
    /// The listeners that a [`Gateway`](crate::Gateway) opens for declared routes.
    pub public_listeners: PublicListeners,
    /// Maximum number of connections on all public listeners. The open file limit may lower it.
    pub public_connections_max: usize,
    /// Maximum number of connections, and of requests in flight, from one public client address.
    pub per_address_max: usize,
    /// Called when a connection or request to an instance fails.
    pub on_failed_connection: Option<OnFailedConnection>,
    /// The initial credentials. [`Proxy::set_credentials`](crate::Proxy::set_credentials) replaces
    /// them.
    pub credentials: Arc<GatewayCredentials>,
    /// Set on the nodes of a cluster.
    pub tunnels: Option<Arc<NodeTunnels>>,
    /// Verifies the identities of sagas and subscriptions. The default key verifies none.
    pub caller_key: CallerKey,
    /// The RNG seed for weighted routing. `None` picks a random seed.
    pub seed: Option<u64>,
}

impl Default for ProxyOptions {
    fn default() -> Self {
        Self {
            limits: HeadLimits::default(),
            head_timeout: Duration::from_secs(10),
            idle_timeout: Duration::from_secs(60),
            half_close_timeout: Duration::from_secs(10),
            connect_timeout: Duration::from_secs(2),
            upstream_idle_timeout: Duration::from_secs(4),
            upstream_age_max: Duration::from_secs(600),
            upstream_requests_max: 1024,
            upstream_idle_max: 256,
            drain_timeout: Duration::from_secs(5),
            stream_grace_period: Duration::from_secs(1),
            hold_timeout: Duration::from_secs(30),
            held_max: 1024,
            listen_timeout: Duration::from_secs(10),
            trusted_proxies: TrustedProxies::default(),
            public_listeners: PublicListeners::default(),
            public_connections_max: 16_384,
            per_address_max: 256,
            on_failed_connection: None,
            credentials: Arc::default(),
            tunnels: None,
            caller_key: CallerKey::default(),
            seed: None,
        }
    }
}
