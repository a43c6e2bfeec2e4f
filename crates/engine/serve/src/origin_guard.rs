//! Rejects cross-origin and DNS rebinding requests from web pages.
//!
//! A web page can send requests to this machine's ports. With DNS rebinding it can use its own
//! domain name, and then also read the responses. It cannot forge the `Host` or `Origin` header, so
//! both are checked.
//!
//! The host's port is not checked: a page cannot forge it either, and port forwarding changes it.
//! The host is not checked for HTTP/2, which browsers use only over TLS, where the certificate
//! would not match the page's domain.

use std::net::IpAddr;
use std::sync::Arc;

use http::header::{HOST, HeaderName, ORIGIN};
use http::uri::Authority;
use http::{Request, Version};

/// Validates the `Host` and `Origin` of requests.
#[derive(Clone, Debug, Default)]
pub struct OriginGuard {
    /// The names under which this machine is advertised.
    advertised_names: Arc<[String]>,
    /// Whether an origin on any port of this machine is allowed.
    is_behind_proxy: bool,
}

/// A request may come from an untrusted web page.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OriginGuardError {
    /// The host name is unknown, which may indicate DNS rebinding.
    #[error("the host must be localhost, an IP address, or an advertised name of this machine")]
    UnknownHost,
    #[error("cross-origin requests are not allowed")]
    CrossOrigin,
}

impl OriginGuard {
    /// Creates a guard for a machine that is advertised under `names`.
    #[must_use]
    pub fn new(names: &[String]) -> Self {
        let names = names.iter().map(|name| name.to_ascii_lowercase()).collect();
        Self { advertised_names: names, is_behind_proxy: false }
    }

    /// Creates a guard for a unix socket. Browsers reach it only through a proxy, so the origin has
    /// the proxy's port.
    #[must_use]
    pub fn for_unix_socket() -> Self {
        Self { is_behind_proxy: true, ..Self::default() }
    }

    /// Checks the request's host and origin.
    ///
    /// # Errors
    /// Fails if the request may come from an untrusted web page.
    pub fn check<B>(&self, request: &Request<B>) -> Result<(), OriginGuardError> {
        // A missing host is allowed: HTTP/1.0 probes may omit it, but browsers never do.
        let are_hosts_safe =
            || hosts(request).all(|host| host.is_some_and(|host| self.is_safe_host(&host)));
        match request.version() == Version::HTTP_2 || are_hosts_safe() {
            true => self.check_origin(request),
            false => Err(OriginGuardError::UnknownHost),
        }
    }

    /// Checks only the origin, for a listener that accepts any host name.
    ///
    /// # Errors
    /// Fails if the request is cross-origin.
    pub fn check_origin<B>(&self, request: &Request<B>) -> Result<(), OriginGuardError> {
        let port = |host: Authority| host.port_u16().unwrap_or(80);
        let is_same_origin = |origin: Option<&str>| {
            let authority = origin.and_then(|origin| origin.strip_prefix("http://")?.parse().ok());
            authority.is_some_and(|authority: Authority| {
                self.is_this_machine(&authority)
                    && (self.is_behind_proxy
                        || hosts(request)
                            .flatten()
                            .any(|host| port(host) == port(authority.clone())))
            })
        };
        match header_values(request, &ORIGIN).all(is_same_origin) {
            true => Ok(()),
            false => Err(OriginGuardError::CrossOrigin),
        }
    }

    /// Returns whether `host` is safe from DNS rebinding: an IP address, or a name of this machine.
    fn is_safe_host(&self, host: &Authority) -> bool {
        let address = host.host().trim_matches(['[', ']']);
        address.parse::<IpAddr>().is_ok() || self.is_this_machine(host)
    }

    fn is_this_machine(&self, host: &Authority) -> bool {
        let host = host.host().to_ascii_lowercase();
        matches!(&*host, "127.0.0.1" | "[::1]")
            || host.rsplit('.').next() == Some("localhost")
            || self.advertised_names.contains(&host)
    }
}

/// Returns the hosts in the `Host` headers and the request target (RFC 9112 §3.2.2), with `None`
/// for each invalid one.
fn hosts<B>(request: &Request<B>) -> impl Iterator<Item = Option<Authority>> {
    let from_headers = header_values(request, &HOST).map(|host| host?.parse().ok());
    from_headers.chain(request.uri().authority().cloned().map(Some))
}

fn header_values<'a, B>(
    request: &'a Request<B>,
    name: &HeaderName,
) -> impl Iterator<Item = Option<&'a str>> + use<'a, B> {
    request.headers().get_all(name).into_iter().map(|value| value.to_str().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(guard: &OriginGuard, hosts: &[&str], origins: &[&str]) -> Option<OriginGuardError> {
        let request =
            hosts.iter().fold(Request::get("/"), |builder, host| builder.header(HOST, *host));
        let request =
            origins.iter().fold(request, |builder, origin| builder.header(ORIGIN, *origin));
        guard.check(&request.body(()).unwrap()).err()
    }

    fn advertised_guard() -> OriginGuard {
        OriginGuard::new(&["N1.example".into(), "10.0.0.1".into()])
    }

    #[test]
    fn allows_only_addresses_and_own_names() {
        for (hosts, is_allowed) in [
            (&["localhost:7979"][..], true),
            (&["localhost"], true),
            (&["LocalHost:12379"], true),
            (&["etcd.localhost:7979"], true),
            (&["127.0.0.1:7979"], true),
            (&["127.0.0.1"], true),
            (&["127.0.0.2:7979"], true),
            (&["192.0.2.1:7979"], true),
            (&["[::1]:7979"], true),
            (&["n1.example:7979"], true),
            (&["localhost", "127.0.0.1"], true),
            (&[], true),
            (&["localhost", "page.test"], false),
            (&["page.test:7979"], false),
            (&["n1"], false),
            (&["localhost.page.test:7979"], false),
            (&["127.0.0.1.page.test"], false),
            (&["evillocalhost:7979"], false),
            (&["localhost@page.test:7979"], false),
            (&["::1"], false),
            (&["a b"], false),
            (&[""], false),
        ] {
            let expected = (!is_allowed).then_some(OriginGuardError::UnknownHost);
            assert_eq!(check(&advertised_guard(), hosts, &[]), expected, "{hosts:?}");
            let behind_proxy = check(&OriginGuard::for_unix_socket(), hosts, &[]);
            assert_eq!(
                behind_proxy.is_none(),
                is_allowed && hosts != ["n1.example:7979"],
                "{hosts:?}"
            );
        }
    }

    #[test]
    fn checks_target_host_except_for_http2() {
        let check = |target: &str, version: Version| {
            let request = Request::get(target).version(version).header(HOST, "localhost");
            advertised_guard().check(&request.body(()).unwrap()).err()
        };
        assert_eq!(check("http://localhost/", Version::HTTP_11), None);
        assert_eq!(
            check("http://page.test/", Version::HTTP_11),
            Some(OriginGuardError::UnknownHost)
        );
        assert_eq!(check("http://page.test/", Version::HTTP_2), None);
    }

    #[test]
    fn allows_only_same_origin() {
        for (host, origins, is_allowed) in [
            ("localhost:7979", &["http://localhost:7979"][..], true),
            ("localhost:7979", &["http://127.0.0.1:7979"], true),
            ("localhost", &["http://localhost"], true),
            ("10.0.0.1:7979", &["http://10.0.0.1:7979"], true),
            ("n1.example:7979", &["http://n1.example:7979"], true),
            ("localhost:7979", &["http://localhost:3000"], false),
            ("localhost:7979", &["http://localhost"], false),
            ("localhost:7979", &["https://localhost:7979"], false),
            ("localhost:7979", &["http://192.0.2.1:7979"], false),
            ("localhost:7979", &["http://page.test:7979"], false),
            ("localhost:7979", &["http://localhost:7979.page.test"], false),
            ("localhost:7979", &["http://localhost:7979", "http://page.test"], false),
            ("localhost:7979", &["null"], false),
            ("localhost:7979", &[""], false),
        ] {
            let expected = (!is_allowed).then_some(OriginGuardError::CrossOrigin);
            assert_eq!(
                check(&advertised_guard(), &[host], origins),
                expected,
                "{host} {origins:?}"
            );
        }
        let behind_proxy = OriginGuard::for_unix_socket();
        assert_eq!(check(&behind_proxy, &["localhost"], &["http://localhost:3000"]), None);
        assert!(check(&behind_proxy, &["localhost"], &["http://page.test"]).is_some());
    }

    #[test]
    fn origin_check_rejects_rebound_name() {
        let check = |origin: &str| {
            let request = Request::get("/").header(HOST, "page.test").header(ORIGIN, origin);
            advertised_guard().check_origin(&request.body(()).unwrap())
        };
        assert_eq!(check("http://page.test"), Err(OriginGuardError::CrossOrigin));
    }
}
