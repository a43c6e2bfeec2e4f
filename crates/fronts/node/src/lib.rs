//! A cluster node's API port: authentication, and the rights of workers and users.
//!
//! The port serves HTTP/1 over TLS, and on servers also the native protocol. A certificate
//! identifies a node, and a bearer token identifies a user.

mod access_routes;
mod front;
mod gate;
mod policy;
mod redact;
mod revocable;
mod server_deps;
mod store;
mod tokens;
mod values;

#[cfg(feature = "schema")]
pub use access_routes::access_operations;
pub use access_routes::access_routes;
pub use front::{NodeFrontOptions, serve};
pub use server_deps::ServerDeps;
pub use values::WorkerValues;
