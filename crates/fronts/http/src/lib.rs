//! The admin REST API: apps, services, logs and the daemon itself.
//!
//! A front: it decodes, asks the services below, and encodes; it decides nothing. The same routes
//! are served on a unix socket, where the file's mode says who may connect, and, if wanted, on a
//! loopback TCP port, where a token does. Both check `Host` and `Origin`, so that no page in a
//! browser can make its way in by a name that resolves to this machine.
//!
//! Answers are JSON. Streams are newline-delimited JSON, one value a line; one that ends cleanly
//! has told everything, one that is cut off has not. Blocking queries take the `index` of the last
//! answer (header `X-Synod-Index`) and answer once it is out of date, or after `wait`. Errors are
//! problem documents of RFC 9457 with a stable `code`.
//!
//! This crate is cold, and release builds do not optimise it. The routes that apps call are in `synod-app`, and the
//! encoders of large responses are in `synod-rest`.
//!
//! Each route is declared once, in a `routes!` table. The tables give the routers and, in tests,
//! `docs/openapi.json`.

mod api;
mod app_body;
mod apps;
mod cluster;
mod front;
mod health;
mod logs;
mod metrics;
#[cfg(test)]
mod openapi;
mod pending;
mod projections;
mod quota;
mod router;
mod services;
mod targets;
mod traces;
mod usage;

pub use api::{AdminApi, AdminDependencies, CONNECTIONS_MAX};
pub use cluster::ClusterApi;
pub use pending::change_notes;
