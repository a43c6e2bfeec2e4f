//! The receiver of a forwarder's requests.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use http::{Method, StatusCode};
use synod_peers::{PeerError, Peers};

use crate::backend::{ForwardError, OtlpBackend};

/// Limits a node to about 20 MB per second for each signal and server.
const REQUEST_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Clone)]
pub(crate) enum Destination {
    Backend(Box<OtlpBackend>),
    Server { peers: Peers, name: String, prefix: &'static str },
}

impl Destination {
    /// Posts a protobuf message and returns the response body.
    pub(crate) async fn post(&mut self, path: &str, message: Bytes) -> Result<Bytes, ForwardError> {
        let (peers, name, path) = match self {
            Self::Backend(backend) => return backend.post(path, message).await,
            Self::Server { peers, name, prefix } => (peers, name, format!("{prefix}{path}")),
        };
        let Some(server) = peers.directory().by_name(name) else {
            return Err(ForwardError::Permanent { reason: format!("node {name} was removed") });
        };
        let response = peers.call(&server, Method::POST, &path, message).await;
        // The batches that arrive meanwhile share the next request.
        tokio::time::sleep(REQUEST_INTERVAL).await;
        response.map_err(|error| classify(&error))
    }
}

/// A request that may have arrived is not repeated, because the server would store it twice.
fn classify(error: &PeerError) -> ForwardError {
    let reason = error.to_string();
    match error {
        PeerError::Status { status: StatusCode::PAYLOAD_TOO_LARGE, .. } => {
            ForwardError::TooLarge { reason }
        }
        PeerError::NotSent { .. }
        | PeerError::Status {
            status: StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS,
            ..
        } => ForwardError::Transient { reason, retry_after: None },
        _ => ForwardError::Permanent { reason },
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Backend(_) => f.write_str("the OTLP backend"),
            Self::Server { name, .. } => write!(f, "server {name}"),
        }
    }
}
