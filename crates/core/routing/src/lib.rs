//! The proxy's decisions, without sockets: what is a sound request, where it goes, who serves it,
//! and what to say when nobody can.
//!
//! A request passes three gates. [`Http1Inspector`] follows the bytes of an HTTP/1.1 connection and
//! lets only heads through that have one reading ([`inspect_head`]). [`normalize`], [`RequestHost`] and
//! [`header_rule`] give path, host and headers one spelling. [`RouteTable`] finds the route, whose
//! weights and the cluster's turn pick an endpoint. Chance and turns come in as numbers, so that
//! all of it is a function of its arguments.
//!
//! [`RoutingConfig`] holds everything that is decided in advance; [`ErrorCause`] says why a request failed, and
//! [`is_local_caller`] who may read it. [`UnreadyInstance`] tells a service whose instance is being replaced,
//! and whose requests may wait, from one that does not run. [`TrustedProxies`] are those before the
//! gateway that may say who the client is, and [`is_stream`] knows what may be silent for long.
//! [`TraceContext`] says to which trace a request belongs.

mod bad_request;
mod caller;
mod cause;
mod chunked;
mod config;
mod find;
mod grpc;
mod head;
mod header;
mod host;
mod inspector;
mod path;
mod replacement;
mod response_framing;
mod route;
mod stream;
mod table;
mod timeout;
mod trace_context;
mod trusted_proxies;
mod window_check;

pub use bad_request::BadRequestError;
pub use caller::is_local_caller;
pub use cause::ErrorCause;
pub use config::{
    ListenerConfig, RoutingConfig, RoutingConfigError, UpstreamCluster, UpstreamEndpoint,
    UpstreamProtocol,
};
pub use grpc::{grpc_message, grpc_status, has_grpc_trailers, is_grpc};
pub use head::{BodyLength, HeadLimits, RequestHead, inspect_head};
pub use header::{
    HeaderRule, NominationRule, header_rule, is_canonical_name, is_trailer_allowed, nomination_rule,
};
pub use host::RequestHost;
pub use inspector::{Http1Inspector, InspectorStatus};
pub use path::{as_forwarded, as_matched, has_path_prefix, normalize, with_decoded_slashes};
pub use replacement::UnreadyInstance;
pub use response_framing::{ResponseFraming, ResponseFramingError};
pub use route::{ClusterIndex, HostPattern, HttpRoute, RouteTarget};
pub use stream::{is_endless, is_stream};
pub use table::RouteTable;
pub use timeout::RouteTimeout;
pub use trace_context::TraceContext;
pub use trusted_proxies::{TrustedProxies, TrustedProxiesError};
pub use window_check::WindowCheck;
