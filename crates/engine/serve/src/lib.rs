//! Listeners, TLS, connection limits and metrics shared by all fronts.
//!
//! A front is the server side of one wire protocol. It [serves](Front::serve) individual
//! connections, and handles neither sockets nor certificates. A process creates a [`FrontServer`]
//! for each front, with its name, listeners and connection limit. [`FrontServer::start`] accepts
//! connections, performs TLS handshakes and records metrics. An HTTP front passes each connection
//! to [`serve_http`].
//!
//! Cancelling a front's tasks stops it from accepting. Open connections have until the deadline of
//! [`Tasks::shutdown`](synod_task::Tasks::shutdown) to finish their requests.

mod accept;
mod connection;
mod connection_limit;
mod front;
mod front_server;
mod http_options;
mod http_server;
mod http_service;
mod http_stream;
mod listener;
mod log_throttle;
mod metrics;
mod metrics_page;
mod origin_guard;
mod process;
mod tls;

pub use connection::{ConnectionIo, FrontConnection};
pub use connection_limit::ConnectionLimit;
pub use front::Front;
pub use front_server::FrontServer;
pub use http_options::{Http2Options, HttpOptions, RequestExecutor};
pub use http_server::serve_http;
pub use http_service::{HttpService, ResponseBody, ResponseFuture};
pub use http_stream::HttpStream;
pub use listener::{BindError, FrontListener};
pub use log_throttle::LogThrottle;
pub use metrics::{ConnectionMetrics, ConnectionStats};
pub use metrics_page::{Labels, MetricsPage};
pub use origin_guard::{OriginGuard, OriginGuardError};
pub use tls::ListenerTls;
