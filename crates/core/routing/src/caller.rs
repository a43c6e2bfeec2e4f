//! Who may read why a request failed.
//!
//! Reasons quote instances: their names, exit codes, answers to probes, errors at the start. That
//! helps whoever develops the service, and is nobody else's business.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::RequestHost;

/// Whether a caller works on this machine, and so may read the reasons: it connects over the
/// loopback, asks for `localhost`, a name below it or a loopback address, and brings no header of a
/// proxy, which would speak for somebody else.
#[must_use]
pub fn is_local_caller(peer: IpAddr, host: &RequestHost<'_>, is_forwarded: bool) -> bool {
    peer.to_canonical().is_loopback() && !is_forwarded && is_local_host(host.name())
}

fn is_local_host(host: &str) -> bool {
    let address = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    match address {
        Some(address) => address.parse().is_ok_and(|address: Ipv6Addr| address.is_loopback()),
        None if host == "localhost" || host.ends_with(".localhost") => true,
        None => host.parse().is_ok_and(|address: Ipv4Addr| address.is_loopback()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognizes_only_local_callers() {
        for (peer, host, is_forwarded, expected) in [
            ("127.0.0.1", "localhost", false, true),
            ("127.0.0.1", "stock.shop.localhost:8080", false, true),
            ("127.0.0.1", "127.0.0.1:20001", false, true),
            ("::1", "[::1]:8080", false, true),
            ("::ffff:127.0.0.1", "localhost", false, true),
            // A proxy on this machine speaks for others.
            ("127.0.0.1", "localhost", true, false),
            // A name that somebody has pointed at this machine.
            ("127.0.0.1", "shop.example.org", false, false),
            ("127.0.0.1", "localhost.example.org", false, false),
            ("127.0.0.1", "notlocalhost", false, false),
            ("127.0.0.1", "192.0.2.1", false, false),
            ("127.0.0.1", "[2001:db8::1]", false, false),
            ("192.0.2.7", "localhost", false, false),
            ("2001:db8::7", "[::1]", false, false),
        ] {
            let parsed_host = RequestHost::parse(host).unwrap();
            let actual = is_local_caller(peer.parse().unwrap(), &parsed_host, is_forwarded);
            assert_eq!(actual, expected, "{peer} asks for {host}, forwarded: {is_forwarded}");
        }
    }
}
