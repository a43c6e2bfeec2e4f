//! HTTP proxies, as `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY` configure them.

use std::net::IpAddr;

use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use http::Uri;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::settings::{authority, host, is_https, is_loopback, port, split_list, variable};

const RESPONSE_HEAD_BYTES_MAX: usize = 16 << 10;

pub(crate) struct HttpProxy(Uri);

impl HttpProxy {
    pub(crate) fn for_url(url: &Uri) -> Result<Option<Self>> {
        let name = if is_https(url) { "HTTPS_PROXY" } else { "HTTP_PROXY" };
        let Some(text) = variable(&[name, &name.to_lowercase()]) else { return Ok(None) };
        if is_exempt(url, &variable(&["NO_PROXY", "no_proxy"]).unwrap_or_default()) {
            return Ok(None);
        }
        let proxy: Uri = text.parse().unwrap_or_default();
        ensure!(
            proxy.host().is_some() && matches!(proxy.scheme_str(), None | Some("http")),
            "{name} must have the form http://[USER:PASSWORD@]HOST:PORT"
        );
        Ok(Some(Self(proxy)))
    }

    /// Returns the value of `Proxy-Authorization`.
    pub(crate) fn authorization(&self) -> Option<String> {
        let (user_info, _) = self.0.authority()?.as_str().rsplit_once('@')?;
        // The form decoder would interpret these characters.
        let escaped = user_info.replace('+', "%2B").replace('&', "%26").replace('=', "%3D");
        let (decoded, _) = form_urlencoded::parse(escaped.as_bytes()).next()?;
        Some(format!("Basic {}", BASE64_STANDARD.encode(&*decoded)))
    }

    /// Connects to the proxy, and opens a tunnel if `url` uses HTTPS.
    pub(crate) async fn connect(&self, url: &Uri) -> Result<TcpStream> {
        let context = || format!("the proxy {} failed", authority(&self.0));
        let mut stream =
            TcpStream::connect((host(&self.0), port(&self.0))).await.with_context(context)?;
        if is_https(url) {
            self.open_tunnel(&mut stream, url).await.with_context(context)?;
        }
        Ok(stream)
    }

    async fn open_tunnel(&self, stream: &mut TcpStream, url: &Uri) -> Result<()> {
        let target = format!("{}:{}", url.host().unwrap_or_default(), port(url));
        let mut request = format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n");
        request.extend(self.authorization().map(|it| format!("Proxy-Authorization: {it}\r\n")));
        stream.write_all(format!("{request}\r\n").as_bytes()).await?;
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            ensure!(head.len() < RESPONSE_HEAD_BYTES_MAX, "its response is too long");
            head.push(stream.read_u8().await?.into());
        }
        let status = head.lines().next().unwrap_or_default();
        ensure!(status.split(' ').nth(1) == Some("200"), "it returned {status:?}");
        Ok(())
    }
}

fn is_exempt(url: &Uri, no_proxy: &str) -> bool {
    let host = host(url).to_lowercase();
    let matches = |entry: &str| {
        let name = entry.strip_suffix(&format!(":{}", port(url))).unwrap_or(entry);
        let name = name.trim_matches(['*', '.', '[', ']']);
        entry == "*"
            || format!(".{host}").ends_with(&format!(".{name}"))
            || is_in_network(&host, entry) == Some(true)
    };
    is_loopback(url) || split_list(&no_proxy.to_lowercase()).any(matches)
}

fn is_in_network(host: &str, network: &str) -> Option<bool> {
    let (base, prefix_len) = network.split_once('/')?;
    let shared_bits = match (host.parse().ok()?, base.parse().ok()?) {
        (IpAddr::V4(host), IpAddr::V4(base)) => (host.to_bits() ^ base.to_bits()).leading_zeros(),
        (IpAddr::V6(host), IpAddr::V6(base)) => (host.to_bits() ^ base.to_bits()).leading_zeros(),
        _ => return None,
    };
    Some(shared_bits >= prefix_len.parse().ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_proxy_matches_domains_ports_and_networks() {
        for (url, no_proxy, expected) in [
            ("https://a.example", "", false),
            ("http://[::1]:5000", "", true),
            ("https://a.example", "*", true),
            ("https://a.example", "b.example, .EXAMPLE", true),
            ("https://ba.example", "a.example", false),
            ("https://a.example", "a.example:443", true),
            ("https://a.example:5000", "a.example:443", false),
            ("https://192.0.2.9", "192.0.2.0/28", true),
            ("https://192.0.2.16", "192.0.2.0/28", false),
        ] {
            assert_eq!(is_exempt(&url.parse().unwrap(), no_proxy), expected, "{url} {no_proxy}");
        }
    }
}
