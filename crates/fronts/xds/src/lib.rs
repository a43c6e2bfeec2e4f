//! Serves the gateway's routing to Envoy and gRPC clients over xDS: state-of-the-world ADS with
//! LDS, RDS, CDS and EDS.
//!
//! `translate` turns a node's routing into resources, `stream` decides what one client gets next,
//! and `drain` decides when a withdrawn instance may stop. They do no I/O. [`XdsServer`] connects
//! them to the store and to the clients.

mod bootstrap;
mod drain;
mod proto;
mod resource;
mod routing;
mod server;
mod status;
mod stream;
mod translate;

pub use bootstrap::{envoy_bootstrap, grpc_bootstrap};
pub use server::XdsServer;
pub use status::{ClosedRoute, STATUS_PATH, XdsClient, XdsClientKind, XdsRejection, XdsStatus};
