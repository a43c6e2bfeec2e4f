//! Streams of newline-delimited JSON.

use std::future::Future;
use std::io;

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::stream;
use http::HeaderValue;
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use serde::Serialize;
use synod_task::Tasks;
use tokio::sync::OwnedSemaphorePermit;

/// Produces the values of a stream.
pub trait LineSource: Send + 'static {
    type Line: Serialize;

    /// Returns the next value, or `None` at the end of the stream.
    fn next(&mut self) -> impl Future<Output = Result<Option<Self::Line>, String>> + Send;
}

struct NdjsonState<S> {
    source: S,
    tasks: Tasks,
    /// Released when the response is dropped.
    _permit: OwnedSemaphorePermit,
}

/// Responds with one line per value. If the source fails or the daemon shuts down, the body is
/// aborted, so that the client does not mistake it for complete.
pub fn ndjson_response<S: LineSource>(
    tasks: &Tasks,
    permit: OwnedSemaphorePermit,
    source: S,
) -> Response {
    let state = NdjsonState { source, tasks: tasks.clone(), _permit: permit };
    let lines = stream::unfold(Some(state), async |state| {
        let mut state = state?;
        match next_line(&mut state).await {
            Ok(Some(line)) => Some((Ok(line), Some(state))),
            Ok(None) => None,
            Err(error) => {
                tracing::debug!(%error, "response stream aborted");
                Some((Err(error), None))
            }
        }
    });
    let mut response = Body::from_stream(lines).into_response();
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-ndjson"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

async fn next_line<S: LineSource>(state: &mut NdjsonState<S>) -> io::Result<Option<Bytes>> {
    let value = tokio::select! {
        // Check cancellation first, so that a source that is always ready cannot delay shutdown.
        biased;
        () = state.tasks.cancelled() => return Err(io::Error::other("the daemon is shutting down")),
        value = state.source.next() => value.map_err(io::Error::other)?,
    };
    let Some(value) = value else { return Ok(None) };
    let mut line = serde_json::to_vec(&value)?;
    line.push(b'\n');
    Ok(Some(line.into()))
}
