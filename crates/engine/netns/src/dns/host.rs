//! The host's resolver configuration.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, ToSocketAddrs};

use crate::address::RESOLVER;

/// Returns the contents of a container's `/etc/resolv.conf`.
#[must_use]
pub fn resolv_conf() -> String {
    for_container(&read())
}

/// Reads the file for each query, because a laptop changes networks while containers run.
pub(super) fn servers() -> Vec<SocketAddr> {
    parse_servers(&read())
}

fn read() -> String {
    fs::read_to_string("/etc/resolv.conf").unwrap_or_default()
}

/// With `ndots:0`, a service's name is tried before the search domains.
fn for_container(host: &str) -> String {
    let search = host.lines().rfind(|it| it.starts_with("search") || it.starts_with("domain"));
    let search = search.map(|line| format!("{line}\n")).unwrap_or_default();
    format!("nameserver {}\n{search}options ndots:0\n", RESOLVER.ip())
}

fn parse_servers(text: &str) -> Vec<SocketAddr> {
    let values =
        text.lines().filter_map(|it| it.strip_prefix("nameserver")?.split_whitespace().next());
    let parse = |value: &str| match value.parse() {
        Ok(address) => Some(SocketAddr::new(address, 53)),
        // The C library parses an IPv6 address with an interface name.
        Err(_) if value.contains('%') => (value, 53).to_socket_addrs().ok()?.next(),
        Err(_) => None,
    };
    let servers: Vec<_> = values.filter_map(parse).take(3).collect();
    if servers.is_empty() { vec![(Ipv4Addr::LOCALHOST, 53).into()] } else { servers }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_search_domains_and_replaces_servers() {
        let host = "domain a\n# nameserver 192.0.2.1\nnameserver\t127.0.0.53 # stub\n\
                    nameserver bad\nnameserver ::1\nsearch b c\noptions ndots:5";
        assert_eq!(for_container(host), "nameserver 127.0.0.11\nsearch b c\noptions ndots:0\n");
        assert_eq!(format!("{:?}", parse_servers(host)), "[127.0.0.53:53, [::1]:53]");
        assert_eq!(format!("{:?}", parse_servers("")), "[127.0.0.1:53]");
    }
}
