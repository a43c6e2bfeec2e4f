//! Finds the route of a request.
//!
//! A route answers to a host and a path prefix. Of those that answer, the one with the most
//! specific host wins (exact, then the longest suffix, then any), and among these the longest
//! path, as in the Kubernetes Gateway API; at a tie the first one given.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::path::{as_matched, has_path_prefix, with_decoded_slashes};
use crate::{BadRequestError, HostPattern, HttpRoute};

/// Routes, arranged for looking up.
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
            // Stable, so that the first of equals stays first.
            group.sort_by_key(|route| Reverse(route.path.trim_end_matches('/').len()));
        }
        table
    }

    /// The route for `host`, in lower case and without a port, and `path`, as it
    /// [is matched](crate::as_matched).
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

    /// Refuses a normal `path` that was found to lead to `route`, and would lead elsewhere if `%2F` were a slash.
    ///
    /// # Errors
    /// When it would.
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

    /// Every route. Of those that answer to a request, the first one wins.
    pub fn routes(&self) -> impl Iterator<Item = &HttpRoute> {
        let by_suffix = self.by_suffix.iter().flat_map(|(_, routes)| routes);
        self.exact.values().flatten().chain(by_suffix).chain(&self.any)
    }
}

/// `OPTIONS *` asks the whole host, which is what a route for `/` serves.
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

    /// Every route that answers, best by the rule as it is told.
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
