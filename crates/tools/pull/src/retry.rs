//! Repeats requests that an overloaded or rate-limited server has refused.

use std::time::{Duration, SystemTime};

use anyhow::Result;
use bytes::Bytes;
use http::header::RETRY_AFTER;
use http::{Request, Response, Uri};
use hyper::body::Incoming;

use crate::progress::PullProgress;
use crate::settings::authority;
use crate::transport::{follow_redirects, header};

const RETRIES_MAX: u32 = 5;
const BACKOFF_MIN: Duration = Duration::from_millis(200);
/// A pull fails at once if the server asks for a longer wait.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);

/// Returns the wait before the next attempt, or `None` to give up.
pub(crate) fn backoff(retries: u32) -> Option<Duration> {
    (retries < RETRIES_MAX).then(|| BACKOFF_MIN * (1 << retries))
}

pub(crate) async fn send_with_retries(
    request: &Request<Bytes>,
    progress: &PullProgress<'_>,
) -> Result<(Response<Incoming>, Uri)> {
    let mut retries = 0;
    loop {
        let result = follow_redirects(request).await;
        let delay = match &result {
            Ok((response, url)) => {
                let (status, server) = (response.status(), authority(url));
                let retry_after = header(response, &RETRY_AFTER);
                retry_delay(status.as_u16(), retry_after, retries, SystemTime::now()).inspect(
                    |delay| {
                        progress.message(&format!(
                            "{server} returned {status}; retrying in {delay:.0?}"
                        ));
                    },
                )
            }
            // Retry only broken connections, so that a wrong name or certificate fails at once.
            Err(error) => backoff(retries).filter(|_| error.is::<hyper::Error>()),
        };
        let Some(delay) = delay else { return result };
        tokio::time::sleep(delay).await;
        retries += 1;
    }
}

fn retry_delay(
    status: u16,
    retry_after: Option<&str>,
    retries: u32,
    now: SystemTime,
) -> Option<Duration> {
    let backoff = backoff(retries).filter(|_| matches!(status, 408 | 429 | 500 | 502..=504))?;
    let requested = retry_after.and_then(|text| match text.parse() {
        Ok(seconds) => Some(Duration::from_secs(seconds)),
        Err(_) => httpdate::parse_http_date(text).ok()?.duration_since(now).ok(),
    });
    Some(backoff.max(requested.unwrap_or_default())).filter(|delay| *delay <= RETRY_AFTER_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_honours_retry_after_within_limits() {
        for (status, retry_after, retries, expected_ms) in [
            (404, None, 0, None),
            (503, None, 2, Some(800)),
            (503, None, 5, None),
            (429, Some("7"), 0, Some(7000)),
            (429, Some("Thu, 01 Jan 1970 00:00:09 GMT"), 0, Some(9000)),
            (429, Some("soon"), 0, Some(200)),
            (429, Some("21600"), 0, None),
        ] {
            let delay = retry_delay(status, retry_after, retries, SystemTime::UNIX_EPOCH);
            assert_eq!(delay, expected_ms.map(Duration::from_millis), "{status} {retry_after:?}");
        }
    }
}
