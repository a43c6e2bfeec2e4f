//! The HTTP/1 client of everything except the proxy, which has its own pool.
//!
//! - [`send_once`] and [`HttpConnection`] send requests over a stream that the caller has connected.
//! - [`ConnectionPool`] connects by itself and reuses connections.
//! - [`send_to_url`] and [`OriginClient`] also speak HTTPS, and read the whole response.
//! - [`StatusProbe`] reads only the status line of a response, for health checks.
//!
//! Nothing here is generic, and futures are boxed, so hyper's client is compiled only in this crate.
//! Timeouts and retries are left to the caller.

mod body;
mod connection;
mod pool;
mod status_probe;
mod stream;
mod url;
mod written_body;

pub use body::{ClientBody, ReadBodyError, read_body};
pub use connection::{HttpConnection, send_once};
pub use pool::{ConnectionPool, SendError};
pub use status_probe::{ProbeError, StatusProbe};
pub use stream::{ByteStream, connect_tls};
pub use url::{OriginClient, connect_tcp, send_to_url, system_ca_bundle, system_tls_config};
