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
mod alarm;
mod answer;
mod asked;
mod counters;
mod deadline;
mod departure;
mod descriptors;
mod downstream;
mod error_headers;
mod expectation;
mod failed_connection;
mod forward;
mod gateway;
mod hold;
mod index;
mod inspected;
mod interim;
mod joined;
mod link;
mod options;
mod per_second;
mod plane;
mod pool;
mod proxy;
mod request_body;
mod response_body;
mod rewind;
mod sanitize;
mod sequel;
mod serve;
mod shared;
mod snapshot;
mod spans;
mod spawner;
mod traffic;
mod trailing;
mod tunnel;
mod visits;
mod withdrawal;

pub use counters::{Counters, Counts};
pub use failed_connection::{FailedConnection, OnFailedConnection};
pub use gateway::{Gateway, GatewayOptions, Inherited, Rejected, Routes, StartError};
pub use options::Options;
pub use plane::{
    Absence, Lately, Plane, PlaneError, Reviver, SLICE_US, Setup, StandIn, Steering, View,
};
pub use proxy::{BindError, Proxy};
pub use spans::RequestSpan;
pub use synod_routing::{TrustedProxies, TrustedProxiesError};
pub use traffic::{LATENCY_BOUNDS_US, Served, ServedSoFar, UNANSWERED, is_failure};
pub use withdrawal::Withdrawal;
