//! A client for other services, using JSON over HTTP/1.1.

use std::io;
use std::time::Duration;

use http::{HeaderValue, Method, Request, StatusCode, Uri, header};
use http_body_util::{BodyExt, Full};
use hyper::body::Bytes;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::trace;

const CALL_TIMEOUT: Duration = Duration::from_secs(15);

/// A client for one other service.
#[derive(Clone, Debug)]
pub struct JsonClient {
    authority: String,
    /// The prefix of every path, without a trailing slash.
    base_path: String,
    /// The bearer token.
    token: Option<String>,
    idempotency_key: Option<HeaderValue>,
}

#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The peer returned 4xx, so the request had no effect.
    #[error("{reason}")]
    Refused { status: StatusCode, reason: String },
    /// The peer failed or was unreachable. The request may have taken effect.
    #[error("{0}")]
    OutcomeUnknown(String),
}

impl JsonClient {
    /// Creates a client for the URL in an environment variable.
    ///
    /// # Errors
    /// Fails if the variable is missing or is not an `http://` URL.
    pub fn from_env(variable: &str) -> io::Result<Self> {
        let url = std::env::var(variable)
            .map_err(|_| io::Error::other(format!("set {variable} to the URL of the peer")))?;
        Self::new(&url)
    }

    /// Creates a client for Synod, which stores the app's events.
    ///
    /// # Errors
    /// Fails if `SYNOD_URL` is missing or invalid. Synod sets it for the services that it starts.
    pub fn synod() -> io::Result<Self> {
        Ok(Self { token: std::env::var("SYNOD_TOKEN").ok(), ..Self::from_env("SYNOD_URL")? })
    }

    /// Creates a client for `url`.
    ///
    /// # Errors
    /// Fails if `url` is not an `http://` URL.
    pub fn new(url: &str) -> io::Result<Self> {
        let invalid_url = || io::Error::other(format!("{url:?} is not the http:// URL of a peer"));
        let uri: Uri = url.parse().map_err(|_| invalid_url())?;
        let is_http = uri.scheme_str() == Some("http");
        let host = uri.host().filter(|_| is_http).ok_or_else(invalid_url)?;
        Ok(Self {
            authority: format!("{host}:{}", uri.port_u16().unwrap_or(80)),
            base_path: uri.path().trim_end_matches('/').into(),
            token: None,
            idempotency_key: None,
        })
    }

    /// Returns a client that sends an `Idempotency-Key`, so that a repeated request takes effect
    /// once.
    #[must_use]
    pub fn with_idempotency_key(&self, key: Option<&HeaderValue>) -> Self {
        Self { idempotency_key: key.cloned(), ..self.clone() }
    }

    /// Sends `body` and decodes the response. An empty response decodes as `()`.
    ///
    /// # Errors
    /// Fails if the peer rejects the request, fails or times out.
    pub async fn call<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: impl Serialize,
    ) -> Result<T, CallError> {
        let unknown = |error: &dyn std::fmt::Display| CallError::OutcomeUnknown(error.to_string());
        let body = serde_json::to_vec(&body).map_err(|error| unknown(&error))?;
        let exchanged = timeout(CALL_TIMEOUT, self.exchange(method, path, body)).await;
        let (status, response) = exchanged
            .map_err(|_| unknown(&format_args!("no response within {CALL_TIMEOUT:?}")))?
            .map_err(|error| {
                unknown(&format_args!("request to {} failed: {error}", self.authority))
            })?;
        if status.is_success() {
            let response: &[u8] = if response.is_empty() { b"null" } else { &response };
            return serde_json::from_slice(response).map_err(|error| unknown(&error));
        }
        let reason = error_message(status, &response);
        if status.is_client_error() {
            return Err(CallError::Refused { status, reason });
        }
        Err(CallError::OutcomeUnknown(reason))
    }

    /// Sends one request over a new connection.
    async fn exchange(
        &self,
        method: Method,
        path: &str,
        body: Vec<u8>,
    ) -> Result<(StatusCode, Bytes), Box<dyn std::error::Error + Send + Sync>> {
        let stream = TcpStream::connect(&self.authority).await?;
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        let mut request = Request::builder()
            .method(method)
            .uri(format!("{}{path}", self.base_path))
            .header(header::HOST, &self.authority)
            .header(header::CONTENT_TYPE, "application/json");
        if let Some(token) = &self.token {
            request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
        }
        if let Some(key) = &self.idempotency_key {
            request = request.header("idempotency-key", key);
        }
        if let Some(parent) = trace::parent() {
            request = request.header(trace::HEADER, parent);
        }
        let request = request.body(Full::new(Bytes::from(body)))?;
        let response = async move {
            let response = sender.send_request(request).await?;
            let status = response.status();
            Ok::<_, hyper::Error>((status, response.into_body().collect().await?.to_bytes()))
        };
        // The connection future drives the I/O, and ends with the exchange.
        let (response, _) = tokio::join!(response, connection);
        Ok(response?)
    }
}

/// Returns the error message in a response body, or else describes the status.
fn error_message(status: StatusCode, body: &[u8]) -> String {
    let json = serde_json::from_slice::<Value>(body).unwrap_or_default();
    let message = ["error", "detail", "title"].iter().find_map(|key| json.get(key)?.as_str());
    message.map_or_else(|| format!("the peer returned {status}"), str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_http_urls() {
        let peer = JsonClient::new("http://127.0.0.1:80/").unwrap();
        assert_eq!((peer.authority.as_str(), peer.base_path.as_str()), ("127.0.0.1:80", ""));
        assert_eq!(JsonClient::new("http://h:1/pay/").unwrap().base_path, "/pay");
        for bad in ["", "127.0.0.1:80", "https://h:1", "http://"] {
            assert!(JsonClient::new(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn error_message_falls_back_to_status() {
        let status = StatusCode::CONFLICT;
        assert_eq!(error_message(status, br#"{"error":"2 left"}"#), "2 left");
        assert_eq!(
            error_message(status, br#"{"title":"no","detail":"no ready instance"}"#),
            "no ready instance"
        );
        assert_eq!(error_message(status, b"<html>"), "the peer returned 409 Conflict");
    }
}
