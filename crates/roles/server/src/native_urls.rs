//! Derives the native protocol URLs that a member advertises.

use std::net::{IpAddr, SocketAddr};

use synod_member::host_and_port;

use crate::config::{ListenAddress, MemberConfig};

/// Returns the URLs of the native listeners. A listener that shares an IP address with a client
/// listener also gets the advertised client hosts, which clients know and the certificate names.
pub(crate) fn from_config(config: &MemberConfig) -> Vec<String> {
    urls(
        &config.listen_native,
        &config.listen_client,
        &config.advertise_client,
        &config.advertise_peer,
    )
}

fn urls(
    native: &[ListenAddress],
    clients: &[ListenAddress],
    client_urls: &[String],
    peer_urls: &[String],
) -> Vec<String> {
    let mut urls = Vec::new();
    for ListenAddress { address, is_tls } in
        native.iter().filter(|listen| listen.address.port() != 0)
    {
        let mut hosts = Vec::new();
        if address.ip().is_unspecified() {
            hosts.extend(client_urls.iter().chain(peer_urls).filter_map(|url| host(url)));
        } else {
            if clients.iter().any(|client| client.address.ip() == address.ip()) {
                hosts.extend(client_urls.iter().filter_map(|url| host(url)));
            }
            hosts.push(ip_host(*address));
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

fn ip_host(address: SocketAddr) -> String {
    match address.ip() {
        IpAddr::V4(ip) => ip.to_string(),
        IpAddr::V6(ip) => format!("[{ip}]"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advertises_hosts_that_reach_listener() {
        let listen = |text| ListenAddress::parse_all(text).expect("addresses");
        let (client_urls, peer_urls) =
            (["https://n1:2379".into()], ["http://10.0.0.1:2380".into()]);
        for (native, expected) in [
            ("0.0.0.0:7", &["synod://n1:7", "synod://10.0.0.1:7"][..]),
            ("https://10.0.0.2:7", &["synods://n1:7", "synods://10.0.0.2:7"]),
            ("[::1]:7", &["synod://[::1]:7"]),
            ("127.0.0.1:0", &[]),
        ] {
            let found = urls(&listen(native), &listen("10.0.0.2:2379"), &client_urls, &peer_urls);
            assert_eq!(found, expected, "{native}");
        }
    }
}
