//! Enforces the `grpc-timeout` header (see "gRPC over HTTP/2").
//!
//! Most clients enforce their own deadlines, but JSON clients and clients behind a gateway rely on
//! the server. A call that times out is cancelled, which for example removes its entry from a lock
//! queue.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, Response};
use http_body::{Frame, SizeHint};
use tokio::time::{Instant, Sleep, sleep_until, timeout_at};
use tonic::Status;
use tonic::body::Body;

use crate::Error;

pub(crate) const HEADER: HeaderName = HeaderName::from_static("grpc-timeout");

/// A timeout is at most eight digits, followed by a unit.
const DIGITS_MAX: usize = 8;

/// Returns the client's timeout, or `None` if it set none.
pub(crate) fn from_headers(headers: &HeaderMap) -> Result<Option<Duration>, Status> {
    let Some(value) = headers.get(HEADER) else { return Ok(None) };
    let timeout = value.to_str().ok().and_then(parse);
    // Matches the text of gRPC's Go server.
    let malformed = || Status::internal(format!("malformed grpc-timeout: {value:?}"));
    timeout.map(Some).ok_or_else(malformed)
}

fn parse(text: &str) -> Option<Duration> {
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let is_number = digits.len() <= DIGITS_MAX && digits.bytes().all(|byte| byte.is_ascii_digit());
    let number: u64 = digits.parse().ok().filter(|_| is_number)?;
    Some(match unit {
        "H" => Duration::from_secs(number * 60 * 60),
        "M" => Duration::from_secs(number * 60),
        "S" => Duration::from_secs(number),
        "m" => Duration::from_millis(number),
        "u" => Duration::from_micros(number),
        "n" => Duration::from_nanos(number),
        _ => return None,
    })
}

/// Runs a call, and fails it with `DeadlineExceeded` after `timeout`.
pub(crate) async fn with_timeout(
    timeout: Result<Option<Duration>, Status>,
    call: impl Future<Output = Response<Body>>,
) -> Response<Body> {
    let timeout = match timeout {
        Ok(None) => return call.await,
        Ok(Some(timeout)) => timeout,
        Err(status) => return status.into_http(),
    };
    let deadline = Instant::now() + timeout;
    match timeout_at(deadline, call).await {
        Ok(response) => response.map(|body| {
            Body::new(DeadlineBody { body: Some(body), deadline: Box::pin(sleep_until(deadline)) })
        }),
        Err(_) => Status::from(Error::DeadlineExceeded).into_http(),
    }
}

/// A response body that is cut off at a deadline.
struct DeadlineBody {
    /// `None` after the deadline.
    body: Option<Body>,
    deadline: Pin<Box<Sleep>>,
}

impl http_body::Body for DeadlineBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Some(body) = &mut self.body else { return Poll::Ready(None) };
        if let Poll::Ready(frame) = Pin::new(body).poll_frame(context) {
            return Poll::Ready(frame);
        }
        std::task::ready!(self.deadline.as_mut().poll(context));
        self.body = None;
        let mut trailers = HeaderMap::new();
        Status::from(Error::DeadlineExceeded).add_header(&mut trailers)?;
        Poll::Ready(Some(Ok(Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(http_body::Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map(http_body::Body::size_hint).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_timeouts() {
        for (text, timeout) in [
            ("2H", Some(Duration::from_secs(7200))),
            ("3M", Some(Duration::from_secs(180))),
            ("99999999S", Some(Duration::from_secs(99_999_999))),
            ("5m", Some(Duration::from_millis(5))),
            ("6u", Some(Duration::from_micros(6))),
            ("0n", Some(Duration::ZERO)),
            ("", None),
            ("S", None),
            ("5", None),
            ("5s", None),
            ("-5S", None),
            ("+5S", None),
            ("5é", None),
            ("123456789S", None),
        ] {
            assert_eq!(parse(text), timeout, "{text:?}");
        }
    }
}
