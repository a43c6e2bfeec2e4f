//! The gateway and sidecar proxy: the I/O around the decisions of `core/routing`.
//!
//! The pipeline is `listener → inspect → sanitize → route → pick → pool →
//! endpoint`, written as plain functions. A [`Proxy`] owns the listeners. The inspector validates a
//! connection's bytes before hyper sees them. Each request is sanitized, routed by the
//! configuration that it started with, and sent on a pooled connection. Bodies are streamed both
//! ways. Errors are returned as `application/problem+json`, with an error code in `x-synod-cause`.
//!
//! Clients use HTTP/1.1 or HTTP/2, with TLS on a [`PublicListener`], and endpoints use their port's
//! protocol. TCP listeners relay bytes. [`Gateway`] keeps a proxy in sync with the store.
//!
//! HTTP/2 validation differs from HTTP/1.1. hyper strips a fragment from `:path` before the proxy
//! could reject it, and resets a malformed stream instead of returning 400. hyper enforces the
//! header size limit and the proxy the count limit, both with 431. Extended CONNECT (WebSocket over
//! HTTP/2, RFC 8441) is not supported.

mod abandoned;
mod admission;
mod aggregate;
mod balancer;
mod client_stream;
mod coalesce;
mod connection_limit;
mod connector;
mod counted_attempt;
mod counters;
mod credentials;
mod deadline;
mod descriptors;
mod dispatch;
mod downstream;
mod drain_timer;
mod error_headers;
mod error_response;
mod expect_continue;
mod failed_connection;
mod forward;
mod gateway;
mod gzip;
mod hold;
mod in_flight;
mod index_page;
mod inspected_stream;
mod interim;
mod link;
mod mesh;
mod mesh_gate;
mod node_tunnel;
mod options;
mod outbound;
mod plane;
mod pod_connector;
mod policy_chain;
mod pool;
mod proxy;
mod proxy_state;
mod public;
mod public_client;
mod public_listener;
mod rate_limit;
mod request_body;
mod request_span;
mod request_state;
mod reserved_headers;
mod resilience;
mod response_body;
mod response_policies;
mod reusable_timer;
mod rewind;
mod rollout;
mod route_match;
mod route_runtime;
mod sanitize;
mod serve;
mod shim_server;
mod snapshot;
mod spans;
mod spawner;
mod subrequest;
mod tls;
mod traffic;
mod trailer_writer;
mod truncation;
mod tunnel;
mod tunnel_server;
mod withdrawal;

pub use counters::{ListenerCounters, ListenerStats};
pub use credentials::{GatewayCertificate, GatewayCredentials, GatewaySecret, MeshCredentials};
pub use failed_connection::{FailedConnection, OnFailedConnection};
pub use gateway::{
    Gateway, GatewayOptions, GatewayRoutes, GatewayStartError, InheritedListeners, RejectedObject,
};
pub use mesh::CallerKey;
pub use node_tunnel::{NodeTunnels, TUNNEL_LISTENER, TunnelSetup, TunnelStats, UPLINK_LISTENER};
pub use options::ProxyOptions;
pub use plane::{
    ControlConnection, ControlSocket, CredentialPublisher, DaemonLiveness, DaemonRestarter,
    DataPlane, DataPlaneError, DataPlaneSetup, DataPlaneView, FallbackProxy, RecentTraffic,
    SLICE_US,
};
pub use proxy::{Proxy, ProxyBindError};
pub use public_listener::{ListenerScheme, PublicListener, PublicListeners};
pub use request_span::RequestSpan;
pub use rollout::{RolloutReport, RolloutSamples};
pub use synod_routing::INTERNAL_LISTENER;
pub use synod_routing::{TrustedProxies, TrustedProxiesError};
pub use traffic::{LATENCY_BOUNDS_US, NO_RESPONSE, RouteStats, TrafficTotals, is_failure};
pub use withdrawal::Withdrawal;
