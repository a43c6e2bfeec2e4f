//! Streams a backup as an HTTP response.
//!
//! A large snapshot takes long to create, and clients time out if the response does not start. So a
//! backup that is not ready soon is sent without `Content-Length`. A truncated response lacks its
//! final chunk, which every client detects.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use futures_util::stream::{self, Stream, TryStreamExt};
use http::HeaderValue;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use synod_api::WITHOUT_QUORUM_HEADER;
use synod_store::{BoxFuture, Cluster, Error, SnapshotStream};

use crate::problem::Problem;

/// The time to wait for the backup's length or an error before the response starts.
const LENGTH_WAIT_MAX: Duration = Duration::from_secs(2);

/// Streams a backup of the store.
pub fn backup_response(cluster: Arc<dyn Cluster>) -> BoxFuture<'static, Result<Response, Problem>> {
    Box::pin(respond(cluster))
}

async fn respond(cluster: Arc<dyn Cluster>) -> Result<Response, Problem> {
    let log_end = cluster.log_end_without_quorum().await?;
    let mut response = start_response(Box::pin(async move {
        match log_end {
            Some(_) => cluster.snapshot_with_log().await,
            None => cluster.snapshot().await,
        }
    }))
    .await?;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    if let Some(last) = log_end {
        let last = HeaderValue::from_str(&format!("term {}, index {}", last.term, last.index));
        headers.insert(WITHOUT_QUORUM_HEADER, last.expect("ASCII is a valid header value"));
    }
    Ok(response)
}

async fn start_response(
    mut pending: BoxFuture<'static, Result<SnapshotStream, Error>>,
) -> Result<Response, Error> {
    let Ok(snapshot) = tokio::time::timeout(LENGTH_WAIT_MAX, &mut pending).await else {
        return Ok(stream_response(stream::once(pending).map_ok(chunks).try_flatten()));
    };
    let snapshot = snapshot?;
    let len = snapshot.len;
    let mut response = stream_response(chunks(snapshot));
    response.headers_mut().insert(CONTENT_LENGTH, len.into());
    Ok(response)
}

fn stream_response(parts: impl Stream<Item = Result<Vec<u8>, Error>> + Send + 'static) -> Response {
    // Log the error, because the client sees only a truncated response.
    let parts = parts.inspect_err(|error| tracing::warn!(%error, "failed to stream backup"));
    Response::new(Body::from_stream(parts))
}

/// Streams a snapshot's chunks, and fails if they end before its length.
fn chunks(snapshot: SnapshotStream) -> impl Stream<Item = Result<Vec<u8>, Error>> {
    stream::try_unfold(snapshot, next_chunk)
}

async fn next_chunk(mut rest: SnapshotStream) -> Result<Option<(Vec<u8>, SnapshotStream)>, Error> {
    match rest.parts.recv().await.transpose()? {
        Some(part) => {
            rest.len = rest.len.saturating_sub(part.len() as u64);
            Ok(Some((part.to_vec(), rest)))
        }
        None if rest.len == 0 => Ok(None),
        None => Err(Error::Unknown { reason: format!("{} bytes are missing", rest.len) }),
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;
    use tokio::sync::mpsc;
    use tokio::time::{Instant, sleep};

    use super::*;

    /// Returns the response for a four-byte snapshot that is ready after a delay and claims to be
    /// `len` bytes long.
    async fn delayed_backup(delay: Duration, len: u64) -> Response {
        let (sender, parts) = mpsc::channel(1);
        sender.send(Ok(b"data".to_vec().into())).await.unwrap();
        drop(sender);
        let pending = Box::pin(async move {
            sleep(delay).await;
            Ok(SnapshotStream { len, parts })
        });
        start_response(pending).await.unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn starts_response_before_slow_snapshot_is_ready() {
        let (started, hour) = (Instant::now(), Duration::from_secs(3600));
        let slow = delayed_backup(hour, 4).await;
        assert!(started.elapsed() < Duration::from_secs(3), "{:?}", started.elapsed());
        assert_eq!(slow.headers().get(CONTENT_LENGTH), None);
        assert_eq!(slow.into_body().collect().await.unwrap().to_bytes(), "data");
        assert_eq!(delayed_backup(Duration::ZERO, 4).await.headers()[CONTENT_LENGTH], "4");
        let short = delayed_backup(hour, 5).await.into_body().collect().await;
        assert!(short.is_err(), "a truncated backup must not look complete");
    }
}
