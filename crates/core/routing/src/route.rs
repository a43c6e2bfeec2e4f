//! A route: the hosts and path that it matches, and its weighted targets.

/// Maps a host and a path prefix to weighted clusters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpRoute {
    /// The name in the manifest, or empty for a service's own address.
    pub name: String,
    pub host: HostPattern,
    /// The path prefix, matched by whole segments.
    pub path: String,
    pub targets: Vec<RouteTarget>,
    /// `None` means no limit.
    pub timeout: Option<crate::RouteTimeout>,
}

impl HttpRoute {
    /// Uses `random` to pick a target with a probability proportional to its weight. Returns `None`
    /// if all weights are zero.
    #[must_use]
    pub fn pick(&self, random: u64) -> Option<ClusterIndex> {
        if let [only] = &*self.targets
            && only.weight > 0
        {
            return Some(only.cluster);
        }
        let total: u64 = self.targets.iter().map(|target| u64::from(target.weight)).sum();
        // The high half of the product maps `random` uniformly to `0..total` without a division.
        let mut point = ((u128::from(random) * u128::from(total)) >> 64) as u64;
        for target in &self.targets {
            match point.checked_sub(u64::from(target.weight)) {
                Some(rest) => point = rest,
                None => return Some(target.cluster),
            }
        }
        None
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RouteTarget {
    pub cluster: ClusterIndex,
    /// The weight relative to the route's other targets.
    pub weight: u32,
}

/// An index into a configuration's clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterIndex(pub usize);

/// The hosts that a route matches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HostPattern {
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

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn route(weights: &[u32]) -> HttpRoute {
        let targets = weights.iter().enumerate();
        let targets = targets.map(|(n, &weight)| RouteTarget { cluster: ClusterIndex(n), weight });
        HttpRoute {
            name: "r".into(),
            host: HostPattern::Any,
            path: "/".into(),
            targets: targets.collect(),
            timeout: None,
        }
    }

    #[test]
    fn picks_in_proportion_to_weight() {
        let split = route(&[90, 0, 10]);
        let mut counts = [0; 3];
        for n in 0..1000_u64 {
            counts[split.pick(n * (u64::MAX / 1000 + 1)).unwrap().0] += 1;
        }
        assert_eq!(counts, [900, 0, 100]);
    }

    #[test]
    fn picks_nothing_if_all_weights_are_zero() {
        assert_eq!(route(&[0, 0]).pick(7), None);
        assert_eq!(route(&[0]).pick(7), None);
        assert_eq!(route(&[]).pick(7), None);
    }

    proptest! {
        #[test]
        fn never_picks_zero_weight_target(
            weights in prop::collection::vec(0_u32..5, 1..5),
            random: u64,
        ) {
            match route(&weights).pick(random) {
                Some(cluster) => prop_assert!(weights[cluster.0] > 0),
                None => prop_assert!(weights.iter().all(|&weight| weight == 0)),
            }
        }
    }
}
