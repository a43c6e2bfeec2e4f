//! Keeps requests from reaching a protected path of a service through a laxer route.
//!
//! Routes match strictly, but many servers read `/Admin` or `/admin.` as `/admin`, and `HEAD` as
//! `GET`. A rewrite, another host or a route's stable address can also lead to `/admin`. Each
//! request is therefore checked a second time, as its service may read it: after the rewrite, in
//! its most lenient interpretation, and against all protected routes to that service.
//!
//! A route that is more specific than the protected one is a deliberate exception. It holds only
//! for requests that spell it exactly.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::sync::Arc;

use http::HeaderMap;
use synod_spec::{Listener, Policies};

use crate::host_map::{HostMap, TextMap};
use crate::path::{as_matched, percent_decode};
use crate::{HttpRoute, RouteError, RouteRequest};

/// The protected routes to one cluster.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ProtectedPaths {
    /// By the [lenient] form of the path that the service sees.
    groups: TextMap<ProtectedGroup>,
    path_len_max: usize,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct ProtectedGroup {
    routes: Vec<Arc<HttpRoute>>,
    /// The same routes, by the path and host that clients use.
    by_address: TextMap<HostMap<Vec<Arc<HttpRoute>>>>,
}

impl ProtectedPaths {
    pub(crate) fn insert(&mut self, route: Arc<HttpRoute>) {
        let path = lenient(route.upstream_path()).into_owned();
        self.path_len_max = self.path_len_max.max(path.len());
        let group = self.groups.entry(path).or_default();
        let hosts = group.by_address.entry(route.path.trim_end_matches('/').into()).or_default();
        hosts.entry(&route.host).push(Arc::clone(&route));
        group.routes.push(route);
    }

    /// Returns a route whose policies the request bypasses if the service reads it as `path`.
    fn bypassed(&self, upstream: &UpstreamRequest<'_>, path: &str) -> Option<&Arc<HttpRoute>> {
        if path.split('/').any(|name| name == "..") {
            // Whether the service resolves this is unknown, so it may lead anywhere.
            let mut routes = self.groups.values().flat_map(|group| &group.routes);
            return routes.find(|other| upstream.bypasses(other));
        }
        let ends = path.match_indices('/').map(|(at, _)| at).chain([path.len()]);
        ends.take_while(|&end| end <= self.path_len_max).find_map(|end| {
            let order = upstream.declared_len.map_or(Ordering::Greater, |len| end.cmp(&len));
            let is_bypassed = |other: &HttpRoute| {
                let is_exact = other.spec.conditions.exact || other.spec.rewrite.path.is_some();
                (end == path.len() || !is_exact) && upstream.bypasses(other)
            };
            let group = self.groups.get(&path[..end])?;
            match order {
                Ordering::Less => None,
                Ordering::Equal => group.outranking(upstream).find(|other| is_bypassed(other)),
                Ordering::Greater => group.routes.iter().find(|other| is_bypassed(other)),
            }
        })
    }
}

impl ProtectedGroup {
    /// Returns the routes that take precedence over one that leads to the same path.
    fn outranking<'a>(
        &'a self,
        upstream: &UpstreamRequest<'_>,
    ) -> impl Iterator<Item = &'a Arc<HttpRoute>> {
        let UpstreamRequest { route, request, .. } = *upstream;
        let path = route.path.trim_end_matches('/');
        let hosts = self.by_address.get(path).into_iter();
        let siblings = hosts.flat_map(|map| map.matching(request.host).chain(map.get(&route.host)));
        let rank = move |route: &HttpRoute| {
            // A stable address also serves hosts that its route does not match.
            let host = route.host.matches(request.host).then(|| route.host.specificity());
            (host, route.spec.conditions.exact, route.condition_rank())
        };
        // Names break ties. Routes that differ only in their methods do not compete.
        let wins_tie = |other: &HttpRoute| {
            other.name < route.name && !matches!(other.condition_rank(), (_, 0, 0))
        };
        let outranks =
            move |other: &HttpRoute| (rank(other), wins_tie(other)) > (rank(route), false);
        // An open route must not become a second name for a restricted path.
        let Policies { auth, allow, .. } = &route.spec.policies;
        let is_open = auth.is_none() && allow.is_empty() && !route.targets.is_empty();
        let aliases = self.routes.iter().take_while(move |_| is_open).filter(move |other| {
            restricts_access(&other.spec.policies) && other.path.trim_end_matches('/') != path
        });
        siblings.flatten().filter(move |other| outranks(other)).chain(aliases)
    }
}

/// A request as `route` sends it to a service.
struct UpstreamRequest<'a> {
    route: &'a HttpRoute,
    request: RouteRequest<'a>,
    /// The length of the lenient prefix that the route declares, if the request spells it exactly.
    declared_len: Option<usize>,
}

impl UpstreamRequest<'_> {
    fn bypasses(&self, other: &HttpRoute) -> bool {
        // Limits hold for their own host. A service's built-in host name stays open for developers.
        let is_in_scope = other.host.matches(self.request.host)
            || other.host == self.route.host
            || restricts_access(&other.spec.policies) && !self.route.is_service_route();
        is_in_scope
            && self.request.may_meet(&other.spec.conditions)
            && !includes(&self.route.spec.policies, &other.spec.policies)
    }

    fn check(&self, protected: &ProtectedPaths) -> Result<(), RouteError> {
        let path = self.request.path;
        let bypassed = protected.bypassed(self, &lenient(path)).or_else(|| {
            // A server may drop parameters before it decodes the `%2F` in them.
            path.contains(';').then(|| protected.bypassed(self, &lenient(&as_matched(path))))?
        });
        bypassed.map_or(Ok(()), |other| Err(RouteError::Protected { route: other.full_name() }))
    }
}

impl HttpRoute {
    /// Returns whether a policy of the route can refuse requests.
    #[must_use]
    pub fn is_protected(&self) -> bool {
        !includes(&Policies::default(), &self.spec.policies)
    }

    /// Checks that a request that matched this route bypasses no other route's policies.
    pub(crate) fn check_protection(&self, request: &RouteRequest<'_>) -> Result<(), RouteError> {
        let rewritten = self.rewrite_path(request.path);
        let path = rewritten.as_deref().unwrap_or(request.path);
        let declared = self.upstream_path().trim_end_matches('/');
        // Only the case of escapes can differ in a path that matched.
        let is_spelled_exactly =
            path.split_at_checked(declared.len()).is_some_and(|(head, rest)| {
                head.eq_ignore_ascii_case(declared)
                    && (matches!(rest, "" | "/")
                        || rest.starts_with('/') && !self.spec.conditions.exact)
            }) && !request.may_contradict(&self.spec.conditions);
        let upstream = UpstreamRequest {
            route: self,
            request: RouteRequest { host: request.host.trim_end_matches('.'), path, ..*request },
            declared_len: is_spelled_exactly.then(|| lenient(declared).len()),
        };
        let mut protected = self.targets.iter().filter_map(|to| self.protected.get(&to.cluster));
        protected.try_for_each(|protected| upstream.check(protected))
    }

    /// Checks `target`, the path and query of an aggregate's `call` with its values filled in.
    ///
    /// # Errors
    /// Fails if the values lead to a path that another route protects.
    pub fn check_call(&self, call: &Listener, target: &str) -> Result<(), RouteError> {
        let protected = self.call_cluster(call).and_then(|cluster| self.protected.get(&cluster));
        let Some(protected) = protected else { return Ok(()) };
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let headers = &HeaderMap::new();
        let request = RouteRequest { method: "GET", host: "", path, query: Some(query), headers };
        let declared = call.path.split(['{', '?']).next().map(|literal| lenient(literal).len());
        UpstreamRequest { route: self, request, declared_len: declared }.check(protected)
    }

    fn upstream_path(&self) -> &str {
        let rewrite = &self.spec.rewrite;
        rewrite.prefix.as_ref().or(rewrite.path.as_ref()).unwrap_or(&self.path)
    }
}

fn restricts_access(policies: &Policies) -> bool {
    policies.auth.is_some() || !policies.allow.is_empty() || !policies.deny.is_empty()
}

/// Returns whether `own` has each policy of `other` that can refuse a request.
fn includes(own: &Policies, other: &Policies) -> bool {
    (other.auth.is_none() || own.auth == other.auth)
        && (other.allow.is_empty() || own.allow == other.allow)
        && other.deny.iter().all(|range| own.deny.contains(range))
        && other.rates.iter().all(|rate| own.rates.contains(rate))
        && own.concurrency.unwrap_or(u32::MAX) <= other.concurrency.unwrap_or(u32::MAX)
        && own.max_body.unwrap_or(u64::MAX) <= other.max_body.unwrap_or(u64::MAX)
}

/// Returns `path` decoded twice and in lowercase, without empty segments, parameters, surrounding
/// spaces or trailing dots. The root is empty.
fn lenient(path: &str) -> Cow<'_, str> {
    let path = path.trim_end_matches('/');
    let is_plain = |name: &str| {
        !name.is_empty()
            && !name.ends_with('.')
            && name
                .bytes()
                .all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' | b'.'))
    };
    if path.split('/').skip(1).all(is_plain) {
        return Cow::Borrowed(if path == "*" { "" } else { path });
    }
    let decoded = percent_decode(&percent_decode(path.as_bytes()));
    // The detour through uppercase also folds letters such as the dotless i.
    let folded = String::from_utf8_lossy(&decoded).to_uppercase().to_lowercase();
    let is_blank = |c: char| c.is_whitespace() || c.is_control() || c == '\u{fffd}';
    let names = folded.split(['/', '\\']).map(|segment| {
        match segment.split([';', '?', '#']).next().unwrap_or_default().trim_matches(is_blank) {
            ".." => "..",
            name => name.trim_end_matches(|c| c == '.' || is_blank(c)),
        }
    });
    names.filter(|name| !name.is_empty()).flat_map(|name| ["/", name]).collect()
}

#[cfg(test)]
mod tests;
