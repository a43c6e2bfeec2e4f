//! Host patterns, and a map keyed by them whose lookups do not depend on its size.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

/// The hosts that a route matches.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum HostPattern {
    #[default]
    Any,
    /// One host, in lowercase.
    Exact(String),
    /// `*.suffix`. Holds the lowercase suffix without its leading dot.
    Subdomains(String),
}

impl HostPattern {
    /// Parses `*`, `*.suffix` or a host name.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        let text = text.to_ascii_lowercase();
        match text.strip_prefix("*.") {
            Some(suffix) => Self::Subdomains(suffix.to_owned()),
            None if text == "*" => Self::Any,
            None => Self::Exact(text),
        }
    }

    /// Returns whether the pattern is `localhost` or below it. Public listeners omit such routes.
    #[must_use]
    pub fn is_localhost(&self) -> bool {
        let (Self::Exact(name) | Self::Subdomains(name)) = self else { return false };
        name.trim_end_matches('.').rsplit('.').next() == Some("localhost")
    }

    /// Orders the patterns that match one host. The greatest wins.
    pub(crate) fn specificity(&self) -> usize {
        match self {
            Self::Any => 0,
            Self::Subdomains(suffix) => 1 + suffix.len(),
            Self::Exact(_) => usize::MAX,
        }
    }

    /// Returns whether the pattern matches `host`, which must be lowercase and have no port.
    #[must_use]
    pub fn matches(&self, host: &str) -> bool {
        match self {
            Self::Any => true,
            Self::Subdomains(suffix) => host
                .strip_suffix(suffix.as_str())
                .is_some_and(|rest| rest.len() > 1 && rest.ends_with('.')),
            Self::Exact(exact) => exact == host,
        }
    }
}

impl std::fmt::Display for HostPattern {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Any => f.write_str("*"),
            Self::Subdomains(suffix) => write!(f, "*.{suffix}"),
            Self::Exact(host) => f.write_str(host),
        }
    }
}

/// A hash map without a random seed. Clients cannot flood it, since only manifests add keys.
pub(crate) type TextMap<T> = HashMap<String, T, BuildHasherDefault<StableHasher>>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct HostMap<T> {
    exact: TextMap<T>,
    by_suffix: TextMap<T>,
    any: Option<T>,
}

impl<T: Default> HostMap<T> {
    pub(crate) fn entry(&mut self, pattern: &HostPattern) -> &mut T {
        match pattern {
            HostPattern::Any => self.any.get_or_insert_default(),
            HostPattern::Exact(host) => self.exact.entry(host.clone()).or_default(),
            HostPattern::Subdomains(suffix) => self.by_suffix.entry(suffix.clone()).or_default(),
        }
    }

    pub(crate) fn get(&self, pattern: &HostPattern) -> Option<&T> {
        match pattern {
            HostPattern::Any => self.any.as_ref(),
            HostPattern::Exact(host) => self.exact.get(host),
            HostPattern::Subdomains(suffix) => self.by_suffix.get(suffix),
        }
    }

    /// Returns the values whose patterns match `host`, the most specific first.
    pub(crate) fn matching<'a>(&'a self, host: &str) -> impl Iterator<Item = &'a T> {
        let dots = host.bytes().enumerate().skip(1).filter(|(_, byte)| *byte == b'.');
        let by_suffix = dots.filter_map(|(at, _)| self.by_suffix.get(&host[at + 1..]));
        self.exact.get(host).into_iter().chain(by_suffix).chain(&self.any)
    }
}

/// FNV-1a with the finalizer of SplitMix64. Sticky splits rely on its values never changing.
#[derive(Clone, Copy)]
pub(crate) struct StableHasher(u64);

impl Default for StableHasher {
    fn default() -> Self {
        Self(0xcbf2_9ce4_8422_2325)
    }
}

impl Hasher for StableHasher {
    fn write(&mut self, bytes: &[u8]) {
        for &byte in bytes {
            self.0 = (self.0 ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
        }
    }

    fn finish(&self) -> u64 {
        let hash = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        hash ^ (hash >> 31)
    }
}
