//! The command line's end of the admin API: HTTP/1.1 over the unix socket of a daemon or member, or
//! over TCP.

mod login;
pub mod manifest;
pub mod roster;
mod routes;
mod selector;

use std::error::Error as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fmt, io};

use anyhow::{Context, Result};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::{Bytes, Incoming};
use serde::Serialize;
use serde::de::DeserializeOwned;
use synod_api::{ProblemDocument, VersionResponse};
use synod_etcd_store::EtcdCredentials;
use synod_http_client::{ByteStream, ClientBody, connect_tls, send_once};
use synod_member::split_url;
use synod_operation::{Failure, FailureKind, kind_of};
use synod_sys::socket::ShortPath;
use tokio::net::UnixStream;
use tokio_rustls::rustls::{self, ClientConfig};

use crate::login::UserLogin;
use crate::selector::MemberSelector;
pub use routes::{AppClient, ResponseFuture, decode_saga};
pub use selector::MemberCandidate;

/// How long a daemon that runs may take to say so.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long it may take to begin an answer.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// How often to knock at a socket that has no place left.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// After so long without a word the system asks whether the other machine is still there.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(10);

/// A way to ask one daemon or member.
#[derive(Clone, Debug)]
pub struct AdminClient {
    endpoint: AdminEndpoint,
    /// What tells its requests from others.
    idempotency_key: Option<String>,
    /// Who asks, where the member wants to know.
    login: Option<Arc<UserLogin>>,
    /// The members of which one is asked in the endpoint's place.
    selector: Option<Arc<MemberSelector>>,
}

/// A request, which may be sent again after it was refused.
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

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProbeReply {
    Daemon {
        version: String,
    },
    NoResponse,
    /// Such as a member of a cluster.
    Other,
}

/// Who is expected behind a socket.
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
                // Some answers are waited for as long as the machine is there.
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
                        // Too many wait there already.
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

    /// Sends a request on a connection of its own. The answer may be a refusal.
    async fn exchange(
        &self,
        spec: &RequestSpec<'_>,
        token: Option<&HeaderValue>,
    ) -> Result<Response<Incoming>> {
        let stream = self.connect().await.map_err(|error| self.connect_failure(&error))?;
        let mut request = Request::builder()
            .method(spec.method.clone())
            .uri(spec.path)
            .header(http::header::HOST, self.host())
            .header(http::header::CONTENT_TYPE, "application/json");
        if let Some(key) = spec.idempotency_key {
            request = request.header("idempotency-key", key);
        }
        if let Some(token) = token {
            request = request.header(http::header::AUTHORIZATION, token.clone());
        }
        let request = request.body(ClientBody::Full(spec.body.clone()));
        let result = send_once(stream, request.context("the request could not be built")?).await;
        Ok(result.map_err(|error| self.request_failure(error))?)
    }

    /// What a request names as its host.
    fn host(&self) -> String {
        match self {
            Self::Tcp { host, port, .. } if host.contains(':') => format!("[{host}]:{port}"),
            Self::Tcp { host, port, .. } => format!("{host}:{port}"),
            Self::Unix { .. } => "localhost".into(),
        }
    }

    /// Nobody is there, or nobody who trusts this command and is trusted.
    fn connect_failure(&self, error: &io::Error) -> Failure {
        if let Some(reason) = tls_error(error) {
            return self.tls_failure(reason);
        }
        let message = match self {
            Self::Tcp { .. } => format!("no member answers at {self} ({error}) [SYN-0005]"),
            Self::Unix { owner: SocketOwner::Daemon, .. } => format!(
                "no daemon answers at {self} ({error}); `synod daemon start` starts one [SYN-0005]"
            ),
            Self::Unix { owner: SocketOwner::DaemonOrMember, .. } => format!(
                "neither a daemon nor a member answers at {self} ({error}); name a member with \
                 --endpoint URL or its directory with --data-dir, or start a daemon with `synod daemon start` \
                 [SYN-0005]"
            ),
        };
        Failure::gone(message)
    }

    /// The connection ended before there was an answer. A certificate that is missing shows only now.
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
            "{self} and this command do not trust each other ({reason}); name the authority of its \
             certificate, and a certificate of your own if it asks for one"
        );
        Failure::new(FailureKind::Denied, message)
    }

    /// The URL began otherwise than it should.
    fn scheme_mismatch(&self, protocol: &str, scheme: &str) -> Failure {
        let message =
            format!("{self} most likely speaks {protocol}: write {scheme}://{}", self.host());
        Failure::new(FailureKind::Usage, message)
    }
}

/// What TLS has against a connection.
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

    /// The same for what a member answers, too.
    pub fn for_cluster(socket: &Path) -> Self {
        let (socket, owner) = (socket.to_owned(), SocketOwner::DaemonOrMember);
        Self::from_endpoint(AdminEndpoint::Unix { socket, owner })
    }

    /// A way to ask the member whose clients connect to `url`, by TLS if there is a configuration for it.
    pub fn from_url(url: &str, tls: Option<Arc<ClientConfig>>) -> Result<Self> {
        let usage_error = |reason: String| Failure::new(FailureKind::Usage, reason);
        let (host, port, is_tls) =
            split_url(url).map_err(|error| usage_error(error.to_string()))?;
        if is_tls && tls.is_none() {
            let message = format!("{url}: name the authority of its certificate");
            return Err(usage_error(message).into());
        }
        Ok(Self::from_endpoint(AdminEndpoint::Tcp { host: host.to_owned(), port, tls }))
    }

    /// The same, in the name of this user wherever the member refuses a request without one.
    pub fn as_user(&self, user: EtcdCredentials) -> Self {
        Self { login: Some(Arc::new(UserLogin::new(user))), ..self.clone() }
    }

    /// A way to ask this member, or one of the others if it is away.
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

    /// Who answers. A daemon that was just killed may still seem to accept connections.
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
            .with_context(|| format!("the daemon's answer to {path} is not understood"))
    }

    /// Starts a stream of JSON values, one a line.
    async fn stream(&self, path: &str) -> Result<JsonLineStream> {
        let response = self.send(Method::GET, path, None::<&()>).await?;
        Ok(JsonLineStream { body: response.into_body(), buffer: Vec::new(), consumed: 0 })
    }

    /// The answer as it comes, for what is no JSON. It may take any time to begin: a backup of much has to be
    /// written first.
    async fn get_raw(&self, path: &str) -> Result<Response<Incoming>> {
        self.send_without_timeout(Method::GET, path, None::<&()>).await
    }

    fn from_endpoint(endpoint: AdminEndpoint) -> Self {
        Self { endpoint, idempotency_key: None, login: None, selector: None }
    }

    /// The same for requests that are done once, however often they are sent.
    pub fn with_idempotency_key(&self, key: &str) -> Self {
        Self { idempotency_key: Some(key.to_owned()), ..self.clone() }
    }

    async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<&impl Serialize>,
    ) -> Result<Response<Incoming>> {
        // Members that are away do not use up the time of the one that answers.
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

    /// Asks this client's own endpoint. The password is sent only after a refusal: a member without a quorum tells
    /// anybody how it stands, and cannot check a password.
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
        if response.status().is_success() {
            return Ok(response);
        }
        let status = response.status();
        let bytes = response.into_body().collect().await.map_err(connection_lost)?.to_bytes();
        Err(response_failure(status, &bytes).into())
    }
}

/// Percent-encodes a path segment.
fn escaped(text: &str) -> String {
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

/// The connection ended before the answer did.
#[expect(clippy::needless_pass_by_value, reason = "map_err gives it by value")]
fn connection_lost(error: hyper::Error) -> Failure {
    let message = format!(
        "the daemon stopped while answering ({error}); instances run on, and `synod daemon start` \
         takes them up [SYN-0005]"
    );
    Failure::gone(message)
}

/// The daemon takes connections and does not answer.
fn response_timeout() -> Failure {
    let message = format!(
        "the daemon has not answered for {} s; whether it did what it was asked to is not known \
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
        return Failure::new(kind, format!("the daemon answered {status}"));
    };
    let is_reused = problem.code.as_deref() == Some("idempotency-key-reused");
    let kind = if is_reused { FailureKind::Conflict } else { kind };
    let mut message = problem.detail.unwrap_or(problem.title);
    if status == StatusCode::UNAUTHORIZED && message.starts_with("etcdserver:") {
        message.push_str("; this cluster has users, so name one with the role root: --user NAME --password-file FILE");
    }
    if problem.code.as_deref() == Some("ended") {
        return Failure::gone(message);
    }
    if let Some(code) = problem.code.filter(|code| code.starts_with("SYN-")) {
        message = format!("{message} [{code}]");
    }
    Failure::new(kind, message)
}

/// A stream of JSON values, one a line.
pub struct JsonLineStream {
    body: Incoming,
    buffer: Vec<u8>,
    consumed: usize,
}

impl JsonLineStream {
    /// The next value, or `None` when the daemon ended the stream.
    ///
    /// Cancel safety: nothing is lost when the future is dropped.
    pub async fn next<T: DeserializeOwned>(&mut self) -> Result<Option<T>> {
        loop {
            if let Some(end) = self.buffer[self.consumed..].iter().position(|byte| *byte == b'\n') {
                let line = &self.buffer[self.consumed..self.consumed + end];
                let value = serde_json::from_slice(line)
                    .context("a line of the daemon's stream is not understood")?;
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
