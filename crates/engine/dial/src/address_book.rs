//! The addresses that a client tries: those that somebody named, and those that it learned from the cluster.
//!
//! Nobody has vouched for a learned address, so these rules hold:
//!
//! - Learned addresses are added to the named ones. The named ones stay, whatever the cluster says.
//! - A loopback address is taken only from a member that was reached over loopback. From any other member it
//!   would lead to a stranger on the client's machine.
//! - A client with TLS takes only addresses with TLS, and checks them against its one authority. A client that
//!   would send a password without TLS takes none.
//! - A learned address counts only for the cluster that it was learned from. The machine of a removed member may
//!   serve another cluster by now.

use std::net::IpAddr;

use synod_base::ClusterId;

/// Where a client looks for its cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AddressBook {
    pub named: Vec<String>,
    pub learned: Option<Learned>,
    pub protection: Protection,
    /// The address to try first, if it is among the others.
    pub first: Option<String>,
}

/// What a cluster has said of its members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Learned {
    pub cluster: ClusterId,
    /// As the members announce them, such as `https://10.0.0.1:2379`.
    pub urls: Vec<String>,
}

/// What a client's connections carry, and what protects that.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protection {
    /// A password, in clear.
    BarePassword,
    /// Nothing secret, in clear.
    #[default]
    Plain,
    /// Nothing is sent before the member's certificate is checked.
    Tls,
}

/// One place to try.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    /// `host:port`, or whatever was named.
    pub address: String,
    /// The cluster that has to answer there. None for a named address.
    pub cluster: Option<ClusterId>,
}

impl AddressBook {
    /// What to try, in order, each once.
    #[must_use]
    pub fn addresses(&self) -> Vec<Address> {
        let named = self.named.iter().map(|address| (address.as_str(), None));
        let learned = self.learned.iter().flat_map(|learned| {
            let usable = learned.urls.iter().filter_map(|url| self.protection.admit(url));
            usable.map(|address| (address, Some(learned.cluster)))
        });
        let mut addresses: Vec<Address> = Vec::new();
        for (address, cluster) in named.chain(learned) {
            if addresses.iter().all(|known| known.address != address) {
                addresses.push(Address { address: address.to_owned(), cluster });
            }
        }
        addresses.sort_by_key(|one| self.first.as_ref() != Some(&one.address));
        addresses
    }
}

impl Learned {
    /// What a client keeps of the URLs that a member has listed.
    pub fn new(
        cluster: ClusterId,
        urls: impl IntoIterator<Item = String>,
        is_from_loopback: bool,
    ) -> Self {
        let leads_there = |url: &String| {
            split(url).is_some_and(|(address, _)| {
                let is_nowhere = ip(address).is_some_and(|ip| ip.is_unspecified());
                !is_nowhere && (is_from_loopback || !is_loopback(address))
            })
        };
        Self { cluster, urls: urls.into_iter().filter(leads_there).collect() }
    }
}

impl Protection {
    /// The `host:port` of a learned URL, if such a client may connect there.
    #[must_use]
    pub fn admit(self, url: &str) -> Option<&str> {
        let (address, is_tls) = split(url)?;
        match self {
            Self::BarePassword => None,
            Self::Plain => (!is_tls).then_some(address),
            Self::Tls => is_tls.then_some(address),
        }
    }
}

/// Whether `host:port` says that what is sent there stays on this machine.
#[must_use]
pub fn is_loopback(address: &str) -> bool {
    host(address).eq_ignore_ascii_case("localhost")
        || ip(address).is_some_and(|ip| ip.is_loopback())
}

/// The `host:port` of a URL, and whether it asks for TLS.
fn split(url: &str) -> Option<(&str, bool)> {
    let (scheme, rest) = url.split_once("://")?;
    let is_tls = match scheme {
        "http" | "synod" => false,
        "https" | "synods" => true,
        _ => return None,
    };
    let address = rest.strip_suffix('/').unwrap_or(rest);
    let (host, port) = address.rsplit_once(':')?;
    let is_name = |it: char| it.is_ascii_alphanumeric() || "-._".contains(it);
    // To the native client, `unix:1` is the path of a socket.
    let is_host =
        ip(address).is_some() || !["", "unix"].contains(&host) && host.chars().all(is_name);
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

    fn book(urls: &[&str], is_from_loopback: bool, protection: Protection) -> AddressBook {
        let urls = urls.iter().map(|url| (*url).to_owned());
        let learned = Some(Learned::new(CLUSTER, urls, is_from_loopback));
        AddressBook { named: vec!["named:1".into()], learned, protection, first: None }
    }

    fn tried(book: &AddressBook) -> Vec<String> {
        book.addresses().into_iter().map(|one| one.address).collect()
    }

    #[test]
    fn learned_addresses_follow_the_named_ones_and_count_for_their_cluster_only() {
        let mut book =
            book(&["http://a:1/", "http://named:1", "synod://a:1"], false, Protection::Plain);
        let named = Address { address: "named:1".into(), cluster: None };
        let learned = Address { address: "a:1".into(), cluster: Some(CLUSTER) };
        assert_eq!(book.addresses(), [named.clone(), learned.clone()]);
        book.first = Some("a:1".into());
        assert_eq!(book.addresses(), [learned, named]);
        book.learned = None;
        assert_eq!(tried(&book), ["named:1"]);
    }

    #[test]
    fn loopback_is_taken_only_from_loopback() {
        for address in
            ["127.0.0.1:1", "127.1.2.3:1", "[::1]:1", "[::ffff:127.0.0.1]:1", "LocalHost:1"]
        {
            let url = format!("http://{address}");
            let urls = [url.as_str(), "http://a:1"];
            assert_eq!(tried(&book(&urls, false, Protection::Plain)), ["named:1", "a:1"]);
            assert_eq!(tried(&book(&urls, true, Protection::Plain)), ["named:1", address, "a:1"]);
        }
    }

    #[test]
    fn credentials_go_only_where_a_certificate_is_checked() {
        let urls = ["http://127.0.0.1:1", "https://b:1", "synods://c:1"];
        assert_eq!(tried(&book(&urls, true, Protection::Tls)), ["named:1", "b:1", "c:1"]);
        assert_eq!(tried(&book(&urls, true, Protection::Plain)), ["named:1", "127.0.0.1:1"]);
        assert_eq!(tried(&book(&urls, true, Protection::BarePassword)), ["named:1"]);
    }

    #[test]
    fn what_leads_to_no_member_is_left_out() {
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
        assert_eq!(tried(&book(&urls, true, Protection::Plain)), ["named:1"]);
    }
}
