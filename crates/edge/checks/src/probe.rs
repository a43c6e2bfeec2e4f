//! Sends a single HTTP, TCP or gRPC probe.

use std::error::Error;
use std::io;
use std::net::SocketAddr;

use base64::prelude::{BASE64_STANDARD, Engine};
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_LENGTH, HOST, LOCATION, USER_AGENT};
use http::{Request, StatusCode, Uri};
use http_body_util::BodyExt;
use synod_catalog::CheckStatus;
use synod_http_client::{ByteStream, ClientBody, connect_tcp, connect_tls, send_once};

use crate::definition::{HttpTarget, Origin, Probe, ProbeTarget, parse_url};
use crate::tls;

const REDIRECTS_MAX: usize = 10;

type ProbeResult<T> = Result<T, Box<dyn Error + Send + Sync>>;

/// Returns the status and the output. Reads about `body_bytes_max` bytes of a response at most.
pub(crate) async fn run(probe: &Probe, body_bytes_max: usize) -> (CheckStatus, String) {
    let (status, text) =
        match tokio::time::timeout(probe.timeout, send(probe, body_bytes_max)).await {
            Ok(Ok(result)) => result,
            Ok(Err(error)) => (CheckStatus::Critical, error.to_string()),
            Err(_) => (CheckStatus::Critical, format!("timed out after {:?}", probe.timeout)),
        };
    let output = match &probe.target {
        ProbeTarget::Grpc { address, .. } => format!("gRPC check {address}: {text}"),
        ProbeTarget::Tcp { address, .. } => format!("TCP connect {address}: {text}"),
        ProbeTarget::Http(HttpTarget { method, url, .. }) => {
            let uri = url.parse().unwrap_or_default();
            let url = match split_authority(&uri) {
                (Some(credentials), _) => url.replacen(&format!("{credentials}@"), "", 1),
                (None, _) => url.clone(),
            };
            format!("HTTP {method} {url}: {text}")
        }
    };
    (status, output)
}

async fn send(probe: &Probe, body_bytes_max: usize) -> ProbeResult<(CheckStatus, String)> {
    let origin = probe.target.origin()?;
    match &probe.target {
        ProbeTarget::Http(target) => send_http(probe, target.clone(), body_bytes_max).await,
        ProbeTarget::Tcp { .. } => {
            connect(probe, &origin, None).await?;
            Ok((CheckStatus::Passing, "Success".into()))
        }
        ProbeTarget::Grpc { address, service, tls } => {
            let stream = connect(probe, &origin, Some("h2")).await?;
            let url = format!("{}://{address}", if *tls { "https" } else { "http" });
            synod_agent::check_grpc_health(stream, &url, service).await?;
            Ok((CheckStatus::Passing, "success".into()))
        }
    }
}

async fn connect(
    probe: &Probe,
    origin: &Origin,
    alpn: Option<&str>,
) -> io::Result<Box<dyn ByteStream>> {
    let stream = match origin.host.parse() {
        Ok(ip) => synod_netns::connect(SocketAddr::new(ip, origin.port)).await?,
        Err(_) => connect_tcp(&origin.host, origin.port).await?,
    };
    // Without a listener, the kernel may connect a socket to itself.
    if stream.local_addr().ok() == stream.peer_addr().ok() {
        return Err(io::ErrorKind::ConnectionRefused.into());
    }
    if !origin.tls {
        return Ok(Box::new(stream));
    }
    let name = probe.tls_server_name.as_ref().unwrap_or(&origin.host);
    connect_tls(stream, name, tls::client_config(probe.tls_skip_verify, alpn)?).await
}

async fn send_http(
    probe: &Probe,
    mut target: HttpTarget,
    body_bytes_max: usize,
) -> ProbeResult<(CheckStatus, String)> {
    for _ in 0..=REDIRECTS_MAX {
        let (uri, origin) = parse_url(&target.url)?;
        let request = build_request(&target, &uri)?;
        let stream = connect(probe, &origin, Some("http/1.1")).await?;
        let (head, mut body) = send_once(stream, request).await?.into_parts();
        if target.follow_redirects
            && head.status.is_redirection()
            && let Some(location) = head.headers.get(LOCATION)
        {
            target = redirect(target, head.status, location.to_str()?)?;
            continue;
        }
        let mut bytes = Vec::new();
        while bytes.len() < body_bytes_max
            && let Some(Ok(frame)) = body.frame().await
        {
            bytes.extend_from_slice(&frame.into_data().unwrap_or_default());
        }
        let status = match head.status.as_u16() {
            200..300 => CheckStatus::Passing,
            429 => CheckStatus::Warning,
            _ => CheckStatus::Critical,
        };
        return Ok((
            status,
            format!("{} Output: {}", head.status, String::from_utf8_lossy(&bytes)),
        ));
    }
    Err(format!("stopped after {REDIRECTS_MAX} redirects").into())
}

fn build_request(target: &HttpTarget, uri: &Uri) -> ProbeResult<Request<ClientBody>> {
    let path =
        uri.query().map_or_else(|| uri.path().into(), |query| format!("{}?{query}", uri.path()));
    let mut builder = Request::builder().method(target.method.as_str()).uri(path);
    for (name, value) in &target.headers {
        builder = builder.header(name, value);
    }
    let mut request = builder.body(ClientBody::Full(target.body.clone().into()))?;
    let (credentials, host) = split_authority(uri);
    let headers = request.headers_mut();
    headers.entry(HOST).or_insert(host.parse()?);
    // Services exclude checks from their logs by this name.
    headers.entry(USER_AGENT).or_insert("Consul Health Check".parse()?);
    headers.entry(ACCEPT).or_insert("text/plain, text/*, */*".parse()?);
    // Some servers return 411 without a length, even if the body is empty.
    if matches!(target.method.as_str(), "PATCH" | "POST" | "PUT") {
        headers.insert(CONTENT_LENGTH, target.body.len().into());
    }
    if let Some(credentials) = credentials {
        let value = format!("Basic {}", BASE64_STANDARD.encode(percent_decode(credentials)));
        headers.entry(AUTHORIZATION).or_insert(value.parse()?);
    }
    Ok(request)
}

fn percent_decode(text: &str) -> String {
    // These characters are special only in forms.
    let name = text.replace('+', "%2B").replace('&', "%26").replace('=', "%3D");
    form_urlencoded::parse(name.as_bytes()).map(|(name, _)| name).collect()
}

/// Returns `user:password`, and `host:port`.
fn split_authority(uri: &Uri) -> (Option<&str>, &str) {
    let authority = uri.authority().map_or("", |authority| authority.as_str());
    authority.rsplit_once('@').map_or((None, authority), |(user, host)| (Some(user), host))
}

/// Returns the request that follows a redirect. Another host is refused, because the service could
/// otherwise copy anything that this machine can reach into the check's output.
fn redirect(mut target: HttpTarget, status: StatusCode, location: &str) -> ProbeResult<HttpTarget> {
    let (uri, origin) = parse_url(&target.url)?;
    let scheme = uri.scheme_str().unwrap_or_default();
    let base = format!("{scheme}://{}", uri.authority().map_or("", |authority| authority.as_str()));
    let directory = uri.path().rsplit_once('/').unwrap_or_default().0;
    target.url = match location.as_bytes() {
        [b'/', b'/', ..] => format!("{scheme}:{location}"),
        [b'/', ..] => base + &remove_dot_segments(location),
        [b'?', ..] => format!("{base}{}{location}", uri.path()),
        _ if parse_url(location).is_ok() => location.into(),
        _ => base + &remove_dot_segments(&format!("{directory}/{location}")),
    };
    let (_, next) = parse_url(&target.url)?;
    if next.host != origin.host {
        return Err(
            format!("redirected to another host, {}; check that URL instead", next.host).into()
        );
    }
    if origin.tls && !next.tls {
        return Err("redirected from https to http; check that URL instead".into());
    }
    if !matches!(status.as_u16(), 307 | 308) && target.method != "HEAD" {
        (target.method, target.body) = ("GET".into(), String::new());
    }
    Ok(target)
}

/// Resolves `.` and `..` in an absolute path, which may have a query (RFC 3986, section 5.2.4).
fn remove_dot_segments(target: &str) -> String {
    let (path, query) = target.split_at(target.find(['?', '#']).unwrap_or(target.len()));
    let mut segments = Vec::new();
    for segment in path.split_inclusive('/').skip(1) {
        match segment.trim_end_matches('/') {
            "." => {}
            ".." => _ = segments.pop(),
            _ => segments.push(segment),
        }
    }
    format!("/{}{query}", segments.concat())
}

#[cfg(test)]
pub(crate) mod tests;
