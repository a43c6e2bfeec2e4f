//! An OTLP/HTTP client for an external backend.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HOST, RETRY_AFTER};
use http::{HeaderMap, HeaderName, HeaderValue, Request, StatusCode, Uri};
use synod_http_client::{ClientBody, HttpConnection, connect_tls, read_body};
use synod_task::{TaskKind, Tasks};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::rustls::ClientConfig;

const CONNECTION: TaskKind = TaskKind::transient("otlp-backend");
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// The backend that telemetry is forwarded to. Each clone has its own connection.
pub struct OtlpBackend {
    endpoint: OtlpEndpoint,
    /// For endpoints with `https`.
    tls: Option<Arc<ClientConfig>>,
    tasks: Tasks,
    connection: Option<HttpConnection>,
}

/// A backend's address, and the headers to send with each request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OtlpEndpoint {
    scheme: Scheme,
    host: String,
    port: u16,
    /// Prefix of the OTLP paths.
    path: String,
    headers: HeaderMap,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scheme {
    Http,
    Https,
}

pub(crate) enum ForwardError {
    /// A retry cannot succeed.
    Permanent { reason: String },
    /// A retry may succeed.
    Transient { reason: String, retry_after: Option<Duration> },
    /// Smaller requests may succeed.
    TooLarge { reason: String },
}

impl OtlpEndpoint {
    /// Parses the formats of `OTEL_EXPORTER_OTLP_ENDPOINT` and `OTEL_EXPORTER_OTLP_HEADERS`: a URL,
    /// and comma-separated `name=value` pairs with percent-encoded values.
    ///
    /// # Errors
    /// Fails with a message for the user if either is invalid.
    pub fn parse(url: &str, headers: &str) -> Result<Self, String> {
        let invalid = |reason: &str| {
            format!(
                "invalid OTLP backend URL {url:?}: {reason}; use a URL such as http://host:4318"
            )
        };
        let uri: Uri = url.parse().map_err(|error| invalid(&format!("{error}")))?;
        let scheme = match uri.scheme_str() {
            Some("http") => Scheme::Http,
            Some("https") => Scheme::Https,
            _ => return Err(invalid("it must start with http:// or https://")),
        };
        let host =
            uri.host().filter(|host| !host.is_empty()).ok_or_else(|| invalid("it has no host"))?;
        let authority = uri.authority().map_or("", |authority| authority.as_str());
        if uri.port().is_none() && authority.len() > host.len() {
            return Err(invalid("its port is invalid"));
        }
        if uri.query().is_some() || authority.contains('@') {
            return Err(invalid("it must not have a query or a user name"));
        }
        let default = match scheme {
            Scheme::Http => 80,
            Scheme::Https => 443,
        };
        Ok(Self {
            scheme,
            host: host.trim_start_matches('[').trim_end_matches(']').to_owned(),
            port: uri.port_u16().unwrap_or(default),
            path: uri.path().trim_end_matches('/').to_owned(),
            headers: parse_headers(headers)?,
        })
    }

    #[must_use]
    pub fn needs_tls(&self) -> bool {
        self.scheme == Scheme::Https
    }

    fn authority(&self) -> String {
        let host = &self.host;
        if host.contains(':') {
            format!("[{host}]:{}", self.port)
        } else {
            format!("{host}:{}", self.port)
        }
    }
}

fn parse_headers(text: &str) -> Result<HeaderMap, String> {
    let pairs = text.split(',').map(str::trim).filter(|pair| !pair.is_empty());
    let pairs = pairs.map(|pair| {
        let (name, value) = pair.split_once('=')?;
        let name = HeaderName::try_from(name.trim()).ok()?;
        let mut value = HeaderValue::from_bytes(&percent_decode(value.trim())?).ok()?;
        value.set_sensitive(true);
        Some((name, value))
    });
    // Headers often hold secrets, so the error gives only the position.
    pairs
        .enumerate()
        .map(|(index, pair)| {
            pair.ok_or_else(|| {
                format!(
                    "header {} of the OTLP backend is not name=value, as in api-key=1%202",
                    index + 1
                )
            })
        })
        .collect()
}

fn percent_decode(text: &str) -> Option<Vec<u8>> {
    let mut decoded = Vec::new();
    let mut rest = text.as_bytes();
    while let Some((byte, after)) = rest.split_first() {
        rest = after;
        if *byte != b'%' {
            decoded.push(*byte);
            continue;
        }
        let (digits, after) = rest.split_at_checked(2)?;
        decoded.push(u8::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()?);
        rest = after;
    }
    Some(decoded)
}

impl OtlpBackend {
    /// Creates a client whose connections run on `tasks`. `tls` is required for an `https`
    /// endpoint.
    #[must_use]
    pub fn new(endpoint: OtlpEndpoint, tls: Option<Arc<ClientConfig>>, tasks: &Tasks) -> Self {
        Self { endpoint, tls, tasks: tasks.clone(), connection: None }
    }

    /// Posts a protobuf message and returns the response body.
    pub(crate) async fn post(&mut self, path: &str, message: Bytes) -> Result<Bytes, ForwardError> {
        let result = timeout(RESPONSE_TIMEOUT, self.send(path, message)).await;
        let result = result.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        let (status, headers, body) = match result {
            Ok(response) => response,
            Err(error) => {
                self.connection = None;
                let reason = format!("{}: {error}", self.endpoint.authority());
                return Err(ForwardError::Transient { reason, retry_after: None });
            }
        };
        if status.is_success() {
            return Ok(body);
        }
        let text: String = String::from_utf8_lossy(&body).chars().take(200).collect();
        let reason = format!("{} returned {status}: {text:?}", self.endpoint.authority());
        if status == StatusCode::PAYLOAD_TOO_LARGE {
            return Err(ForwardError::TooLarge { reason });
        }
        // The OTLP specification lists the retryable statuses.
        if !matches!(status.as_u16(), 429 | 502..=504) {
            return Err(ForwardError::Permanent { reason });
        }
        let seconds = headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
        Err(ForwardError::Transient { reason, retry_after: seconds.map(Duration::from_secs) })
    }

    async fn send(
        &mut self,
        path: &str,
        message: Bytes,
    ) -> io::Result<(StatusCode, HeaderMap, Bytes)> {
        let mut request = Request::new(ClientBody::Full(message));
        *request.method_mut() = http::Method::POST;
        *request.uri_mut() =
            format!("{}{path}", self.endpoint.path).parse().map_err(io::Error::other)?;
        let headers = request.headers_mut();
        headers.extend(self.endpoint.headers.clone());
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-protobuf"));
        headers.insert(HOST, self.endpoint.authority().try_into().map_err(io::Error::other)?);
        let mut connection = match self.reuse_connection().await {
            Some(open) => open,
            None => self.connect().await?,
        };
        let (head, body) = connection.send(request).await.map_err(io::Error::other)?.into_parts();
        let body = read_body(body, RESPONSE_BYTES_MAX).await.map_err(io::Error::other)?;
        self.connection = Some(connection);
        Ok((head.status, head.headers, body))
    }

    /// Takes the previous request's connection, if it is still open.
    async fn reuse_connection(&mut self) -> Option<HttpConnection> {
        let mut open = self.connection.take()?;
        open.ready().await.is_ok().then_some(open)
    }

    async fn connect(&self) -> io::Result<HttpConnection> {
        let OtlpEndpoint { host, port, .. } = &self.endpoint;
        let stream = TcpStream::connect((host.as_str(), *port)).await?;
        stream.set_nodelay(true)?;
        let stream = match &self.tls {
            Some(config) => connect_tls(stream, host, Arc::clone(config)).await?,
            None => Box::new(stream),
        };
        HttpConnection::open(stream, &self.tasks, CONNECTION.graceful())
            .await
            .map_err(io::Error::other)
    }
}

impl Clone for OtlpBackend {
    fn clone(&self) -> Self {
        let (endpoint, tls) = (self.endpoint.clone(), self.tls.clone());
        Self { endpoint, tls, tasks: self.tasks.clone(), connection: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_endpoint_urls() {
        let parse = |url| {
            let endpoint = OtlpEndpoint::parse(url, "")?;
            Ok::<_, String>((endpoint.authority(), endpoint.path.clone(), endpoint.needs_tls()))
        };
        for (url, authority, path, needs_tls) in [
            ("http://localhost:4318", "localhost:4318", "", false),
            ("http://[::1]:4318/", "[::1]:4318", "", false),
            ("https://api.example/otlp/", "api.example:443", "/otlp", true),
        ] {
            assert_eq!(parse(url), Ok((authority.to_owned(), path.to_owned(), needs_tls)), "{url}");
        }
        for invalid in [
            "",
            "localhost:4318",
            "grpc://x:1",
            "http://",
            "http://a@b",
            "http://x/?y",
            "http://x:99999",
        ] {
            let error = parse(invalid).expect_err(invalid);
            assert!(error.contains("such as http://host:4318"), "{error}");
        }
    }

    #[test]
    fn header_error_hides_secret() {
        let parse = |headers| OtlpEndpoint::parse("http://x", headers);
        assert_eq!(parse(" a=1%2c , B = x=y ,").unwrap().headers["b"], "x=y");
        for invalid in ["a=1,secret", "a=1,b=%g0", "a=1,b=%0", "a=1,b c=secret", "a=1,b=%0asecret"]
        {
            let error = parse(invalid).expect_err(invalid);
            assert!(error.starts_with("header 2 of") && !error.contains("secret"), "{error}");
        }
    }
}
