//! A pool of plain TCP connections.

use std::error::Error;
use std::io;
use std::task::{Context, Poll};
use std::time::Duration;

use http::{Request, Response};
use hyper::body::Incoming;
use hyper_util::client::legacy::{self, Client};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use synod_task::BoxFuture;
use tokio::net::TcpStream;

use crate::ClientBody;

/// Sends requests to `http://IP:PORT` over reused connections. Clones share the connections.
#[derive(Clone)]
pub struct ConnectionPool(Client<AddressConnector, ClientBody>);

/// A request got no response. `reason` is the message of the root cause.
#[derive(Debug, thiserror::Error)]
pub enum SendError {
    /// The server may have received and processed the request.
    #[error("{reason}")]
    MaybeSent { reason: String },
    /// Connecting failed, so the server has not seen the request.
    #[error("{reason}")]
    NotSent { reason: String },
}

impl ConnectionPool {
    /// Creates a pool that closes a connection after `idle_timeout` without a request.
    #[must_use]
    pub fn new(idle_timeout: Duration) -> Self {
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(idle_timeout)
            .build(AddressConnector);
        Self(client)
    }

    /// Sends `request`, whose URI must be absolute. The connection returns to the pool once the
    /// response body has been read.
    #[must_use]
    pub fn send(
        &self,
        request: Request<ClientBody>,
    ) -> BoxFuture<'static, Result<Response<Incoming>, SendError>> {
        let response = self.0.request(request);
        Box::pin(async { response.await.map_err(|error| classify(&error)) })
    }
}

fn classify(error: &legacy::Error) -> SendError {
    let mut cause: &dyn Error = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    let reason = cause.to_string();
    if error.is_connect() { SendError::NotSent { reason } } else { SendError::MaybeSent { reason } }
}

/// Connects to the IP address and port of a URI, which may be a container's.
#[derive(Clone, Debug)]
struct AddressConnector;

impl tower_service::Service<http::Uri> for AddressConnector {
    type Response = TokioIo<TcpStream>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: http::Uri) -> Self::Future {
        Box::pin(async move {
            let address = uri.authority().and_then(|authority| authority.as_str().parse().ok());
            let stream = synod_netns::connect(address.ok_or(io::ErrorKind::InvalidInput)?).await?;
            stream.set_nodelay(true)?;
            Ok(TokioIo::new(stream))
        })
    }
}
