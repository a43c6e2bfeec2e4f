//! The counters and compiled policies of each route in a configuration.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use synod_auth::{AuthCache, CONSUMER_HEADER};
use synod_routing::{HttpRoute, RouteIndex, RouteTarget, RoutingConfig};

use crate::GatewayCredentials;
use crate::policy_chain::PolicyChain;
use crate::traffic::{RouteCounters, TrafficCounters};

pub(crate) struct RouteRuntimes {
    routes: Vec<RouteRuntime>,
    /// The routes that have a chain, by full name.
    by_name: HashMap<String, RouteIndex>,
    auth_cache: Arc<AuthCache>,
}

pub(crate) struct RouteRuntime {
    /// One entry per target.
    pub(crate) counters: Vec<Arc<RouteCounters>>,
    /// `None` for a plain route.
    pub(crate) chain: Option<Result<Arc<PolicyChain>, String>>,
    /// `None` if no route of the app authenticates.
    pub(crate) identity_headers: Option<Arc<[String]>>,
}

impl RouteRuntimes {
    pub(crate) fn new(
        config: &RoutingConfig,
        credentials: &GatewayCredentials,
        previous: Option<&Self>,
        traffic: &TrafficCounters,
    ) -> Self {
        let auth_cache = previous.map(|previous| previous.auth_cache.clone()).unwrap_or_default();
        let identity_headers = identity_headers(config.routes());
        let mut by_name = HashMap::new();
        let runtime = |route: &HttpRoute| {
            let chain = (!route.spec.is_plain()).then(|| {
                let name = route.full_name();
                let previous = previous.and_then(|previous| previous.chain(&name));
                by_name.insert(name, route.index);
                PolicyChain::compile(route, credentials, &auth_cache, traffic, previous)
                    .map_err(|error| error.to_string())
            });
            let counters = |target: &RouteTarget| {
                traffic.counters(&config.cluster(target.cluster).service, &route.name)
            };
            RouteRuntime {
                counters: route.targets.iter().map(counters).collect(),
                chain,
                identity_headers: identity_headers.get(&*route.app).cloned(),
            }
        };
        let routes = config.routes().iter().map(runtime).collect();
        Self { routes, by_name, auth_cache }
    }

    pub(crate) fn get(&self, index: RouteIndex) -> &RouteRuntime {
        &self.routes[index.0]
    }

    /// Finds a route that is not plain.
    pub(crate) fn index_of(&self, full_name: &str) -> Option<RouteIndex> {
        self.by_name.get(full_name).copied()
    }

    fn chain(&self, full_name: &str) -> Option<&Arc<PolicyChain>> {
        self.get(self.index_of(full_name)?).chain.as_ref()?.as_ref().ok()
    }
}

/// Returns the headers in which authentication passes identity on, by app. A service cannot tell
/// which route a request took, so no route of the app may accept them from a client.
fn identity_headers(routes: &[HttpRoute]) -> HashMap<&str, Arc<[String]>> {
    let mut by_app = HashMap::<&str, BTreeSet<String>>::new();
    for route in routes {
        let Some(auth) = &route.spec.policies.auth else { continue };
        let claims = auth.jwt.iter().flat_map(|jwt| jwt.headers.keys());
        let copied = auth.forward.iter().flat_map(|forward| &forward.headers);
        // Forward-auth may replace these two, but they also carry the client's credentials.
        let names = claims
            .chain(copied)
            .filter(|name| !matches!(name.as_str(), "authorization" | "cookie"));
        let reserved =
            by_app.entry(&route.app).or_insert_with(|| [CONSUMER_HEADER.to_string()].into());
        reserved.extend(names.cloned());
    }
    by_app.into_iter().map(|(app, names)| (app, names.into_iter().collect())).collect()
}
