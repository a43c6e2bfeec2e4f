//! The proxy's decisions, without sockets: what is a sound request, where it goes, who serves it,
//! and what to say when nobody can.
//!
//! A request passes three gates. [`Inspector`] follows the bytes of an HTTP/1.1 connection and
//! lets only heads through that have one reading ([`inspect_head`]). [`normalize`], [`Host`] and
//! [`header_rule`] give path, host and headers one spelling. [`Table`] finds the route, whose
//! weights and the cluster's turn pick an endpoint. Chance and turns come in as numbers, so that
//! all of it is a function of its arguments.
//!
//! [`Config`] holds everything that is decided in advance; [`Cause`] says why a request failed, and
//! [`is_neighbour`] who may read it. [`Absentee`] tells a service whose instance is being replaced,
//! and whose requests may wait, from one that does not run. [`TrustedProxies`] are those before the
//! gateway that may say who the client is, and [`is_stream`] knows what may be silent for long.
//! [`TraceContext`] says to which trace a request belongs.

mod answer_framing;
mod caller;
mod cause;
mod chunked;
mod config;
mod find;
mod front;
mod grpc;
mod head;
mod header;
mod host;
mod inspector;
mod path;
mod refusal;
mod replacement;
mod route;
mod stream;
mod table;
mod timeout;
mod trace_context;
mod window_check;

pub use answer_framing::{AnswerFraming, FramingFault};
pub use caller::is_neighbour;
pub use cause::Cause;
pub use config::{Cluster, Config, Endpoint, Error, Listener, Protocol};
pub use front::{TrustedProxies, TrustedProxiesError};
pub use grpc::{grpc_message, grpc_status, has_grpc_trailers, is_grpc};
pub use head::{BodyLength, Head, Limits, inspect_head};
pub use header::{
    HeaderRule, Nomination, header_rule, is_trailer_allowed, is_usual_name, nomination,
};
pub use host::Host;
pub use inspector::{Inspector, Next};
pub use path::{as_forwarded, as_matched, is_below, normalize, with_decoded_slashes};
pub use refusal::Refusal;
pub use replacement::Absentee;
pub use route::{ClusterIndex, HostPattern, Route, Target};
pub use stream::{is_endless, is_stream};
pub use table::Table;
pub use timeout::Timeout;
pub use trace_context::TraceContext;
pub use window_check::WindowCheck;
