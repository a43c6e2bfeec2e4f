//! The addresses that a client tries: configured ones, and ones learned from the cluster.
//!
//! Learned addresses are untrusted, so these rules apply:
//!
//! - Learned addresses extend the configured ones, and never replace them.
//! - A loopback address is accepted only from a member that was reached over loopback. Otherwise it
//!   would point to an unrelated process on the client's machine.
//! - A TLS client accepts only TLS addresses, and verifies them against its one authority. A client
//!   that sends a password without TLS accepts none.
//! - A learned address is valid only for the cluster that it was learned from. The machine of a
//!   removed member may serve another cluster by now.

use std::net::IpAddr;

use synod_base::ClusterId;

/// The known addresses of a client's cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AddressBook {
    pub configured: Vec<String>,
    pub learned: Option<LearnedUrls>,
    pub security: ConnectionSecurity,
    /// The address to try first, if it is in the book.
    pub preferred: Option<String>,
}

/// The member URLs reported by a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LearnedUrls {
    pub cluster: ClusterId,
    /// The advertised URLs, such as `https://10.0.0.1:2379`.
    pub urls: Vec<String>,
}

/// The security of a client's connections, which determines the learned URLs that it may use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ConnectionSecurity {
    /// The client sends a password without TLS.
    PlaintextPassword,
    /// The client uses no TLS and sends no secrets.
    #[default]
    Plain,
    /// Nothing is sent before the member's certificate is checked.
    Tls,
}

/// An address to try.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DialTarget {
    /// A learned `host:port`, or a configured address verbatim.
    pub address: String,
    /// The cluster that must respond at this address. `None` for a configured address.
    pub cluster: Option<ClusterId>,
}

impl AddressBook {
    /// Returns the addresses in the order to try them, without duplicates.
    #[must_use]
    pub fn addresses(&self) -> Vec<DialTarget> {
        let configured = self.configured.iter().map(|address| (address.as_str(), None));
        let learned = self.learned.iter().flat_map(|learned| {
            let usable = learned.urls.iter().filter_map(|url| self.security.allowed_address(url));
            usable.map(|address| (address, Some(learned.cluster)))
        });
        let mut addresses: Vec<DialTarget> = Vec::new();
        for (address, cluster) in configured.chain(learned) {
            if addresses.iter().all(|known| known.address != address) {
                addresses.push(DialTarget { address: address.to_owned(), cluster });
            }
        }
        addresses.sort_by_key(|candidate| self.preferred.as_ref() != Some(&candidate.address));
        addresses
    }
}

impl LearnedUrls {
    /// Keeps the usable URLs of a member list. Loopback URLs are kept only if the list came over
    /// loopback.
    pub fn new(
        cluster: ClusterId,
        urls: impl IntoIterator<Item = String>,
        is_from_loopback: bool,
    ) -> Self {
        let is_usable = |url: &String| {
            parse_url(url).is_some_and(|(address, _)| {
                let is_unspecified = ip(address).is_some_and(|ip| ip.is_unspecified());
                !is_unspecified && (is_from_loopback || !is_loopback(address))
            })
        };
        Self { cluster, urls: urls.into_iter().filter(is_usable).collect() }
    }
}

impl ConnectionSecurity {
    /// Returns the `host:port` of a learned URL, if a client with this security may connect to it.
    #[must_use]
    pub fn allowed_address(self, url: &str) -> Option<&str> {
        let (address, is_tls) = parse_url(url)?;
        match self {
            Self::PlaintextPassword => None,
            Self::Plain => (!is_tls).then_some(address),
            Self::Tls => is_tls.then_some(address),
        }
    }
}

/// Returns whether the host of `host:port` is `localhost` or a loopback address.
#[must_use]
pub fn is_loopback(address: &str) -> bool {
    host(address).eq_ignore_ascii_case("localhost")
        || ip(address).is_some_and(|ip| ip.is_loopback())
}

/// Returns a URL's `host:port`, and whether it uses TLS.
fn parse_url(url: &str) -> Option<(&str, bool)> {
    let (scheme, rest) = url.split_once("://")?;
    let is_tls = match scheme {
        "http" | "synod" => false,
        "https" | "synods" => true,
        _ => return None,
    };
    let address = rest.strip_suffix('/').unwrap_or(rest);
    let (host, port) = address.rsplit_once(':')?;
    let is_name_char = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
    // Reject the host `unix`, because the native client would read `unix:1` as the path of a
    // socket.
    let is_host =
        ip(address).is_some() || !["", "unix"].contains(&host) && host.chars().all(is_name_char);
    (is_host && port.parse::<u16>().is_ok()).then_some((address, is_tls))
}

fn host(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host)
}

fn ip(address: &str) -> Option<IpAddr> {
    host(address).parse::<IpAddr>().ok().map(|ip| ip.to_canonical())
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER: ClusterId = ClusterId::new(7);

    fn book(urls: &[&str], is_from_loopback: bool, security: ConnectionSecurity) -> AddressBook {
        let urls = urls.iter().map(|url| (*url).to_owned());
        let learned = Some(LearnedUrls::new(CLUSTER, urls, is_from_loopback));
        AddressBook { configured: vec!["named:1".into()], learned, security, preferred: None }
    }

    fn dial_order(book: &AddressBook) -> Vec<String> {
        book.addresses().into_iter().map(|candidate| candidate.address).collect()
    }

    #[test]
    fn learned_addresses_come_last_and_carry_cluster_id() {
        let mut book = book(
            &["http://a:1/", "http://named:1", "synod://a:1"],
            false,
            ConnectionSecurity::Plain,
        );
        let configured = DialTarget { address: "named:1".into(), cluster: None };
        let learned = DialTarget { address: "a:1".into(), cluster: Some(CLUSTER) };
        assert_eq!(book.addresses(), [configured.clone(), learned.clone()]);
        book.preferred = Some("a:1".into());
        assert_eq!(book.addresses(), [learned, configured]);
        book.learned = None;
        assert_eq!(dial_order(&book), ["named:1"]);
    }

    #[test]
    fn accepts_loopback_only_from_loopback() {
        for address in
            ["127.0.0.1:1", "127.1.2.3:1", "[::1]:1", "[::ffff:127.0.0.1]:1", "LocalHost:1"]
        {
            let url = format!("http://{address}");
            let urls = [url.as_str(), "http://a:1"];
            assert_eq!(
                dial_order(&book(&urls, false, ConnectionSecurity::Plain)),
                ["named:1", "a:1"]
            );
            assert_eq!(
                dial_order(&book(&urls, true, ConnectionSecurity::Plain)),
                ["named:1", address, "a:1"]
            );
        }
    }

    #[test]
    fn filters_learned_urls_by_security() {
        let urls = ["http://127.0.0.1:1", "https://b:1", "synods://c:1"];
        assert_eq!(
            dial_order(&book(&urls, true, ConnectionSecurity::Tls)),
            ["named:1", "b:1", "c:1"]
        );
        assert_eq!(
            dial_order(&book(&urls, true, ConnectionSecurity::Plain)),
            ["named:1", "127.0.0.1:1"]
        );
        assert_eq!(
            dial_order(&book(&urls, true, ConnectionSecurity::PlaintextPassword)),
            ["named:1"]
        );
    }

    #[test]
    fn skips_invalid_urls() {
        let urls = [
            "",
            "a:1",
            "http://a",
            "http://:1",
            "http://a:1/b",
            "http://me@a:1",
            "unix://a:1",
            "synod://unix:1",
            "http://0.0.0.0:1",
            "http://[::]:1",
        ];
        assert_eq!(dial_order(&book(&urls, true, ConnectionSecurity::Plain)), ["named:1"]);
    }
}
