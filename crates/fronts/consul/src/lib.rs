//! Consul's HTTP API.
//!
//! A [`ConsulFront`] reads requests from connections and passes them to a [`ConsulBackend`]. On a
//! server that is the [`ConsulApi`], which routes by the path segment after `/v1/` to the module of
//! that name. Those modules check permissions, and translate between Consul's JSON and the services.

mod acl;
mod agent;
mod api;
mod blocking;
mod catalog;
mod catalog_reader;
mod duration;
mod error;
mod filter;
mod front;
mod health;
mod json;
mod kv;
mod leader;
mod request;
mod response;
mod router;
mod session;
mod settings;
mod state;
mod status;
mod txn;
mod wire;

pub use api::{ConsulApi, ConsulOptions, KEYSPACE};
pub use front::{BODY_BYTES_MAX, ConsulBackend, ConsulFront};
pub use settings::{DEFAULT_DATACENTER, check_exposure, parse_datacenter, read_management_token};
pub use synod_checks::AgentInfo;
pub use synod_consul_acl::AclConfig;
