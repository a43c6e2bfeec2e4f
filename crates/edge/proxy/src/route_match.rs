//! The route and cluster that a request is forwarded to.

use std::sync::Arc;

use http::{HeaderMap, HeaderName};
use synod_registry::AddressKey;
use synod_routing::{
    ClusterIndex, ErrorCause, HttpRoute, ListenerConfig, RejectionKind, RouteIndex, RouteRequest,
    RouteTimeout, UpstreamCluster, VersionChoice,
};
use synod_spec::{Listener, Route};

use crate::balancer::PickedEndpoint;
use crate::downstream::Downstream;
use crate::hold::AttemptError;
use crate::proxy_state::ProxyState;
use crate::resilience::ResilienceState;
use crate::snapshot::ConfigSnapshot;
use crate::traffic::RouteCounters;

/// Maximum number of endpoints to try for a request that none has received.
const ENDPOINTS_MAX: usize = 3;

/// Forces a version of a rollout. Public listeners remove it, like every `Synod-*` header.
const ROLLOUT: HeaderName = HeaderName::from_static("synod-rollout");

/// The result of routing a request with the configuration that was current at the time.
pub(crate) struct RouteMatch {
    pub(crate) snapshot: Arc<ConfigSnapshot>,
    pub(crate) cluster: ClusterIndex,
    pub(crate) timeout: Option<RouteTimeout>,
    pub(crate) counters: Arc<RouteCounters>,
    pub(crate) resilience: Option<Arc<ResilienceState>>,
    index: RouteIndex,
    sticky_key: Option<Box<[u8]>>,
}

impl RouteMatch {
    /// Picks one of the route's targets.
    pub(crate) fn new(
        snapshot: &Arc<ConfigSnapshot>,
        route: &HttpRoute,
        sticky_key: Option<Box<[u8]>>,
        proxy: &ProxyState,
    ) -> Result<Self, ErrorCause> {
        let picked = match &sticky_key {
            Some(key) => route.pick_sticky(key),
            None => route.pick(proxy.random()),
        };
        let clusters = route.targets.iter().map(|target| target.cluster);
        let mut targets = clusters.zip(&snapshot.routes.get(route.index).counters);
        let Some((cluster, counters)) = targets.find(|(cluster, _)| Some(*cluster) == picked)
        else {
            return Err(ErrorCause::NoRoute {
                host: route.host.to_string(),
                path: route.path.clone(),
            });
        };
        Ok(Self {
            snapshot: snapshot.clone(),
            cluster,
            timeout: route.timeout,
            counters: counters.clone(),
            resilience: snapshot.resilience.get(cluster, &route.spec.policies.resilience),
            index: route.index,
            sticky_key,
        })
    }

    /// Routes a held request with the newest configuration.
    ///
    /// Policies consume credentials and rewrite the request, so they cannot run twice. A request
    /// that would need other policies than those it has passed is refused.
    pub(crate) fn reroute(
        &self,
        downstream: &Downstream,
        request: &RouteRequest<'_>,
    ) -> Result<Self, ErrorCause> {
        let snapshot = downstream.proxy.snapshot.load_full();
        let old = &self.snapshot.config.routes()[self.index.0];
        let route = if old.spec.is_plain() {
            Some(snapshot.resolve(&downstream.listener, request)?).filter(|new| new.spec.is_plain())
        } else {
            let index = snapshot.routes.index_of(&old.full_name());
            index.map(|index| &snapshot.config.routes()[index.0]).filter(|new| {
                let retargeted = Route { to: new.spec.to.clone(), ..Route::clone(&old.spec) };
                new.unavailable.is_none() && *new.spec == retargeted
            })
        };
        let reason = "the route changed while the request waited for an instance; send it again";
        let route = route.ok_or(RejectionKind::Unavailable.because(reason))?;
        Self::new(&snapshot, route, self.sticky_key.clone(), &downstream.proxy)
    }

    /// Returns the route of a service's own address, with the resilience settings of `caller`.
    pub(crate) fn for_call(
        proxy: &ProxyState,
        app: &str,
        target: &Listener,
        caller: Option<&Route>,
    ) -> Option<Self> {
        let snapshot = proxy.snapshot.load_full();
        let listener = AddressKey::service(app, &target.service, &target.port).to_string();
        let ListenerConfig::Http(table) = snapshot.config.listener(&listener)? else { return None };
        let route = table.routes().find(|route| route.name.is_empty())?;
        let cluster = route.targets.first()?.cluster;
        let index = route.index;
        let counters = snapshot.routes.get(index).counters.first()?.clone();
        let resilience =
            snapshot.resilience.get(cluster, &caller.unwrap_or(&route.spec).policies.resilience);
        Some(Self {
            snapshot,
            cluster,
            timeout: None,
            counters,
            resilience,
            index,
            sticky_key: None,
        })
    }

    pub(crate) fn choose_version(&self, headers: &HeaderMap) -> VersionChoice {
        let header = self.upstream().split.as_ref().and_then(|_| headers.get(ROLLOUT));
        let forced = header.and_then(|value| VersionChoice::from_header(value.as_bytes()));
        forced.unwrap_or_else(|| {
            self.snapshot.choose_version(self.cluster, self.sticky_key.as_deref())
        })
    }

    /// Picks the next endpoint, round-robin.
    pub(crate) fn pick(
        &self,
        choice: VersionChoice,
        tried: &[usize],
    ) -> Result<PickedEndpoint<'_>, AttemptError> {
        self.snapshot.pick(self.cluster, choice, tried)
    }

    pub(crate) fn upstream(&self) -> &UpstreamCluster {
        self.snapshot.config.cluster(self.cluster)
    }

    pub(crate) fn service(&self) -> &str {
        &self.snapshot.config.cluster(self.cluster).service
    }

    /// Returns the instance ID of the cluster's endpoint at `index`.
    pub(crate) fn instance(&self, index: usize) -> &str {
        &self.snapshot.config.cluster(self.cluster).endpoints[index].instance
    }

    /// Returns the error for an upstream response that cannot be forwarded.
    pub(crate) fn invalid_response(&self, reason: String) -> ErrorCause {
        let service = self.service().to_owned();
        ErrorCause::UpstreamFailed { service, instance: "the instance".into(), reason }
    }

    /// Returns the number of endpoints that may be tried.
    pub(crate) fn endpoints_max(&self, choice: VersionChoice) -> usize {
        match self.upstream().split {
            // The other version comes after all endpoints of the chosen one.
            Some(_) => self.snapshot.candidate_count(self.cluster, choice),
            None => self.upstream().endpoints.len().min(ENDPOINTS_MAX),
        }
    }
}
