//! Times out calls only when no data arrives, because a large range over a slow link may take
//! minutes.

use std::future::Future;
use std::time::Duration;

use futures_util::stream;
use http_body_util::{BodyExt, StreamBody};
use tokio::time::timeout;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::StdError;
use tonic::codegen::http::Response;

/// Longer than etcd's own timeout for reaching a quorum.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// The slowest supported upload rate, in bytes per second. Upload progress cannot be observed, so
/// the time is estimated.
const REQUEST_RATE_MIN: u64 = 32 << 10;

/// Awaits a response, with extra time to send `request_len` bytes. Then applies [`IDLE_TIMEOUT`] to
/// each frame of the body.
pub(crate) async fn enforce(
    request_len: usize,
    call: impl Future<Output = Result<Response<Body>, StdError>>,
) -> Result<Response<Body>, StdError> {
    let send_time = Duration::from_secs(request_len as u64 / REQUEST_RATE_MIN);
    let response = timeout(IDLE_TIMEOUT + send_time, call).await.map_err(|_| timed_out())??;
    Ok(response.map(|body| {
        let frames = stream::unfold(body, |mut body| async {
            let frame = timeout(IDLE_TIMEOUT, body.frame()).await;
            let frame = frame.unwrap_or_else(|_| Some(Err(timed_out())))?;
            Some((frame, body))
        });
        Body::new(StreamBody::new(frames))
    }))
}

fn timed_out() -> Status {
    Status::deadline_exceeded(format!("no response from the member for {IDLE_TIMEOUT:?}"))
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use http_body_util::BodyExt;
    use tokio::time::{Instant, sleep};
    use tonic::codegen::Bytes;

    use super::*;

    /// Returns a body of `parts` frames, each sent after `delay`.
    fn slow_body(parts: u32, delay: Duration) -> Body {
        let frames = stream::unfold(0, move |sent| async move {
            sleep(delay).await;
            let frame = http_body::Frame::data(Bytes::from_static(b"part"));
            (sent < parts).then_some((Ok::<_, Infallible>(frame), sent + 1))
        });
        Body::new(StreamBody::new(frames))
    }

    #[tokio::test(start_paused = true)]
    async fn times_out_only_when_idle() {
        let body = async |delay| {
            let response =
                enforce(0, async { Ok(Response::new(slow_body(20, delay))) }).await.unwrap();
            response.into_body().collect().await
        };
        let started = Instant::now();
        assert_eq!(body(IDLE_TIMEOUT / 2).await.unwrap().to_bytes().len(), 80);
        assert!(started.elapsed() > IDLE_TIMEOUT * 10);
        body(IDLE_TIMEOUT * 2).await.unwrap_err();
    }

    #[tokio::test(start_paused = true)]
    async fn large_request_extends_timeout() {
        let call = async || {
            sleep(IDLE_TIMEOUT * 2).await;
            Ok(Response::new(Body::empty()))
        };
        enforce(1 << 20, call()).await.unwrap();
        enforce(0, call()).await.unwrap_err();
    }
}
