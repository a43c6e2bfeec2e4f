//! Parses and compares member URLs.

use synod_store::ClusterChangeError;

/// Checks that `url` consists of a scheme, a host and a port, such as `http://10.0.0.1:2380`.
///
/// # Errors
/// Fails with [`ClusterChangeError::InvalidUrl`], which names the invalid part.
pub fn check_url(url: &str) -> Result<(), ClusterChangeError> {
    split_url(url).map(drop)
}

/// Returns a URL's host and port, and whether it uses TLS. An IPv6 host is returned without
/// brackets.
///
/// # Errors
/// Fails with [`ClusterChangeError::InvalidUrl`], which names the invalid part.
pub fn split_url(url: &str) -> Result<(&str, u16, bool), ClusterChangeError> {
    let invalid =
        |reason: &str| ClusterChangeError::InvalidUrl { url: url.into(), reason: reason.into() };
    let (is_tls, rest) = match (url.strip_prefix("http://"), url.strip_prefix("https://")) {
        (Some(rest), _) => (false, rest),
        (_, Some(rest)) => (true, rest),
        _ => return Err(invalid("it must start with http:// or https://")),
    };
    let authority = rest.strip_suffix('/').unwrap_or(rest);
    if authority.contains(['/', '?', '#', '@', ',']) {
        return Err(invalid("nothing may follow the port"));
    }
    let Some((host, port)) = authority.rsplit_once(':') else {
        return Err(invalid("a port is missing"));
    };
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    let host = match bare {
        Some(bare) => bare,
        None if host.is_empty() => return Err(invalid("a host is missing")),
        None if host.contains(':') => return Err(invalid("an IPv6 address must be in brackets")),
        None => host,
    };
    let port = port.parse().map_err(|_| invalid("the port must be a number up to 65535"))?;
    Ok((host, port, is_tls))
}

/// Returns a URL's `host:port`, with brackets around an IPv6 address.
#[must_use]
pub fn host_and_port(url: &str) -> Option<String> {
    let (host, port, _) = split_url(url).ok()?;
    Some(if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") })
}

/// Returns whether two peer URLs have the same host and port. The scheme is ignored, because
/// members use TLS whenever they have certificates.
#[must_use]
pub fn is_same_address(one: &str, other: &str) -> bool {
    host_and_port(one).is_some_and(|address| Some(address) == host_and_port(other))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requires_scheme_host_and_port() {
        assert_eq!(split_url("http://127.0.0.1:2380").unwrap(), ("127.0.0.1", 2380, false));
        assert_eq!(split_url("https://n1.example:1/").unwrap(), ("n1.example", 1, true));
        assert_eq!(split_url("http://[::1]:2380").unwrap(), ("::1", 2380, false));
        for invalid in [
            "",
            "127.0.0.1:2380",
            "http://",
            "http://a",
            "http://:1",
            "http://a:x",
            "http://a:70000",
            "http://a:1/b",
            "http://::1:1",
            "unix://a:1",
            "http://a:1,http://b:1",
        ] {
            assert!(check_url(invalid).is_err(), "{invalid}");
        }
    }
}
