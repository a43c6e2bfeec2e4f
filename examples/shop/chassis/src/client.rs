//! Calling another service: JSON over HTTP/1.1.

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

/// How long a whole call may take.
const CALL_TIMEOUT: Duration = Duration::from_secs(15);

/// Another service, by its URL.
#[derive(Clone, Debug)]
pub struct JsonClient {
    authority: String,
    /// What precedes every path, without a slash at its end.
    base_path: String,
    /// What shows the peer who asks.
    token: Option<String>,
    /// What tells a request from all others.
    idempotency_key: Option<HeaderValue>,
}

/// Why a call brought no result.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The peer understood and said no. It did nothing.
    #[error("{reason}")]
    Refused {
        /// Its status, 400 to 499.
        status: StatusCode,
        reason: String,
    },
    /// The peer failed or could not be asked. It may have done it or not.
    #[error("{0}")]
    Unknown(String),
}

impl JsonClient {
    /// The peer whose URL is in the environment.
    ///
    /// # Errors
    /// When the variable is missing or no `http://` URL.
    pub fn from_env(variable: &str) -> io::Result<Self> {
        let url = std::env::var(variable)
            .map_err(|_| io::Error::other(format!("set {variable} to the URL of the peer")))?;
        Self::new(&url)
    }

    /// Synod itself, which keeps the events of the app.
    ///
    /// # Errors
    /// When this program was not started by Synod, or by hand without its variables.
    pub fn synod() -> io::Result<Self> {
        Ok(Self { token: std::env::var("SYNOD_TOKEN").ok(), ..Self::from_env("SYNOD_URL")? })
    }

    /// The peer at a URL.
    ///
    /// # Errors
    /// When it is no `http://` URL.
    pub fn new(url: &str) -> io::Result<Self> {
        let bad = || io::Error::other(format!("{url:?} is not the http:// URL of a peer"));
        let uri: Uri = url.parse().map_err(|_| bad())?;
        let http = uri.scheme_str() == Some("http");
        let authority = uri.authority().filter(|_| http).ok_or_else(bad)?.to_string();
        Ok(Self {
            authority,
            base_path: uri.path().trim_end_matches('/').into(),
            token: None,
            idempotency_key: None,
        })
    }

    /// The same peer, asked with an `Idempotency-Key`: it does once what it is asked twice.
    #[must_use]
    pub fn with_idempotency_key(&self, key: Option<&HeaderValue>) -> Self {
        Self { idempotency_key: key.cloned(), ..self.clone() }
    }

    /// Sends `body` and reads the answer; `()` is what a `204 No Content` answers.
    ///
    /// # Errors
    /// When the peer refuses, fails, or gives no answer in time.
    pub async fn call<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: impl Serialize,
    ) -> Result<T, CallError> {
        let unknown = |error: &dyn std::fmt::Display| CallError::Unknown(error.to_string());
        let body = serde_json::to_vec(&body).map_err(|error| unknown(&error))?;
        let exchanged = timeout(CALL_TIMEOUT, self.exchange(method, path, body)).await;
        let (status, response) = exchanged
            .map_err(|_| unknown(&format_args!("no answer within {CALL_TIMEOUT:?}")))?
            .map_err(|error| {
                unknown(&format_args!("{} can't be asked: {error}", self.authority))
            })?;
        if status.is_success() {
            let response: &[u8] = if response.is_empty() { b"null" } else { &response };
            return serde_json::from_slice(response).map_err(|error| unknown(&error));
        }
        let reason = error_message(status, &response);
        if status.is_client_error() {
            return Err(CallError::Refused { status, reason });
        }
        Err(CallError::Unknown(reason))
    }

    /// One request over a connection of its own.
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
        // The connection makes the exchange happen; both end together, here.
        let (response, _) = tokio::join!(response, connection);
        Ok(response?)
    }
}

/// What went wrong, in the peer's words if it has some.
fn error_message(status: StatusCode, body: &[u8]) -> String {
    let json = serde_json::from_slice::<Value>(body).unwrap_or_default();
    let message = ["error", "detail", "title"].iter().find_map(|key| json.get(key)?.as_str());
    message.map_or_else(|| format!("it answered {status}"), str::to_owned)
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
        assert_eq!(error_message(status, b"<html>"), "it answered 409 Conflict");
    }
}
