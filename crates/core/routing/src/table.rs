//! Finds the route of a request.
//!
//! As in the Kubernetes Gateway API, the most specific host wins (exact, then longest suffix, then
//! any), then an exact path, the longest prefix, a method, the most headers, and the most query
//! parameters. A literal segment wins over a capture. Ties go to the first route.
//!
//! Each host has a tree of path segments, so a lookup does not depend on the number of routes.

use std::cmp::Reverse;

use crate::host_map::{HostMap, TextMap};
use crate::path::{as_matched, normalize, with_decoded_slashes};
use crate::{BadRequestError, HostPattern, HttpRoute, RouteError, RouteRequest};

/// The routes of a listener.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RouteTable {
    /// In order of precedence.
    pub(crate) routes: Vec<HttpRoute>,
    hosts: HostMap<PathNode>,
}

impl RouteTable {
    #[must_use]
    pub fn new(routes: impl IntoIterator<Item = HttpRoute>) -> Self {
        let mut routes: Vec<_> = routes.into_iter().collect();
        // The sort is stable, so ties go to the first route.
        routes.sort_by_cached_key(|route| {
            let literals: Vec<_> = route.segments().map(|segment| segment.is_some()).collect();
            let path = (route.spec.conditions.exact, literals.len(), literals);
            let host = (Reverse(route.host.specificity()), route.host.to_string());
            (host, Reverse((path, route.condition_rank())))
        });
        let mut hosts = HostMap::<PathNode>::default();
        for (position, route) in routes.iter().enumerate() {
            hosts.entry(&route.host).insert(route, position);
        }
        Self { routes, hosts }
    }

    /// Creates the table of a route's stable address, which ignores the host.
    #[must_use]
    pub fn for_any_host(route: HttpRoute) -> Self {
        let mut hosts = HostMap::<PathNode>::default();
        hosts.entry(&HostPattern::Any).insert(&route, 0);
        Self { routes: vec![route], hosts }
    }

    /// Returns the route that serves `request`.
    ///
    /// # Errors
    /// Fails if the path is ambiguous, if no available route matches, or if the request would
    /// bypass the policies of another route.
    pub fn resolve(&self, request: &RouteRequest<'_>) -> Result<&HttpRoute, RouteError> {
        // `OPTIONS *` addresses the whole host, so it counts as `/`.
        let normalized = normalize(if request.path == "*" { "/" } else { request.path })?;
        let path = as_matched(&normalized);
        let Some(position) = self.find(request, &path) else {
            return Err(RouteError::NoRoute { host: request.host.into(), path: path.into() });
        };
        if let Some(decoded) = with_decoded_slashes(&normalized)
            && self.find(request, &as_matched(&decoded)) != Some(position)
        {
            return Err(BadRequestError::EscapeForbidden.into());
        }
        let route = &self.routes[position];
        if let Some(reason) = route.unavailable.clone() {
            return Err(RouteError::Unavailable { route: route.full_name(), reason });
        }
        if !route.protected.is_empty() {
            route.check_protection(request)?;
        }
        Ok(route)
    }

    /// Returns all routes in order of precedence.
    pub fn routes(&self) -> impl Iterator<Item = &HttpRoute> {
        self.routes.iter()
    }

    fn find(&self, request: &RouteRequest<'_>, path: &str) -> Option<usize> {
        let is_met = |position: &usize| request.meets(&self.routes[*position].spec);
        self.hosts.matching(request.host).find_map(|root| root.find(path, &is_met))
    }
}

/// The positions of the routes for one path, and the nodes of longer paths.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct PathNode {
    exact: Vec<usize>,
    prefix: Vec<usize>,
    literals: TextMap<PathNode>,
    capture: Option<Box<PathNode>>,
}

impl PathNode {
    fn insert(&mut self, route: &HttpRoute, position: usize) {
        let node = route.segments().fold(self, |node, segment| match segment {
            Some(literal) => node.literals.entry(literal.to_owned()).or_default(),
            None => node.capture.get_or_insert_default(),
        });
        match route.spec.conditions.exact {
            true => node.exact.push(position),
            false => node.prefix.push(position),
        }
    }

    /// Returns the lowest position that matches. `rest` is the part of the path below this node.
    fn find(&self, rest: &str, is_met: &impl Fn(&usize) -> bool) -> Option<usize> {
        let specific = match rest.strip_prefix('/') {
            None => self.exact.iter().copied().find(is_met),
            Some(tail) => {
                let end = tail.bytes().position(|byte| byte == b'/').unwrap_or(tail.len());
                let (segment, rest) = tail.split_at(end);
                let capture = self.capture.as_deref().filter(|_| !segment.is_empty());
                let children = self.literals.get(segment).into_iter().chain(capture);
                children.filter_map(|child| child.find(rest, is_met)).min()
            }
        };
        specific.or_else(|| self.prefix.iter().copied().find(is_met))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn route(n: usize, host: &str, path: &str) -> HttpRoute {
        let host = HostPattern::parse(host);
        HttpRoute { name: n.to_string(), host, path: path.into(), ..HttpRoute::default() }
    }

    fn find(table: &RouteTable, host: &str, path: &str) -> Option<String> {
        let headers = &http::HeaderMap::new();
        let request = RouteRequest { method: "GET", host, path, query: None, headers };
        table.resolve(&request).ok().map(|route| route.name.clone())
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

    #[test]
    fn only_aggregates_capture_segments() {
        let action = synod_spec::RouteAction::Aggregate([].into());
        let spec = synod_spec::Route { action, ..Default::default() }.into();
        let page = HttpRoute { spec, ..route(0, "a", "/{kind}/{id}") };
        let table = RouteTable::new([page, route(1, "a", "/x/{id}"), route(2, "a", "/x")]);
        for (path, expected) in [("/x/7", "0"), ("/x/{id}", "1"), ("/x/", "2")] {
            assert_eq!(find(&table, "a", path).as_deref(), Some(expected), "{path}");
        }
    }

    #[test]
    fn examines_one_of_many_routes() {
        let routes = (0..10_000).map(|n| route(n, &format!("*.h{}", n % 100), &format!("/{n}")));
        let table = RouteTable::new(routes);
        let examined = std::cell::Cell::new(0);
        for root in table.hosts.matching("a.h42") {
            root.find("/9942/x", &|_| {
                examined.set(examined.get() + 1);
                false
            });
        }
        assert_eq!(examined.get(), 1);
    }

    /// A simple reference implementation of `RouteTable::resolve`.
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
