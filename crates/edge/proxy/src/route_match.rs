//! The route and cluster that a request is forwarded to.

use std::sync::Arc;

use synod_registry::AddressKey;
use synod_routing::{
    ClusterIndex, ErrorCause, HttpRoute, ListenerConfig, RejectionKind, RouteIndex, RouteRequest,
    RouteTimeout, UpstreamCluster,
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

    /// Picks the next endpoint, round-robin.
    pub(crate) fn pick(&self, tried: &[usize]) -> Result<PickedEndpoint<'_>, AttemptError> {
        self.snapshot.pick(self.cluster, tried)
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
    pub(crate) fn endpoints_max(&self) -> usize {
        self.snapshot.config.cluster(self.cluster).endpoints.len().min(ENDPOINTS_MAX)
    }
}
