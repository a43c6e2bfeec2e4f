//! Registry settings from the environment.

use std::env;
use std::net::IpAddr;
use std::path::PathBuf;

use anyhow::{Result, ensure};
use http::Uri;
use synod_oci::DOCKER_HUB;

/// Returns the value of the first variable that is set and not empty.
pub(crate) fn variable(names: &[&str]) -> Option<String> {
    names.iter().flat_map(env::var).find(|value| !value.is_empty())
}

pub(crate) fn split_list(list: &str) -> impl Iterator<Item = &str> {
    list.split([',', ' ']).filter(|entry| !entry.is_empty())
}

/// Returns the directory of Docker's `config.json`.
pub(crate) fn docker_directory() -> Option<PathBuf> {
    let default = || Some(env::home_dir()?.join(".docker"));
    variable(&["DOCKER_CONFIG"]).map(PathBuf::from).or_else(default)
}

/// Returns the host, without the brackets of an IPv6 address.
pub(crate) fn host(url: &Uri) -> &str {
    url.host().unwrap_or_default().trim_matches(['[', ']'])
}

pub(crate) fn port(url: &Uri) -> u16 {
    url.port_u16().unwrap_or(if is_https(url) { 443 } else { 80 })
}

/// Returns the host and port as written. Messages use this, because a URL's other parts may hold
/// credentials.
pub(crate) fn authority(url: &Uri) -> &str {
    url.authority().and_then(|it| it.as_str().rsplit('@').next()).unwrap_or_default()
}

pub(crate) fn is_https(url: &Uri) -> bool {
    url.scheme_str() == Some("https")
}

pub(crate) fn is_loopback(url: &Uri) -> bool {
    host(url) == "localhost" || host(url).parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

pub(crate) fn allows_plain_http(url: &Uri) -> bool {
    let listed = variable(&["SYNOD_INSECURE_REGISTRIES"]).unwrap_or_default();
    is_loopback(url) || split_list(&listed).any(|entry| entry.eq_ignore_ascii_case(authority(url)))
}

/// Returns the mirrors of `registry`, in the order to try them.
pub(crate) fn mirrors(registry: &str) -> Result<Vec<Uri>> {
    let list = variable(&["SYNOD_REGISTRY_MIRRORS"]).unwrap_or_default();
    let mut mirrors = Vec::new();
    for entry in split_list(&list) {
        let (origin, url) = entry.split_once('=').unwrap_or((DOCKER_HUB, entry));
        let url: Uri = url.parse().unwrap_or_default();
        ensure!(
            matches!(url.scheme_str(), Some("http" | "https")),
            "invalid entry {entry:?} in SYNOD_REGISTRY_MIRRORS: expected [REGISTRY=]https://HOST"
        );
        mirrors.extend((origin == registry).then_some(url));
    }
    Ok(mirrors)
}
