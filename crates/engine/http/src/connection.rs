//! A single client connection.

use http::{Request, Response};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use synod_task::{BoxFuture, TaskKind, Tasks};

use crate::{ByteStream, ClientBody};

const SINGLE_REQUEST_TASK: TaskKind = TaskKind::transient("http-request");

/// An HTTP/1 connection that supports upgrades. It closes once this handle and the last response
/// are dropped.
#[derive(Debug)]
pub struct HttpConnection(http1::SendRequest<ClientBody>);

impl HttpConnection {
    /// Starts HTTP on `stream`, and spawns the task that performs its I/O.
    #[must_use]
    pub fn open(
        stream: Box<dyn ByteStream>,
        tasks: &Tasks,
        kind: TaskKind,
    ) -> BoxFuture<'_, hyper::Result<Self>> {
        Box::pin(async move {
            let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
            // A connection error also fails the request, which reports it.
            tasks.spawn(kind, async { drop(connection.with_upgrades().await) });
            Ok(Self(sender))
        })
    }

    /// Waits until the connection can send another request. Fails if it has closed.
    pub fn ready(&mut self) -> BoxFuture<'_, hyper::Result<()>> {
        Box::pin(self.0.ready())
    }

    /// Returns whether the connection can send another request now.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.0.is_ready()
    }

    /// Sends `request` and waits for the response head. The caller sets the `Host` header.
    pub fn send(
        &mut self,
        request: Request<ClientBody>,
    ) -> BoxFuture<'_, hyper::Result<Response<Incoming>>> {
        Box::pin(self.0.send_request(request))
    }
}

/// Sends one request over `stream`. The connection closes when the future or the response is dropped.
#[must_use]
pub fn send_once(
    stream: Box<dyn ByteStream>,
    request: Request<ClientBody>,
) -> BoxFuture<'static, hyper::Result<Response<Incoming>>> {
    Box::pin(async move {
        HttpConnection::open(stream, &Tasks::new(), SINGLE_REQUEST_TASK).await?.send(request).await
    })
}
