//! How long an answer is waited for: as long as it comes, and not much longer when nothing does. Many keys
//! over a slow link may take minutes.

use std::future::Future;
use std::time::Duration;

use futures_util::stream;
use http_body_util::{BodyExt, StreamBody};
use tokio::time::timeout;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::StdError;
use tonic::codegen::http::Response;

/// How long a member may say nothing: longer than etcd itself waits for a quorum.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// Bytes of a request per second on the slowest link that is waited for. What has left is not told.
const REQUEST_RATE_MIN: u64 = 32 << 10;

/// Waits for the answer to a request of so many bytes, and limits the pauses in what follows.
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
    Status::deadline_exceeded(format!("the member said nothing for {IDLE_TIMEOUT:?}"))
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use http_body_util::BodyExt;
    use tokio::time::{Instant, sleep};
    use tonic::codegen::Bytes;

    use super::*;

    /// A body of so many parts, each after such a pause.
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
