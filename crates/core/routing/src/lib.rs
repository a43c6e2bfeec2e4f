//! The proxy's request validation, routing and error classification, without I/O.
//!
//! A request passes three stages. [`Http1Inspector`] scans the bytes of an HTTP/1.1 connection and
//! releases only unambiguous heads ([`inspect_head`]). [`normalize`], [`RequestHost`] and
//! [`header_rule`] canonicalize the path, host and headers. [`RouteTable`] finds the route, whose
//! weights select a cluster (the instances behind one port of a service), which selects an endpoint
//! round-robin. The caller supplies random numbers and cursors, so all of this is deterministic.
//!
//! [`RoutingConfig`] holds the precompiled routes and clusters. [`ErrorCause`] describes a failed
//! request, and [`is_local_caller`] decides whether the client may see the details.
//! [`UnreadyInstance`] distinguishes a service whose instance is being replaced, for which requests
//! may wait, from one that is down. [`TrustedProxies`] lists the peers that may set forwarding
//! headers, [`is_stream`] recognizes messages that may stay idle, and [`TraceContext`] identifies a
//! request's trace.

mod address_filter;
mod bad_request;
mod caller;
mod cause;
mod chunked;
mod config;
mod endpoint;
mod explain;
mod find;
mod grpc;
mod head;
mod header;
mod host;
mod host_map;
mod inspector;
mod path;
mod rejection;
mod replacement;
mod request;
mod response_framing;
mod route;
mod route_url;
mod stream;
mod table;
mod timeout;
mod trace_context;
mod trusted_proxies;
mod tunnel_target;
mod version_split;
mod window_check;

pub use address_filter::AddressFilter;
pub use bad_request::BadRequestError;
pub use caller::is_local_caller;
pub use cause::ErrorCause;
pub use config::{
    INTERNAL_LISTENER, LOOPBACK_LISTENER, ListenerConfig, PUBLIC_LISTENER, RoutingConfig,
    RoutingConfigError, TcpRoute, UpstreamCluster, UpstreamProtocol,
};
pub use endpoint::{
    EndpointAddress, EndpointPriority, TunnelAddress, UpstreamEndpoint, pick_lowest,
};
pub use explain::{
    ExplainError, ExplainRequest, ExplainedPolicy, ExplainedTarget, RouteExplainer,
    RouteExplanation,
};
pub use grpc::{grpc_message, grpc_status, has_grpc_trailers, is_grpc};
pub use head::{BodyLength, HeadLimits, RequestHead, inspect_head};
pub use header::{
    HeaderRule, NominationRule, header_rule, is_canonical_name, is_trailer_allowed, nomination_rule,
};
pub use host::RequestHost;
pub use host_map::HostPattern;
pub use inspector::{Http1Inspector, InspectorStatus};
pub use path::{as_forwarded, as_matched, has_path_prefix, normalize, with_decoded_slashes};
pub use rejection::{Rejection, RejectionKind};
pub use replacement::UnreadyInstance;
pub use request::{RouteError, RouteRequest};
pub use response_framing::{ResponseFraming, ResponseFramingError};
pub use route::{ClusterIndex, HttpRoute, ProtectedPaths, RouteIndex, RouteTarget};
pub use route_url::route_url;
pub use stream::{is_endless, is_stream};
pub use table::RouteTable;
pub use timeout::RouteTimeout;
pub use trace_context::TraceContext;
pub use trusted_proxies::{TrustedProxies, TrustedProxiesError};
pub use tunnel_target::TunnelTarget;
pub use version_split::{EndpointVersion, VersionChoice, VersionSplit};
pub use window_check::WindowCheck;
