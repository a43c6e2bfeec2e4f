//! The gateway and sidecar: moves bytes by the decisions of `core/routing`.
//!
//! `listener → inspect → sanitize → route → pick → pool → endpoint`, written as plain functions:
//! a [`Proxy`] holds the listeners; a connection's bytes pass the inspector before the HTTP
//! library sees them; a request is sanitized, routed by the configuration it began with, and sent
//! on a pooled connection. Bodies are streamed both ways. Who cannot be served is told why, as
//! `application/problem+json` with the cause in `x-synod-cause`.
//!
//! HTTP/1.1 and HTTP/2 without TLS are spoken to clients; to endpoints whichever their port
//! speaks. TCP listeners copy bytes. [`Gateway`] keeps a proxy in step with the store.
//!
//! Where HTTP/2 differs from the strictness of HTTP/1.1: a fragment in `:path` is cut off by the
//! library before we see it, instead of being refused; what the library finds malformed is
//! answered by a stream reset rather than by 400; a header section over the size limit is refused
//! by the library, and one over the count limit by us, both with 431. Extended CONNECT (WebSocket
//! over HTTP/2, RFC 8441) is not served.
//!
//! Not here yet: TLS, a deadline for clients that do not read their
//! answer, a lower bound on the rate of bodies, and ejection of endpoints that keep failing (one
//! that takes no connection is passed over, for that request).

mod abandoned;
mod coalesce;
mod counters;
mod deadline;
mod descriptors;
mod downstream;
mod drain_timer;
mod error_headers;
mod error_response;
mod expect_continue;
mod failed_connection;
mod forward;
mod gateway;
mod hold;
mod in_flight;
mod index_page;
mod inspected_stream;
mod interim;
mod link;
mod options;
mod plane;
mod pool;
mod proxy;
mod rate_limit;
mod request_body;
mod request_state;
mod response_body;
mod reusable_timer;
mod rewind;
mod sanitize;
mod serve;
mod shared;
mod snapshot;
mod spans;
mod spawner;
mod traffic;
mod trailer_writer;
mod truncation;
mod tunnel;
mod withdrawal;

pub use counters::{ListenerCounters, ListenerStats};
pub use failed_connection::{FailedConnection, OnFailedConnection};
pub use gateway::{
    Gateway, GatewayOptions, GatewayRoutes, GatewayStartError, InheritedListeners, RejectedObject,
};
pub use options::ProxyOptions;
pub use plane::{
    ControlConnection, DaemonLiveness, DaemonRestarter, DataPlane, DataPlaneError, DataPlaneSetup,
    DataPlaneView, FallbackProxy, RecentTraffic, SLICE_US,
};
pub use proxy::{Proxy, ProxyBindError};
pub use spans::RequestSpan;
pub use synod_routing::{TrustedProxies, TrustedProxiesError};
pub use traffic::{LATENCY_BOUNDS_US, NO_RESPONSE, RouteStats, TrafficTotals, is_failure};
pub use withdrawal::Withdrawal;
