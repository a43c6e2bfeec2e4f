//! What every front needs before the first byte of its own protocol.
//!
//! A front [serves](Front::serve) one connection at a time and knows neither sockets nor certificates.
//! The binary lists its fronts as [entries](Entry): what each is called, where it listens, and how many
//! connections it may have. [`FrontServer::start`] accepts them, agrees on keys, and counts.
//! A front that speaks HTTP passes each connection to [`serve_http`].
//!
//! A front ends with its tasks. From then on nobody is accepted; connections finish what they are at and
//! have until the deadline of [`Tasks::shutdown`](synod_task::Tasks::shutdown).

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
