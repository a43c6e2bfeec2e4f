//! Sends requests through proxies and TLS, and follows redirects.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use http::header::{AUTHORIZATION, HOST, LOCATION, PROXY_AUTHORIZATION, USER_AGENT};
use http::{HeaderName, Request, Response, Uri};
use hyper::body::Incoming;
use synod_http_client::{
    ByteStream, ClientBody, connect_tls, read_body, send_once, system_ca_bundle, system_tls_config,
};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::proxy::HttpProxy;
use crate::settings::{allows_plain_http, authority, docker_directory, host, is_https, port};

/// The longest wait for a connection, a response or the next part of a body.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(30);
const DOCUMENT_BYTES_MAX: usize = 8 << 20;
const REDIRECTS_MAX: usize = 10;

/// Sends `request`. Returns the last response and its URL. Only the request's own origin receives
/// `Authorization`.
pub(crate) async fn follow_redirects(
    request: &Request<Bytes>,
) -> Result<(Response<Incoming>, Uri)> {
    let mut request = request.clone();
    for _ in 0..=REDIRECTS_MAX {
        let (response, url) = (send(request.clone()).await?, request.uri().clone());
        let is_redirect = response.status().is_redirection() && request.method().is_safe();
        let Some(location) = header(&response, &LOCATION).filter(|_| is_redirect) else {
            return Ok((response, url));
        };
        *request.uri_mut() = resolve_url(&url, location)?;
        if !is_same_origin(&url, request.uri()) {
            request.headers_mut().remove(AUTHORIZATION);
        }
    }
    bail!("{} redirects more than {REDIRECTS_MAX} times", authority(request.uri()))
}

pub(crate) fn is_same_origin(a: &Uri, b: &Uri) -> bool {
    (a.scheme(), host(a), port(a)) == (b.scheme(), host(b), port(b))
}

/// Resolves a URL from a response of `base`. Refuses to leave HTTPS.
pub(crate) fn resolve_url(base: &Uri, target: &str) -> Result<Uri> {
    let (scheme, server) = (base.scheme_str().unwrap_or_default(), authority(base));
    let text = if target.starts_with("https://") || target.starts_with("http://") {
        target.to_owned()
    } else if target.starts_with("//") {
        format!("{scheme}:{target}")
    } else if target.starts_with('/') {
        format!("{scheme}://{server}{target}")
    } else {
        format!("{scheme}://{server}{}{target}", base.path().trim_end_matches(|c| c != '/'))
    };
    let url: Uri = text.parse().with_context(|| format!("{server} sent an invalid URL"))?;
    ensure!(
        is_https(&url) || !is_https(base) || allows_plain_http(&url),
        "{server} refers to {} without TLS; add that host to SYNOD_INSECURE_REGISTRIES to allow it",
        authority(&url)
    );
    Ok(url)
}

pub(crate) fn header<'a>(response: &'a Response<Incoming>, name: &HeaderName) -> Option<&'a str> {
    response.headers().get(name)?.to_str().ok()
}

/// Reads a manifest, configuration, token or error.
pub(crate) async fn read_document(response: Response<Incoming>) -> Result<Bytes> {
    let body = timeout(STALL_TIMEOUT, read_body(response.into_body(), DOCUMENT_BYTES_MAX)).await;
    body.context("the response timed out")?.context("cannot read a response of at most 8 MiB")
}

/// Sends `request` over a new connection.
pub(crate) async fn send(request: Request<Bytes>) -> Result<Response<Incoming>> {
    let server = authority(request.uri()).to_owned();
    let exchange = send_without_timeout(request.map(ClientBody::Full));
    let response = timeout(STALL_TIMEOUT, exchange).await.ok();
    response.with_context(|| format!("{server} did not respond within {STALL_TIMEOUT:?}"))?
}

pub(crate) async fn send_without_timeout(
    mut request: Request<ClientBody>,
) -> Result<Response<Incoming>> {
    let url = request.uri().clone();
    let (server, proxy) = (authority(&url), HttpProxy::for_url(&url)?);
    let headers = request.headers_mut();
    headers.insert(HOST, server.parse()?);
    headers.insert(USER_AGENT, concat!("synod/", env!("CARGO_PKG_VERSION")).parse()?);
    match proxy.as_ref().filter(|_| !is_https(&url)).map(HttpProxy::authorization) {
        Some(Some(value)) => drop(headers.insert(PROXY_AUTHORIZATION, value.parse()?)),
        Some(None) => {}
        None => {
            *request.uri_mut() = url.path_and_query().cloned().map(Uri::from).unwrap_or_default();
        }
    }
    let stream =
        connect(&url, proxy).await.with_context(|| format!("cannot connect to {server}"))?;
    send_once(stream, request).await.with_context(|| format!("the request to {server} failed"))
}

async fn connect(url: &Uri, proxy: Option<HttpProxy>) -> Result<Box<dyn ByteStream>> {
    let stream = match proxy {
        Some(proxy) => proxy.connect(url).await?,
        None => TcpStream::connect((host(url), port(url))).await?,
    };
    stream.set_nodelay(true)?;
    if !is_https(url) {
        return Ok(Box::new(stream));
    }
    let server = authority(url);
    connect_tls(stream, host(url), tls_config(server)?).await.or_else(|error| {
        match error.get_ref().and_then(|cause| cause.downcast_ref()) {
            Some(rustls::Error::InvalidCertificate(_)) => {
                bail!(
                    "{error}; to trust a private CA, save it as ~/.docker/certs.d/{server}/ca.crt"
                )
            }
            Some(rustls::Error::InvalidMessage(_)) => {
                bail!("it does not use TLS; SYNOD_INSECURE_REGISTRIES={server} allows plain HTTP")
            }
            _ => Err(error.into()),
        }
    })
}

/// Trusts the system's CAs, and those that Docker or podman trusts for `server`.
fn tls_config(server: &str) -> Result<Arc<rustls::ClientConfig>> {
    let roots =
        ["/etc/docker", "/etc/containers"].map(PathBuf::from).into_iter().chain(docker_directory());
    let entries = roots.flat_map(|root| fs::read_dir(root.join("certs.d").join(server))).flatten();
    let mut bundle = Vec::new();
    for path in entries.flatten().map(|entry| entry.path()) {
        if path.extension().is_some_and(|extension| extension == "crt") {
            bundle.extend(
                fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?,
            );
            bundle.push(b'\n');
        }
    }
    if bundle.is_empty() {
        return Ok(system_tls_config()?);
    }
    bundle.extend(system_ca_bundle().and_then(|path| fs::read(path).ok()).unwrap_or_default());
    synod_crypto::client_config(&bundle, None, &["http/1.1"])
        .with_context(|| format!("certs.d/{server} holds an invalid certificate"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_resolve_without_leaving_https() {
        let base = "https://a.example/v2/x?q=/".parse().unwrap();
        for (target, expected, is_same) in [
            ("y", "https://a.example/v2/y", true),
            ("/y?u=http://b", "https://a.example/y?u=http://b", true),
            ("//cdn.a.example/y", "https://cdn.a.example/y", false),
            ("https://a.example:443/", "https://a.example:443/", true),
            ("https://a.example:444/", "https://a.example:444/", false),
        ] {
            let url = resolve_url(&base, target).unwrap();
            assert_eq!((&*url.to_string(), is_same_origin(&base, &url)), (expected, is_same));
        }
        assert!(resolve_url(&base, "http://a.example/").is_err());
    }
}
