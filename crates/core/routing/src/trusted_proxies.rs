//! Proxies in front of the gateway whose forwarding headers are trusted.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::str::FromStr;

use http::HeaderMap;
use thiserror::Error;

/// A list of addresses and networks, such as `127.0.0.1, 10.0.0.0/8`. An empty list trusts no peer.
/// The `Display` output parses back to the same value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrustedProxies(Vec<IpNetwork>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct IpNetwork {
    address: IpAddr,
    prefix_len: u8,
}

/// A list entry is neither an IP address nor a network.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("`{0}` is not an IP address (such as 127.0.0.1) or a network (such as 10.0.0.0/8)")]
pub struct TrustedProxiesError(String);

impl TrustedProxies {
    /// Returns whether `peer` is trusted.
    #[must_use]
    pub fn contains(&self, peer: IpAddr) -> bool {
        let peer = peer.to_canonical();
        self.0.iter().any(|network| network.contains(peer))
    }

    /// Returns the nearest address that is not a trusted proxy, reading `X-Forwarded-For` from the
    /// right. Returns the unspecified address if a trusted proxy's entry is malformed.
    #[must_use]
    pub fn client_address(&self, peer: IpAddr, headers: &HeaderMap) -> IpAddr {
        let values = headers.get_all("x-forwarded-for").iter().rev();
        let mut entries = values.flat_map(|value| value.as_bytes().rsplit(|&byte| byte == b','));
        let mut client = peer;
        while self.contains(client)
            && let Some(entry) = entries.next()
        {
            let entry = str::from_utf8(entry).unwrap_or_default().trim();
            match entry.parse().or_else(|_| entry.parse().map(|socket: SocketAddr| socket.ip())) {
                Ok(address) => client = address,
                Err(_) => return Ipv4Addr::UNSPECIFIED.into(),
            }
        }
        client.to_canonical()
    }
}

impl FromStr for TrustedProxies {
    type Err = TrustedProxiesError;

    fn from_str(text: &str) -> Result<Self, TrustedProxiesError> {
        let entries = text.split(',').map(str::trim).filter(|entry| !entry.is_empty());
        let parse_entry =
            |entry: &str| IpNetwork::parse(entry).ok_or(TrustedProxiesError(entry.to_owned()));
        entries.map(parse_entry).collect::<Result<_, _>>().map(Self)
    }
}

impl fmt::Display for TrustedProxies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, IpNetwork { address, prefix_len }) in self.0.iter().enumerate() {
            let comma = if index == 0 { "" } else { "," };
            write!(f, "{comma}{address}/{prefix_len}")?;
        }
        Ok(())
    }
}

impl IpNetwork {
    fn parse(entry: &str) -> Option<Self> {
        let (address, prefix_len) = match entry.split_once('/') {
            Some((address, prefix_len)) => (address, Some(prefix_len.parse().ok()?)),
            None => (entry, None),
        };
        let address: IpAddr = address.parse().ok()?;
        let max = if address.is_ipv4() { 32 } else { 128 };
        let prefix_len = prefix_len.unwrap_or(max);
        (prefix_len <= max).then_some(Self { address, prefix_len })
    }

    fn contains(&self, peer: IpAddr) -> bool {
        let common_bits = match (self.address, peer) {
            (IpAddr::V4(network), IpAddr::V4(peer)) => {
                (network.to_bits() ^ peer.to_bits()).leading_zeros()
            }
            (IpAddr::V6(network), IpAddr::V6(peer)) => {
                (network.to_bits() ^ peer.to_bits()).leading_zeros()
            }
            _ => return false,
        };
        common_bits >= u32::from(self.prefix_len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contains_only_listed_peers() {
        for (list, peer, expected) in [
            ("127.0.0.1", "127.0.0.1", true),
            ("127.0.0.1", "::ffff:127.0.0.1", true),
            ("127.0.0.1", "127.0.0.2", false),
            ("::1", "::1", true),
            ("::1", "127.0.0.1", false),
            ("192.0.2.1, 10.0.0.0/8,", "10.7.0.9", true),
            ("10.0.0.0/8", "11.0.0.1", false),
            ("10.1.2.3/8", "10.7.0.9", true),
            ("2001:db8::/33", "2001:db8:7fff::1", true),
            ("2001:db8::/33", "2001:db8:8000::1", false),
            ("0.0.0.0/0", "192.0.2.1", true),
            ("0.0.0.0/0", "2001:db8::1", false),
            ("", "127.0.0.1", false),
        ] {
            let proxies: TrustedProxies = list.parse().unwrap();
            assert_eq!(proxies.contains(peer.parse().unwrap()), expected, "{peer} in {list:?}");
            assert_eq!(proxies.to_string().parse(), Ok(proxies), "{list:?} should round-trip");
        }
    }

    #[test]
    fn rejects_invalid_entries() {
        for entry in
            ["localhost", "10.0.0.0/33", "::1/129", "10.0.0.0/", "10.0.0.0/-1", "127.0.0.1:80"]
        {
            let error = format!("127.0.0.1,{entry}").parse::<TrustedProxies>().unwrap_err();
            assert!(error.to_string().starts_with(&format!("`{entry}`")), "{error}");
        }
    }
}
