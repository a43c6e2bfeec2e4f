//! A route: the hosts and path that it matches, and its weighted targets.

use std::collections::BTreeMap;
use std::hash::Hasher;
use std::sync::Arc;

use synod_spec::{Listener, RateKey, Route, RouteAction};

pub use self::protection::ProtectedPaths;
use crate::HostPattern;
use crate::host_map::StableHasher;

mod protection;
mod rewrite;

/// A route whose services are resolved to clusters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HttpRoute {
    pub app: String,
    /// The name in the manifest, or empty for a service's own address.
    pub name: String,
    pub host: HostPattern,
    /// The path prefix, matched by whole segments.
    pub path: String,
    pub targets: Vec<RouteTarget>,
    /// `None` means no limit.
    pub timeout: Option<crate::RouteTimeout>,
    /// The conditions, action and policies.
    pub spec: Arc<Route>,
    /// The clusters that aggregation and authentication call.
    pub calls: Vec<(Listener, ClusterIndex)>,
    /// The reason why the route answers 503. It stays in the table, so that its requests do not
    /// fall through to a laxer route.
    pub unavailable: Option<String>,
    /// Set by [`RoutingConfig::new`](crate::RoutingConfig::new).
    pub index: RouteIndex,
    /// Set by [`RoutingConfig::new`](crate::RoutingConfig::new).
    pub protected: BTreeMap<ClusterIndex, Arc<ProtectedPaths>>,
}

impl HttpRoute {
    /// Returns `<app>/<name>`.
    #[must_use]
    pub fn full_name(&self) -> String {
        format!("{}/{}", self.app, self.name)
    }

    /// Returns whether the route serves a service's own address: it is the catch-all, or has `for`.
    #[must_use]
    pub fn is_service_route(&self) -> bool {
        self.name.is_empty() || self.spec.attached_to.is_some()
    }

    #[must_use]
    pub fn call_cluster(&self, call: &Listener) -> Option<ClusterIndex> {
        self.calls.iter().find(|(known, _)| known == call).map(|(_, cluster)| *cluster)
    }

    /// Returns the segments to match, with `None` for a capture. An exact path's trailing slash
    /// counts as an empty segment.
    pub fn segments(&self) -> impl Iterator<Item = Option<&str>> {
        let trimmed = self.path.strip_suffix('/').filter(|_| !self.spec.conditions.exact);
        let segments = trimmed.unwrap_or(&self.path).split('/').skip(1);
        segments.map(|segment| (!self.is_capture(segment)).then_some(segment))
    }

    fn is_capture(&self, segment: &str) -> bool {
        matches!(self.spec.action, RouteAction::Aggregate(_))
            && segment.starts_with('{')
            && segment.ends_with('}')
    }

    /// Returns whether authentication provides the value of a rate limit's key.
    #[must_use]
    pub fn needs_identity(&self, key: &RateKey) -> bool {
        match (key, &self.spec.policies.auth) {
            (RateKey::Header(name), Some(auth)) => {
                auth.jwt.as_ref().is_some_and(|jwt| jwt.headers.contains_key(name))
                    || auth.forward.as_ref().is_some_and(|forward| forward.headers.contains(name))
            }
            _ => *key == RateKey::Consumer,
        }
    }

    /// Orders routes with the same host and path. The greatest wins.
    pub(crate) fn condition_rank(&self) -> (bool, usize, usize) {
        let conditions = &self.spec.conditions;
        (!conditions.methods.is_empty(), conditions.headers.len(), conditions.query.len())
    }

    /// Picks the target for `key` by weighted rendezvous hashing. When a target's weight rises,
    /// keys move only to that target.
    #[must_use]
    pub fn pick_sticky(&self, key: &[u8]) -> Option<ClusterIndex> {
        let targets = self.targets.iter().zip(&self.spec.to).filter(|(to, _)| to.weight > 0);
        let scores = targets.map(|(target, declared)| {
            let mut hasher = StableHasher::default();
            for part in [declared.service.as_bytes(), b":", declared.port.as_bytes(), b":", key] {
                hasher.write(part);
            }
            let uniform = hasher.finish() as f64 / u64::MAX as f64;
            (uniform.ln() / f64::from(target.weight), target.cluster)
        });
        scores.max_by(|a, b| a.0.total_cmp(&b.0)).map(|(_, cluster)| cluster)
    }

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

/// An index into a configuration's routes. A route has the same index on every listener.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RouteIndex(pub usize);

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
            ..HttpRoute::default()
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

    #[test]
    fn sticky_keys_move_only_to_the_target_that_gains_weight() {
        let picks = |weights: &[u32]| -> Vec<usize> {
            let to = ["a", "b", "c"].map(|name| synod_spec::RouteTarget {
                service: name.into(),
                port: "http".into(),
                weight: 1,
            });
            let spec = Arc::new(Route { to: to.into(), ..Route::default() });
            let route = HttpRoute { spec, ..route(weights) };
            (0..4000).map(|key| route.pick_sticky(key.to_string().as_bytes()).unwrap().0).collect()
        };
        let (before, after) = (picks(&[60, 10, 30]), picks(&[40, 40, 20]));
        assert!(before.iter().zip(&after).all(|(before, after)| before == after || *after == 1));
        for (target, expected) in [2400, 400, 1200].into_iter().enumerate() {
            let count = before.iter().filter(|&&pick| pick == target).count();
            assert!(count.abs_diff(expected) < 100, "{count} for {expected}");
        }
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
