//! Client for the admin API: HTTP/1.1 over TCP, or over the unix socket of a daemon or member.

mod login;
pub mod manifest;
mod remote;
pub mod roster;
mod routes;
mod selector;
mod transport;
mod tunnel;

use std::error::Error as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fmt, io};

use anyhow::{Context, Result};
use http::{Method, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::{Bytes, Incoming};
use serde::Serialize;
use serde::de::DeserializeOwned;
use synod_api::{ProblemDocument, VersionResponse};
use synod_etcd_store::EtcdCredentials;
use synod_http_client::{ByteStream, connect_tls};
use synod_member::split_url;
use synod_operation::{Failure, FailureKind, kind_of};
use synod_sys::socket::ShortPath;
use tokio::net::UnixStream;
use tokio_rustls::rustls::{self, ClientConfig};

use crate::login::UserLogin;
use crate::selector::MemberSelector;
use crate::transport::AdminTransport;
pub use routes::{AppClient, ResponseFuture, decode_saga};
pub use selector::MemberCandidate;

/// The timeout for connecting and for liveness probes.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for response headers.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// The retry interval while a unix socket's backlog is full.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// The idle time before TCP keepalive probes start.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(10);

/// A client for one daemon or member.
#[derive(Clone, Debug)]
pub struct AdminClient {
    endpoint: AdminTransport,
    idempotency_key: Option<String>,
    /// Credentials, used if the member requires them.
    login: Option<Arc<UserLogin>>,
    /// If set, requests go to the selected member instead of `endpoint`.
    selector: Option<Arc<MemberSelector>>,
}

/// A request that can be resent after an authentication failure.
struct RequestSpec<'a> {
    method: Method,
    path: &'a str,
    body: Bytes,
    idempotency_key: Option<&'a str>,
}

#[derive(Clone, Debug)]
enum AdminEndpoint {
    Tcp { host: String, port: u16, tls: Option<Arc<ClientConfig>> },
    Unix { socket: PathBuf, owner: SocketOwner },
}

/// The kind of process that responded to a probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProbeReply {
    Daemon {
        version: String,
    },
    NoResponse,
    /// Another kind of server, such as a cluster member.
    Other,
}

/// The process expected at a socket, for error messages.
#[derive(Clone, Copy, Debug)]
enum SocketOwner {
    Daemon,
    DaemonOrMember,
}

impl fmt::Display for AdminEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp { host, port, .. } => write!(f, "{host}:{port}"),
            Self::Unix { socket, .. } => write!(f, "{}", socket.display()),
        }
    }
}

impl AdminEndpoint {
    async fn connect(&self) -> io::Result<Box<dyn ByteStream>> {
        match self {
            Self::Tcp { host, tls, .. } => {
                let stream = synod_dial::connect(&self.host()).await?;
                stream.set_nodelay(true)?;
                // Some requests have no timeout, and rely on keepalive to detect a dead peer.
                synod_sys::socket::keep_alive(&stream, KEEPALIVE_IDLE)?;
                let Some(tls) = tls else { return Ok(Box::new(stream)) };
                tokio::time::timeout(CONNECT_TIMEOUT, connect_tls(stream, host, Arc::clone(tls)))
                    .await?
            }
            Self::Unix { socket, .. } => {
                let short = ShortPath::new(socket)?;
                let deadline = Instant::now() + CONNECT_TIMEOUT;
                loop {
                    match UnixStream::connect(short.path()).await {
                        // The listen backlog is full.
                        Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                            if Instant::now() > deadline {
                                return Err(io::ErrorKind::TimedOut.into());
                            }
                            tokio::time::sleep(RETRY_INTERVAL).await;
                        }
                        connected => return Ok(Box::new(connected?)),
                    }
                }
            }
        }
    }

    /// Returns the value of the `Host` header.
    fn host(&self) -> String {
        match self {
            Self::Tcp { host, port, .. } if host.contains(':') => format!("[{host}]:{port}"),
            Self::Tcp { host, port, .. } => format!("{host}:{port}"),
            Self::Unix { .. } => "localhost".into(),
        }
    }

    /// Describes a failed connection attempt or TLS handshake.
    fn connect_failure(&self, error: &io::Error) -> Failure {
        if let Some(reason) = tls_error(error) {
            return self.tls_failure(reason);
        }
        let message = match self {
            Self::Tcp { .. } => {
                format!("cannot connect to a member at {self} ({error}) [SYN-0005]")
            }
            Self::Unix { owner: SocketOwner::Daemon, .. } => format!(
                "cannot connect to the daemon at {self} ({error}); `synod daemon start` starts \
                 one [SYN-0005]"
            ),
            Self::Unix { owner: SocketOwner::DaemonOrMember, .. } => format!(
                "cannot connect to a daemon or member at {self} ({error}); specify a member with \
                 --endpoint URL or its directory with --data-dir, or start a daemon with `synod \
                 daemon start` [SYN-0005]"
            ),
        };
        Failure::gone(message)
    }

    /// Describes a connection that closed before the response. A missing client certificate
    /// surfaces only here.
    fn request_failure(&self, error: hyper::Error) -> Failure {
        if error.is_parse() && matches!(self, Self::Tcp { tls: None, .. }) {
            return self.scheme_mismatch("TLS", "https");
        }
        let cause = error.source().and_then(|cause| cause.downcast_ref::<io::Error>());
        match cause.and_then(tls_error) {
            Some(reason) => self.tls_failure(reason),
            None => connection_lost(error),
        }
    }

    fn tls_failure(&self, reason: &rustls::Error) -> Failure {
        if matches!(reason, rustls::Error::InvalidMessage(_)) {
            return self.scheme_mismatch("plain HTTP", "http");
        }
        let message = format!(
            "TLS handshake with {self} failed ({reason}); specify its CA certificate, and a \
             client certificate if it requires one"
        );
        Failure::new(FailureKind::Denied, message)
    }

    /// Describes a URL whose scheme does not match the server's protocol.
    fn scheme_mismatch(&self, protocol: &str, scheme: &str) -> Failure {
        let message = format!("{self} probably uses {protocol}: use {scheme}://{}", self.host());
        Failure::new(FailureKind::Usage, message)
    }
}

/// Returns the TLS error inside an I/O error.
fn tls_error(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

impl AdminClient {
    pub fn new(socket: &Path) -> Self {
        Self::from_endpoint(AdminEndpoint::Unix {
            socket: socket.to_owned(),
            owner: SocketOwner::Daemon,
        })
    }

    /// Creates a client for the cluster routes, which both daemons and members serve.
    pub fn for_cluster(socket: &Path) -> Self {
        let (socket, owner) = (socket.to_owned(), SocketOwner::DaemonOrMember);
        Self::from_endpoint(AdminEndpoint::Unix { socket, owner })
    }

    /// Creates a client for the member at `url`. Uses TLS if `tls` is set.
    pub fn from_url(url: &str, tls: Option<Arc<ClientConfig>>) -> Result<Self> {
        let usage_error = |reason: String| Failure::new(FailureKind::Usage, reason);
        let (host, port, is_tls) =
            split_url(url).map_err(|error| usage_error(error.to_string()))?;
        if is_tls && tls.is_none() {
            let message = format!("{url}: a CA certificate is required");
            return Err(usage_error(message).into());
        }
        Ok(Self::from_endpoint(AdminEndpoint::Tcp { host: host.to_owned(), port, tls }))
    }

    /// Returns a client that logs in as `user` if the member rejects an anonymous request.
    pub fn as_user(&self, user: EtcdCredentials) -> Self {
        Self { login: Some(Arc::new(UserLogin::new(user))), ..self.clone() }
    }

    /// Returns a client that falls back to `others` if this member is unavailable.
    pub fn with_fallbacks(self, others: Vec<MemberCandidate>) -> Self {
        if others.is_empty() {
            return self;
        }
        let first = MemberCandidate { client: self.clone(), cluster: None };
        let selector = MemberSelector::new(std::iter::once(first).chain(others).collect());
        Self { selector: Some(Arc::new(selector)), ..self }
    }

    pub async fn is_up(&self) -> bool {
        matches!(self.probe().await, ProbeReply::Daemon { .. })
    }

    /// Probes the endpoint with a request, since a daemon that was just killed may still appear to
    /// accept connections.
    pub async fn probe(&self) -> ProbeReply {
        match tokio::time::timeout(CONNECT_TIMEOUT, self.show_version()).await {
            Ok(Ok(VersionResponse { version })) => ProbeReply::Daemon { version },
            Ok(Err(error)) if kind_of(&error) != FailureKind::Unreachable => ProbeReply::Other,
            _ => ProbeReply::NoResponse,
        }
    }

    async fn call<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Option<&impl Serialize>,
    ) -> Result<T> {
        let response = self.send(method, path, body).await?;
        let bytes = response.into_body().collect().await.map_err(connection_lost)?.to_bytes();
        let bytes = if bytes.is_empty() { Bytes::from_static(b"null") } else { bytes };
        serde_json::from_slice(&bytes)
            .with_context(|| format!("failed to parse the daemon's response to {path}"))
    }

    /// Opens a stream of newline-delimited JSON.
    async fn stream(&self, path: &str) -> Result<JsonLineStream> {
        let response = self.send(Method::GET, path, None::<&()>).await?;
        Ok(JsonLineStream { body: response.into_body(), buffer: Vec::new(), consumed: 0 })
    }

    /// Returns an undecoded response. There is no timeout, because the server may first have to
    /// write a large backup.
    async fn get_raw(&self, path: &str) -> Result<Response<Incoming>> {
        self.send_without_timeout(Method::GET, path, None::<&()>).await
    }

    fn from_endpoint(endpoint: AdminEndpoint) -> Self {
        Self::from_transport(AdminTransport::Direct(endpoint))
    }

    fn from_transport(endpoint: AdminTransport) -> Self {
        Self { endpoint, idempotency_key: None, login: None, selector: None }
    }

    /// Returns a client that sends `key` as the `Idempotency-Key` header.
    pub fn with_idempotency_key(&self, key: &str) -> Self {
        Self { idempotency_key: Some(key.to_owned()), ..self.clone() }
    }

    async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<&impl Serialize>,
    ) -> Result<Response<Incoming>> {
        // Select the member first, so that unreachable members do not use up the response timeout.
        self.selected().await?;
        let result =
            tokio::time::timeout(RESPONSE_TIMEOUT, self.send_without_timeout(method, path, body))
                .await;
        result.map_err(|_| response_timeout())?
    }

    async fn send_without_timeout(
        &self,
        method: Method,
        path: &str,
        body: Option<&impl Serialize>,
    ) -> Result<Response<Incoming>> {
        let body = match body {
            Some(body) => Bytes::from(serde_json::to_vec(body)?),
            None => Bytes::new(),
        };
        let spec =
            RequestSpec { method, path, body, idempotency_key: self.idempotency_key.as_deref() };
        self.selected().await?.send_direct(&spec).await
    }

    async fn selected(&self) -> Result<&Self> {
        match &self.selector {
            Some(selector) => selector.member().await,
            None => Ok(self),
        }
    }

    /// Sends a request to this client's own endpoint. Logs in only after a rejection: a member
    /// without a quorum serves its status anonymously, but cannot check a password.
    async fn send_direct(&self, spec: &RequestSpec<'_>) -> Result<Response<Incoming>> {
        let cached_token = self.login.as_deref().and_then(UserLogin::cached_token);
        let mut response = self.endpoint.exchange(spec, cached_token).await?;
        let is_denied =
            [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN].contains(&response.status());
        if let Some(login) = self.login.as_ref().filter(|_| is_denied && cached_token.is_none())
            && let Some(token) = login.token(&self.endpoint).await?
        {
            response = self.endpoint.exchange(spec, Some(token)).await?;
        }
        Self::check_status(response).await
    }
}

/// Percent-encodes a path segment.
fn percent_encode(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for byte in text.bytes() {
        match byte {
            b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~' => {
                escaped.push(byte.into());
            }
            _ => escaped.push_str(&format!("%{byte:02X}")),
        }
    }
    escaped
}

/// Describes a connection that closed before the response was complete.
#[expect(clippy::needless_pass_by_value, reason = "map_err gives it by value")]
fn connection_lost(error: hyper::Error) -> Failure {
    let message = format!(
        "the daemon stopped during the request ({error}); instances keep running, and `synod \
         daemon start` adopts them [SYN-0005]"
    );
    Failure::gone(message)
}

fn response_timeout() -> Failure {
    let message = format!(
        "the daemon did not respond within {} s; the request may or may not have taken effect \
         [SYN-0005]",
        RESPONSE_TIMEOUT.as_secs()
    );
    Failure::new(FailureKind::Unreachable, message)
}

fn response_failure(status: StatusCode, body: &[u8]) -> Failure {
    let kind = match status {
        StatusCode::NOT_FOUND => FailureKind::NotFound,
        StatusCode::CONFLICT => FailureKind::Conflict,
        StatusCode::FORBIDDEN | StatusCode::UNAUTHORIZED => FailureKind::Denied,
        StatusCode::BAD_REQUEST | StatusCode::UNPROCESSABLE_ENTITY => FailureKind::Usage,
        StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT => FailureKind::Unreachable,
        _ => FailureKind::Failed,
    };
    let Ok(problem) = serde_json::from_slice::<ProblemDocument>(body) else {
        return Failure::new(kind, format!("the daemon returned {status}"));
    };
    let is_reused = problem.code.as_deref() == Some("idempotency-key-reused");
    let kind = if is_reused { FailureKind::Conflict } else { kind };
    let mut message = problem.detail.unwrap_or(problem.title);
    if status == StatusCode::NOT_FOUND && message.starts_with("there is nothing at /v1/apps/") {
        message.push_str(
            "; the running daemon may be too old for this command. `synod daemon restart` finishes \
             the upgrade and keeps every instance running [SYN-0012]",
        );
    }
    if status == StatusCode::UNAUTHORIZED && message.starts_with("etcdserver:") {
        message.push_str(
            "; this cluster requires authentication; specify a user with the root role: --user \
             NAME --password-file FILE",
        );
    }
    if problem.code.as_deref() == Some("ended") {
        return Failure::gone(message);
    }
    if let Some(code) = problem.code.filter(|code| code.starts_with("SYN-")) {
        message = format!("{message} [{code}]");
    }
    Failure::new(kind, message)
}

/// A stream of newline-delimited JSON.
pub struct JsonLineStream {
    body: Incoming,
    buffer: Vec<u8>,
    consumed: usize,
}

impl JsonLineStream {
    /// Returns the next value, or `None` at the end of the stream.
    ///
    /// Cancel safety: dropping the future loses no data.
    pub async fn next<T: DeserializeOwned>(&mut self) -> Result<Option<T>> {
        loop {
            if let Some(end) = self.buffer[self.consumed..].iter().position(|byte| *byte == b'\n') {
                let line = &self.buffer[self.consumed..self.consumed + end];
                let value = serde_json::from_slice(line)
                    .context("failed to parse a line of the daemon's stream")?;
                self.consumed += end + 1;
                return Ok(Some(value));
            }
            self.buffer.drain(..self.consumed);
            self.consumed = 0;
            match self.body.frame().await {
                None => return Ok(None),
                Some(frame) => {
                    if let Ok(data) = frame.map_err(connection_lost)?.into_data() {
                        self.buffer.extend_from_slice(&data);
                    }
                }
            }
        }
    }
}
