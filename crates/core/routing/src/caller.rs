//! Decides which clients may see the details of a failed request.
//!
//! The details include instance names, exit codes, probe results and startup errors. They help the
//! service's developer, but must not leak to other clients.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::RequestHost;

/// Returns whether the client is on this machine and may see error details.
///
/// It must connect over loopback and request `localhost`, a subdomain of it or a loopback address.
/// It must send no forwarding header, which would indicate a proxy acting for another client.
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
            // A local proxy forwards for other clients.
            ("127.0.0.1", "localhost", true, false),
            // A public name that resolves to this machine.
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
            assert_eq!(actual, expected, "{peer} requests {host}, forwarded: {is_forwarded}");
        }
    }
}
