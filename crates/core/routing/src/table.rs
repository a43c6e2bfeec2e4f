//! Finds the route of a request.
//!
//! A route matches a host and a path prefix. As in the Kubernetes Gateway API, the most specific
//! host wins (exact, then longest suffix, then any), and then the longest path. Ties go to the
//! first route.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::path::{as_matched, has_path_prefix, with_decoded_slashes};
use crate::{BadRequestError, HostPattern, HttpRoute};

/// Routes indexed by host pattern.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RouteTable {
    exact: BTreeMap<String, Vec<HttpRoute>>,
    /// Longest suffix first.
    by_suffix: Vec<(String, Vec<HttpRoute>)>,
    any: Vec<HttpRoute>,
}

impl RouteTable {
    #[must_use]
    pub fn new(routes: impl IntoIterator<Item = HttpRoute>) -> Self {
        let mut by_suffix: BTreeMap<String, Vec<HttpRoute>> = BTreeMap::new();
        let mut table = Self::default();
        for route in routes {
            let group = match &route.host {
                HostPattern::Any => &mut table.any,
                HostPattern::Subdomains(suffix) => by_suffix.entry(suffix.clone()).or_default(),
                HostPattern::Exact(host) => table.exact.entry(host.clone()).or_default(),
            };
            group.push(route);
        }
        table.by_suffix = by_suffix.into_iter().collect();
        table.by_suffix.sort_by_key(|(suffix, _)| Reverse(suffix.len()));
        let groups =
            table.exact.values_mut().chain(table.by_suffix.iter_mut().map(|(_, group)| group));
        for group in groups.chain([&mut table.any]) {
            // The sort is stable, so ties go to the first route.
            group.sort_by_key(|route| Reverse(route.path.trim_end_matches('/').len()));
        }
        table
    }

    /// Returns the best route. `host` must be lowercase and have no port, and `path` must come from
    /// [`as_matched`](crate::as_matched).
    #[must_use]
    pub fn find(&self, host: &str, path: &str) -> Option<&HttpRoute> {
        let exact = self.exact.get(host);
        let by_suffix = self
            .by_suffix
            .iter()
            .filter(|(_, routes)| routes.first().is_some_and(|route| route.host.matches(host)))
            .map(|(_, routes)| routes);
        let mut groups = exact.into_iter().chain(by_suffix).chain([&self.any]);
        groups.find_map(|routes| routes.iter().find(|route| matches_path(route, path)))
    }

    /// Checks that the normalized `path` still matches `route` if `%2F` is read as a slash.
    ///
    /// # Errors
    /// Fails if it then matches another route, or none.
    pub fn check_slashes(
        &self,
        host: &str,
        path: &str,
        route: &HttpRoute,
    ) -> Result<(), BadRequestError> {
        let Some(decoded) = with_decoded_slashes(path) else { return Ok(()) };
        match self.find(host, &as_matched(&decoded)) {
            Some(decoded) if std::ptr::eq(decoded, route) => Ok(()),
            _ => Err(BadRequestError::EscapeForbidden),
        }
    }

    /// Returns all routes in order of precedence.
    pub fn routes(&self) -> impl Iterator<Item = &HttpRoute> {
        let by_suffix = self.by_suffix.iter().flat_map(|(_, routes)| routes);
        self.exact.values().flatten().chain(by_suffix).chain(&self.any)
    }
}

/// Returns whether `route` matches `path`. `OPTIONS *` addresses the whole host, so it counts as
/// `/`.
fn matches_path(route: &HttpRoute, path: &str) -> bool {
    has_path_prefix(if path == "*" { "/" } else { path }, &route.path)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn route(n: usize, host: &str, path: &str) -> HttpRoute {
        let host = HostPattern::parse(host);
        HttpRoute { name: n.to_string(), host, path: path.into(), targets: vec![], timeout: None }
    }

    fn find(table: &RouteTable, host: &str, path: &str) -> Option<String> {
        table.find(host, path).map(|route| route.name.clone())
    }

    #[test]
    fn prefers_specific_host_then_longest_path() {
        let table = RouteTable::new([
            route(0, "*", "/"),
            route(1, "*.localhost", "/"),
            route(2, "shop.localhost", "/"),
            route(3, "shop.localhost", "/api"),
            route(4, "shop.localhost", "/api/orders/"),
            route(5, "*.shop.localhost", "/only"),
            route(6, "shop.localhost", "/api"),
        ]);
        for (host, path, expected) in [
            ("shop.localhost", "/", "2"),
            ("shop.localhost", "/api", "3"),
            ("shop.localhost", "/apis", "2"),
            ("shop.localhost", "/api/orders", "4"),
            ("shop.localhost", "/api/orders/7", "4"),
            ("shop.localhost", "*", "2"),
            ("web.shop.localhost", "/only/x", "5"),
            ("web.shop.localhost", "/", "1"),
            ("localhost", "/", "0"),
            ("xshop.localhost", "/", "1"),
        ] {
            assert_eq!(find(&table, host, path).as_deref(), Some(expected), "{host}{path}");
        }
    }

    #[test]
    fn returns_none_without_match() {
        let table = RouteTable::new([route(0, "a", "/x")]);
        assert_eq!(find(&table, "a", "/"), None);
        assert_eq!(find(&table, "b", "/x"), None);
    }

    /// A simple reference implementation of `RouteTable::find`.
    fn reference_find(routes: &[HttpRoute], host: &str, path: &str) -> Option<String> {
        let segments = |text: &str| -> Vec<String> {
            text.split('/').filter(|s| !s.is_empty()).map(str::to_owned).collect()
        };
        let matching = routes.iter().rev().filter(|route| {
            let host_matches = match &route.host {
                HostPattern::Any => true,
                HostPattern::Exact(exact) => exact == host,
                HostPattern::Subdomains(suffix) => host.ends_with(&format!(".{suffix}")),
            };
            host_matches && segments(path).starts_with(&segments(&route.path))
        });
        let best = matching.max_by_key(|route| {
            let host = match &route.host {
                HostPattern::Any => 0,
                HostPattern::Subdomains(suffix) => 1 + suffix.len(),
                HostPattern::Exact(_) => usize::MAX,
            };
            (host, segments(&route.path).join("/").len())
        });
        best.map(|route| route.name.clone())
    }

    proptest! {
        #[test]
        fn matches_reference_implementation(
            rules in prop::collection::vec(("(\\*|(\\*\\.)?(a\\.|b\\.)?c)", "/((a|ab)(/b)?/?)?"), 0..8),
            host in "(a\\.|b\\.){0,2}c",
            path in "/((a|ab|b)(/b|/c){0,2}/?)?",
        ) {
            let routes: Vec<_> =
                rules.iter().enumerate().map(|(n, (host, path))| route(n, host, path)).collect();
            let table = RouteTable::new(routes.clone());
            prop_assert_eq!(find(&table, &host, &path), reference_find(&routes, &host, &path));
        }
    }
}
