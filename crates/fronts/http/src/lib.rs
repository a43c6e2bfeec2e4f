//! The admin REST API: apps, services, logs and the daemon itself.
//!
//! This front only translates between HTTP and the services below it. It serves the same routes on
//! a unix socket, protected by its file mode, and optionally on a loopback TCP port, protected by a
//! token. Both check `Host` and `Origin` to block web pages that use DNS rebinding.
//!
//! Responses are JSON. Streams are newline-delimited JSON, and are complete only if they end
//! cleanly. Blocking queries take the previous response's `index` (header `X-Synod-Index`), and
//! return when the data changes or `wait` elapses. Errors are RFC 9457 problem documents with a
//! stable `code`.
//!
//! The routes that apps call are in `synod-app`, and the encoders of large responses are in
//! `synod-rest`.
//!
//! Each route is declared once, in a `routes!` table. The tables generate the routers and, in
//! tests, `docs/openapi.json`.

mod api;
mod app_body;
mod apps;
mod certificates;
mod cluster;
mod config;
mod existing_data;
mod explain;
mod fleet;
mod front;
mod health;
mod join;
mod kubernetes;
mod logs;
mod mesh;
mod metrics;
#[cfg(test)]
mod openapi;
mod pending;
mod projections;
mod quota;
mod releases;
mod rollback;
mod router;
mod secrets;
mod service_commands;
mod service_metrics;
mod services;
mod targets;
mod traces;
mod usage;

pub use api::{AdminApi, AdminDependencies, CONNECTIONS_MAX, GatewayControl};
pub use cluster::{ClusterApi, HealthCheckFn};
pub use fleet::{fleet_routes, local_data_routes};
pub use join::admission_routes;
pub use pending::change_notes;
