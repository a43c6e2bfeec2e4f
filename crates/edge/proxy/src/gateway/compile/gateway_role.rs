//! Adapts routes to a cluster, in which only some nodes are gateways.

use synod_spec::{RateLimit, Route};

use crate::gateway::mirror::StoreMirror;

#[derive(Clone, Copy)]
pub(in crate::gateway) struct GatewayRole {
    /// Whether this node serves public routes, and has their secrets.
    pub(super) is_gateway: bool,
    /// The number of gateways that share each rate limit; at least 1.
    gateway_count: u32,
}

impl GatewayRole {
    /// The role outside a cluster, which leaves routes as their manifests declare them.
    pub(in crate::gateway) const SOLE: Self = Self { is_gateway: true, gateway_count: 1 };

    pub(super) fn of(mirror: &StoreMirror) -> Self {
        if mirror.node_records().is_empty() {
            return Self::SOLE;
        }
        let own = mirror.own_record();
        let gateways = mirror.node_records().values().filter(|node| node.is_gateway());
        let live = gateways.filter(|node| mirror.is_live(&node.name) || own == Some(node));
        let gateway_count = u32::try_from(live.count().max(1)).unwrap_or(u32::MAX);
        Self { is_gateway: own.is_some_and(synod_nodes::NodeRecord::is_gateway), gateway_count }
    }

    /// Returns whether only another node can apply the policies of `route`.
    pub(super) fn must_delegate(self, route: &Route) -> bool {
        !self.is_gateway && (route.policies.auth.is_some() || !route.policies.rates.is_empty())
    }

    /// Returns `route` with this gateway's share of each rate limit.
    pub(super) fn with_rate_shares(self, route: &Route) -> Route {
        let mut route = route.clone();
        route.policies.rates.iter_mut().for_each(|rate| divide(rate, self.gateway_count));
        route
    }
}

/// Lengthens the period if the limit has a remainder, so that the shares add up exactly.
fn divide(rate: &mut RateLimit, shares: u32) {
    if rate.limit.is_multiple_of(shares) {
        rate.limit /= shares;
    } else {
        rate.period = rate.period.saturating_mul(shares);
    }
    rate.burst = rate.burst.div_ceil(shares);
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use synod_spec::RateKey;

    use super::*;

    #[test]
    fn shares_add_up_to_the_rate() {
        let rate = |[limit, seconds, burst]: [u32; 3]| RateLimit {
            limit,
            period: Duration::from_secs(seconds.into()),
            burst,
            by: RateKey::Route,
        };
        for (whole, shares, expected) in [
            ([10, 60, 7], 1, [10, 60, 7]),
            ([10, 60, 10], 2, [5, 60, 5]),
            ([10, 60, 10], 3, [10, 180, 4]),
            ([1, 1, 1], 4, [1, 4, 1]),
        ] {
            let mut share = rate(whole);
            divide(&mut share, shares);
            assert_eq!(share, rate(expected));
        }
    }
}
