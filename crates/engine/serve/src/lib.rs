//! What every front needs before the first byte of its own protocol.
//!
//! A front [serves](Front::serve) one connection at a time and knows neither sockets nor certificates.
//! The binary lists its fronts as [entries](Entry): what each is called, where it listens, and how many
//! connections it may have. [`Entry::open`] accepts them, agrees on keys, and counts.
//! A front that speaks HTTP passes each connection to [`serve_http`].
//!
//! A front ends with its tasks. From then on nobody is accepted; connections finish what they are at and
//! have until the deadline of [`Tasks::shutdown`](synod_task::Tasks::shutdown).

mod accept;
mod connection;
mod entry;
mod front;
mod guard;
mod http_options;
mod http_server;
mod http_service;
mod http_stream;
mod limit;
mod listener;
mod metrics;
mod metrics_page;
mod process;
mod room;
mod tls;

pub use connection::{Connection, Io};
pub use entry::Entry;
pub use front::Front;
pub use guard::{Guard, Refusal};
pub use http_options::{Http2Options, HttpOptions, RequestExecutor};
pub use http_server::serve_http;
pub use http_service::{HttpService, ResponseBody, ResponseFuture};
pub use http_stream::HttpStream;
pub use limit::Limit;
pub use listener::{BindError, Listener};
pub use metrics::{Connections, Metrics};
pub use metrics_page::{Labels, MetricsPage};
pub use room::Room;
pub use tls::Tls;
