//! The HTTP client of an ACME order.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::header::RETRY_AFTER;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient};
use rustls::ClientConfig;
use serde_json::Value;
use synod_http_client::send_to_url;
use synod_task::BoxFuture;

use super::settings::is_https_url;
use crate::CertificateError;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const BODY_LEN_MAX: usize = 48 << 10;

#[derive(Clone)]
pub(super) struct AcmeTransport {
    tls: Arc<ClientConfig>,
    /// The longest `Retry-After` so far, which the library's errors omit.
    retry_after_ms: Arc<AtomicU64>,
}

impl AcmeTransport {
    pub(super) fn new(tls: Arc<ClientConfig>) -> Self {
        Self { tls, retry_after_ms: Arc::default() }
    }

    pub(super) fn describe(&self, error: Error) -> CertificateError {
        let message = match error {
            Error::Api(problem) => problem.to_string().replacen("API error", "the CA refused", 1),
            Error::Json(error) => {
                format!("the server in SYNOD_ACME_DIRECTORY sent no valid ACME response: {error}")
            }
            error => error.to_string(),
        };
        let retry_after_ms = self.retry_after_ms.load(Ordering::Relaxed);
        CertificateError::Acme { message, retry_after_ms }
    }

    async fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, String> {
        let is_post = request.method() == http::Method::POST;
        let response = send_to_url(request, BODY_LEN_MAX, Some(self.tls.clone()));
        let response = tokio::time::timeout(REQUEST_TIMEOUT, response);
        let mut response =
            response.await.map_err(|_| "it timed out")?.map_err(|error| error.to_string())?;
        let header = response.headers_mut().remove(RETRY_AFTER);
        let seconds =
            header.and_then(|value| delay_seconds(value.to_str().ok()?, SystemTime::now()));
        if let Some(seconds) = seconds {
            self.retry_after_ms.fetch_max(u64::from(seconds) * 1000, Ordering::Relaxed);
            response.headers_mut().insert(RETRY_AFTER, seconds.into());
        }
        // The library reports only the problem documents of POST requests.
        let status = response.status();
        if !status.is_success() && (!is_post || !response.body().starts_with(b"{")) {
            return Err(format!("the status is {status}"));
        }
        if !is_post && has_invalid_url(response.body()) {
            return Err("the directory has an invalid URL".into());
        }
        Ok(response)
    }
}

impl HttpClient for AcmeTransport {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, Error>> {
        let (transport, url) = (self.clone(), request.uri().clone());
        Box::pin(async move {
            let (head, body) = request.into_parts();
            let Ok(body) = body.collect().await;
            match transport.send(Request::from_parts(head, body.to_bytes())).await {
                Ok(response) => Ok(response.map(Full::new).into()),
                Err(reason) => {
                    Err(Error::Other(format!("a request to {url} failed: {reason}").into()))
                }
            }
        })
    }
}

/// Parses `Retry-After`. The result is bounded, because the library panics on an overflow.
fn delay_seconds(value: &str, now: SystemTime) -> Option<u32> {
    let until_date =
        || Some(httpdate::parse_http_date(value).ok()?.duration_since(now).ok()?.as_secs());
    Some(value.parse().ok().or_else(until_date)?.try_into().unwrap_or(u32::MAX))
}

/// Checks the one URL of a directory that would make the library panic.
fn has_invalid_url(directory: &[u8]) -> bool {
    let directory: Value = serde_json::from_slice(directory).unwrap_or_default();
    directory["newNonce"].as_str().is_some_and(|url| !is_https_url(url))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_a_number_or_a_date() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(60);
        for (value, seconds) in [
            ("120", Some(120)),
            ("18446744073709551615", Some(u32::MAX)),
            ("Thu, 01 Jan 1970 00:05:00 GMT", Some(240)),
            ("Thu, 01 Jan 1970 00:00:00 GMT", None),
            ("soon", None),
        ] {
            assert_eq!(delay_seconds(value, now), seconds, "{value}");
        }
    }
}
