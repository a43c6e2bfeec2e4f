//! Where a member tells Synod's own clients to reach it.

use std::net::{IpAddr, SocketAddr};

use synod_member::host_and_port;

use crate::config::{Config, Listen};

/// The URLs of the native listeners. Clients know a machine by the hosts that it advertises to them, and its
/// certificate names these. So a native listener has those hosts wherever it shares the client listener's address.
pub(crate) fn of(config: &Config) -> Vec<String> {
    urls(
        &config.listen_native,
        &config.listen_client,
        &config.advertise_client,
        &config.advertise_peer,
    )
}

fn urls(
    native: &[Listen],
    clients: &[Listen],
    for_clients: &[String],
    for_peers: &[String],
) -> Vec<String> {
    let mut urls = Vec::new();
    for Listen { address, is_tls } in native.iter().filter(|listen| listen.address.port() != 0) {
        let mut hosts = Vec::new();
        if address.ip().is_unspecified() {
            hosts.extend(for_clients.iter().chain(for_peers).filter_map(|url| host(url)));
        } else {
            if clients.iter().any(|client| client.address.ip() == address.ip()) {
                hosts.extend(for_clients.iter().filter_map(|url| host(url)));
            }
            hosts.push(host_of(*address));
        }
        let scheme = if *is_tls { "synods" } else { "synod" };
        for url in hosts.iter().map(|host| format!("{scheme}://{host}:{}", address.port())) {
            if !urls.contains(&url) {
                urls.push(url);
            }
        }
    }
    urls
}

fn host(url: &str) -> Option<String> {
    host_and_port(url)?.rsplit_once(':').map(|(host, _)| host.to_owned())
}

fn host_of(address: SocketAddr) -> String {
    match address.ip() {
        IpAddr::V4(ip) => ip.to_string(),
        IpAddr::V6(ip) => format!("[{ip}]"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_native_listener_is_announced_under_the_hosts_that_lead_there() {
        let listen = |text| Listen::parse_all(text).expect("addresses");
        let (for_clients, for_peers) =
            (["https://n1:2379".into()], ["http://10.0.0.1:2380".into()]);
        for (native, expected) in [
            ("0.0.0.0:7", &["synod://n1:7", "synod://10.0.0.1:7"][..]),
            ("https://10.0.0.2:7", &["synods://n1:7", "synods://10.0.0.2:7"]),
            ("[::1]:7", &["synod://[::1]:7"]),
            ("127.0.0.1:0", &[]),
        ] {
            let found = urls(&listen(native), &listen("10.0.0.2:2379"), &for_clients, &for_peers);
            assert_eq!(found, expected, "{native}");
        }
    }
}
