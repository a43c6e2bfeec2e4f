//! The limits and deadlines of a proxy.

use std::time::Duration;

use synod_routing::{HeadLimits, TrustedProxies};

use crate::OnFailedConnection;

/// The limits and deadlines of a proxy.
#[derive(Clone, Debug)]
pub struct ProxyOptions {
    /// How much a request head may hold.
    pub limits: HeadLimits,
    /// From the first byte of a head to its last.
    pub head_timeout: Duration,
    /// How long a client's connection may be silent between requests; at most twice that.
    pub idle_timeout: Duration,
    /// How long nothing may be sent to a client that has closed its sending side, or the whole
    /// connection, which looks the same, before its requests are given up.
    pub half_close_timeout: Duration,
    /// How long a connection to an endpoint may take to open.
    pub connect_timeout: Duration,
    /// How long an unused connection to an endpoint is kept. Below what common servers allow
    /// (Node: 5 s), so that they rarely close one that is about to be used.
    pub upstream_idle_timeout: Duration,
    /// How old a connection to an endpoint may become.
    pub upstream_age_max: Duration,
    /// The most requests at once to one endpoint.
    pub upstream_requests_max: usize,
    /// The most unused connections kept per endpoint.
    pub upstream_idle_max: usize,
    /// How long requests to an endpoint that left the configuration are waited for before its
    /// [`Withdrawal`](crate::Withdrawal) is over all the same: a stream may last for ever.
    pub drain_timeout: Duration,
    /// How much longer an event stream is left to its program, which has been told to end by then, before
    /// it is ended here. Many servers wait for their connections before they end.
    pub stream_grace_period: Duration,
    /// How long a service may be without an endpoint while its instance is replaced before
    /// requests and new connections are refused rather than held.
    pub hold_timeout: Duration,
    /// The most requests and connections that are held at once. Each keeps its head in memory, up
    /// to [`HeadLimits::head_size_max`], and nothing of its body.
    pub held_max: usize,
    /// How long a new endpoint may refuse connections, and requests wait for it: a program that has
    /// no probe counts as ready before it listens.
    pub listen_timeout: Duration,
    /// Who may say on whose behalf a request is: proxies in front of this one. What others say of that is
    /// replaced.
    pub trusted_proxies: TrustedProxies,
    /// Who hears of instances that take no connections.
    pub on_failed_connection: Option<OnFailedConnection>,
    /// Where the random numbers for weights begin; `None` for somewhere.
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
            on_failed_connection: None,
            seed: None,
        }
    }
}
