//! The meaning of a queried name.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

pub(crate) const CONSUL: &str = "consul";
pub(crate) const SYNOD: &str = "synod";
/// The labels of Consul's lookups that are not offered.
const UNSUPPORTED: [&str; 8] = ["ap", "connect", "ingress", "ns", "peer", "query", "sg", "virtual"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CatalogName<'a> {
    Address(IpAddr),
    Apex,
    Node(&'a str),
    /// Has no records, but names below it may.
    Parent,
    Service {
        name: &'a str,
        tag: Option<&'a str>,
    },
    Unknown,
    Unsupported,
}

impl<'a> CatalogName<'a> {
    /// Parses a lowercase name without its zone.
    pub(crate) fn parse(name: &'a str, datacenter: &str) -> Self {
        if name.is_empty() {
            return Self::Apex;
        }
        let (rest, last) = split_last(name.strip_suffix(".dc").unwrap_or(name));
        let name = if last.eq_ignore_ascii_case(datacenter) { rest } else { name };
        match split_last(name) {
            ("", "" | "addr" | "dc" | "node" | "service") => Self::Parent,
            (hex, "addr") => parse_hex(hex).map_or(Self::Unknown, Self::Address),
            (node, "node") => Self::Node(node),
            (rest, "service") => Self::parse_rfc_2782(rest).unwrap_or_else(|| {
                let (tag, name) = split_last(rest);
                Self::Service { name, tag: (!tag.is_empty()).then_some(tag) }
            }),
            (_, kind) if UNSUPPORTED.contains(&kind) => Self::Unsupported,
            _ => Self::parse_rfc_2782(name).unwrap_or(Self::Unknown),
        }
    }

    /// Parses `_<service>._<tag>`, where `_tcp` selects all instances.
    fn parse_rfc_2782(name: &'a str) -> Option<Self> {
        if name == "_tcp" {
            return Some(Self::Parent);
        }
        let (name, tag) = name.strip_prefix('_')?.split_once("._")?;
        Some(Self::Service { name, tag: (tag != "tcp").then_some(tag) })
    }
}

/// Splits off the last label.
pub(crate) fn split_last(name: &str) -> (&str, &str) {
    name.rsplit_once('.').unwrap_or(("", name))
}

/// Parses a name under `in-addr.arpa` or `ip6.arpa`.
pub(crate) fn parse_reverse(name: &str) -> Option<IpAddr> {
    if let Some(octets) = name.strip_suffix(".in-addr.arpa") {
        return Some(
            Ipv4Addr::from(octets.parse::<Ipv4Addr>().ok()?.to_bits().swap_bytes()).into(),
        );
    }
    let nibbles = name.strip_suffix(".ip6.arpa")?.rsplit('.');
    let hex: Option<String> = nibbles.map(|nibble| (nibble.len() == 1).then_some(nibble)).collect();
    parse_hex(&hex?).filter(IpAddr::is_ipv6)
}

fn parse_hex(hex: &str) -> Option<IpAddr> {
    match hex.len() {
        _ if hex.starts_with('+') => None,
        8 => Some(Ipv4Addr::from(u32::from_str_radix(hex, 16).ok()?).into()),
        32 => Some(Ipv6Addr::from(u128::from_str_radix(hex, 16).ok()?).into()),
        _ => None,
    }
}

/// Returns whether a name without a final dot can be sent and queried again.
pub(crate) fn is_valid(name: &str) -> bool {
    name.len() <= 253
        && name.split('.').all(|label| (1..=63).contains(&label.len()))
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
}
