//! Requests to `http://` and `https://` URLs.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use std::{env, fs, io};

use bytes::Bytes;
use http::header::{HOST, HeaderValue, USER_AGENT};
use http::{Request, Response, Uri};
use hyper::body::Incoming;
use parking_lot::Mutex;
use synod_sys::broker::Broker;
use synod_task::{BoxFuture, TaskKind, Tasks};
use tokio::net::TcpStream;
use tokio_rustls::rustls::ClientConfig;

use crate::{ClientBody, HttpConnection, connect_tls, read_body};

/// Common locations of the system's CA bundle.
const CA_BUNDLES: [&str; 3] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/cert.pem"];
const CONNECTION_TASK: TaskKind = TaskKind::transient("url-connection");
const IDLE_COUNT_MAX: usize = 64;
/// A firewall may have dropped an older connection without notice.
const IDLE_TIMEOUT: Duration = Duration::from_secs(20);
const DEFAULT_USER_AGENT: &str = concat!("synod/", env!("CARGO_PKG_VERSION"));

/// Sends `request`, whose URI must be absolute, over a new connection. See [`OriginClient::send`].
#[must_use]
pub fn send_to_url(
    request: Request<Bytes>,
    body_len_max: usize,
    tls: Option<Arc<ClientConfig>>,
) -> BoxFuture<'static, io::Result<Response<Bytes>>> {
    Box::pin(async move {
        OriginClient::new(request.uri().clone(), tls).send(request, body_len_max).await
    })
}

/// Returns `SSL_CERT_FILE`, or else the path of the system's CA bundle.
#[must_use]
pub fn system_ca_bundle() -> Option<PathBuf> {
    let system = || CA_BUNDLES.iter().map(PathBuf::from).find(|path| path.exists());
    env::var_os("SSL_CERT_FILE").map(PathBuf::from).or_else(system)
}

/// Returns a TLS configuration that trusts the CAs in `SSL_CERT_FILE`, or else the system's. A
/// process loads them once.
///
/// # Errors
/// Fails if there is no CA bundle, or it is unreadable or invalid.
pub fn system_tls_config() -> io::Result<Arc<ClientConfig>> {
    static CONFIG: OnceLock<Arc<ClientConfig>> = OnceLock::new();
    if let Some(config) = CONFIG.get() {
        return Ok(config.clone());
    }
    let path = system_ca_bundle().ok_or_else(|| {
        io::Error::other("found no CA certificates; set SSL_CERT_FILE to a CA bundle")
    })?;
    let name = path.display();
    let bundle = fs::read(&path)
        .map_err(|error| io::Error::other(format!("cannot read {name}: {error}")))?;
    let config = synod_crypto::client_config(&bundle, None, &["http/1.1"])
        .map_err(|error| io::Error::other(format!("{name} is not a valid CA bundle: {error}")))?;
    Ok(CONFIG.get_or_init(|| config).clone())
}

/// Connects to a host name or an IP address.
///
/// A confined process cannot read the resolver's files, so its broker resolves names.
pub async fn connect_tcp(host: &str, port: u16) -> io::Result<TcpStream> {
    let Some(broker) = Broker::current().filter(|_| host.parse::<std::net::IpAddr>().is_err())
    else {
        return TcpStream::connect((host, port)).await;
    };
    let host = host.to_owned();
    let addresses = tokio::task::spawn_blocking(move || broker.resolve(&host, port)).await??;
    TcpStream::connect(&*addresses).await
}

/// A client for one scheme, host and port. It follows no redirects.
pub struct OriginClient {
    origin: Uri,
    tls: Option<Arc<ClientConfig>>,
    idle: Mutex<Vec<(HttpConnection, Instant)>>,
}

impl OriginClient {
    /// `tls` defaults to [`system_tls_config`].
    #[must_use]
    pub fn new(origin: Uri, tls: Option<Arc<ClientConfig>>) -> Self {
        Self { origin, tls, idle: Mutex::default() }
    }

    /// Sends `request` with the origin's `Host`, and reads a body of at most `body_len_max` bytes.
    /// Only safe methods reuse connections, because they can be sent again if one has closed.
    pub fn send(
        &self,
        mut request: Request<Bytes>,
        body_len_max: usize,
    ) -> BoxFuture<'_, io::Result<Response<Bytes>>> {
        Box::pin(async move {
            let host = self.origin.authority().map_or("", |authority| authority.as_str());
            let headers = request.headers_mut();
            headers.insert(HOST, host.parse().map_err(io::Error::other)?);
            headers.entry(USER_AGENT).or_insert(HeaderValue::from_static(DEFAULT_USER_AGENT));
            *request.uri_mut() =
                request.uri().path_and_query().cloned().map(Uri::from).unwrap_or_default();

            let (connection, response) = self.exchange(request).await?;
            let (head, body) = response.into_parts();
            let body = read_body(body, body_len_max).await.map_err(io::Error::other)?;
            let mut idle = self.idle.lock();
            if idle.len() < IDLE_COUNT_MAX {
                idle.push((connection, Instant::now()));
            }
            Ok(Response::from_parts(head, body))
        })
    }

    async fn exchange(
        &self,
        request: Request<Bytes>,
    ) -> io::Result<(HttpConnection, Response<Incoming>)> {
        if request.method().is_safe()
            && let Some(mut connection) = self.take_idle()
            && connection.ready().await.is_ok()
            && let Ok(response) = connection.send(request.clone().map(ClientBody::Full)).await
        {
            return Ok((connection, response));
        }
        let mut connection = self.connect().await?;
        let response = connection.send(request.map(ClientBody::Full)).await;
        Ok((connection, response.map_err(io::Error::other)?))
    }

    fn take_idle(&self) -> Option<HttpConnection> {
        let now = Instant::now();
        let mut idle = self.idle.lock();
        idle.retain(|(_, since)| now < *since + IDLE_TIMEOUT);
        idle.pop().map(|(connection, _)| connection)
    }

    async fn connect(&self) -> io::Result<HttpConnection> {
        let (tls, default_port) = match self.origin.scheme_str() {
            Some("http") => (None, 80),
            Some("https") => (Some(self.tls.clone().map_or_else(system_tls_config, Ok)?), 443),
            _ => return Err(io::Error::other("the URL must start with http:// or https://")),
        };
        let host = self.origin.host().unwrap_or_default().trim_matches(['[', ']']);
        let tcp = connect_tcp(host, self.origin.port_u16().unwrap_or(default_port)).await?;
        tcp.set_nodelay(true)?;
        let stream = match tls {
            Some(config) => connect_tls(tcp, host, config).await?,
            None => Box::new(tcp),
        };
        HttpConnection::open(stream, &Tasks::new(), CONNECTION_TASK).await.map_err(io::Error::other)
    }
}
