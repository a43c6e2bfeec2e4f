//! The HTTP connection loop that all fronts share.
//!
//! The stream, the service and the executor are type-erased, so hyper's server is compiled once.

use std::io;
use std::pin::Pin;

use hyper::server::conn::{http1, http2};
use hyper_util::rt::{TokioIo, TokioTimer};
use synod_task::BoxFuture;

use crate::{HttpOptions, HttpService, HttpStream};

/// Serves HTTP on `stream` until the connection closes.
///
/// When `shutdown` completes, the connection finishes its in-flight requests and closes. Drop the
/// returned future to close it at once.
#[must_use]
pub fn serve_http(
    stream: HttpStream,
    service: HttpService,
    options: HttpOptions,
    shutdown: BoxFuture<'_, ()>,
) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        if let Err(error) = serve(stream, service, options, shutdown).await {
            // Usually the client has disconnected.
            tracing::debug!(%error, "an HTTP connection failed");
        }
    })
}

async fn serve(
    mut stream: HttpStream,
    service: HttpService,
    options: HttpOptions,
    mut shutdown: BoxFuture<'_, ()>,
) -> io::Result<()> {
    if let Some(http2) = options.http2 {
        let is_http2 = tokio::select! {
            is_http2 = stream.is_http2() => is_http2?,
            () = &mut shutdown => return Ok(()),
        };
        if is_http2 {
            let connection =
                Box::pin(http2.into_builder().serve_connection(TokioIo::new(stream), service));
            return drive(connection, http2::Connection::graceful_shutdown, shutdown).await;
        }
    }
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(options.head_timeout);
    let connection =
        Box::pin(builder.serve_connection(TokioIo::new(stream), service).with_upgrades());
    drive(connection, http1::UpgradeableConnection::graceful_shutdown, shutdown).await
}

/// Polls `connection` to its end, and calls `drain` on it when `shutdown` completes.
async fn drive<C: Future<Output = hyper::Result<()>>>(
    mut connection: Pin<Box<C>>,
    drain: fn(Pin<&mut C>),
    shutdown: BoxFuture<'_, ()>,
) -> io::Result<()> {
    let result = tokio::select! {
        result = &mut connection => result,
        () = shutdown => {
            drain(connection.as_mut());
            connection.await
        }
    };
    result.map_err(io::Error::other)
}
