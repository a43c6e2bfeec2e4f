//! The route and cluster that a request is forwarded to.

use std::sync::Arc;

use http::{HeaderValue, Uri};
use synod_registry::AddressKey;
use synod_routing::{
    BadRequestError, ClusterIndex, ErrorCause, ListenerConfig, RequestHost, RouteTimeout,
    as_matched, normalize,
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
}

impl RouteMatch {
    pub(crate) fn find(
        downstream: &Downstream,
        uri: &Uri,
        host: &HeaderValue,
    ) -> Result<Self, ErrorCause> {
        let snapshot = downstream.proxy.snapshot.load_full();
        // `OPTIONS *` has no path to normalize.
        let normalized = if uri.path() == "*" { "*".into() } else { normalize(uri.path())? };
        let path = as_matched(&normalized);
        let host = RequestHost::parse(host.to_str().map_err(|_| BadRequestError::HostInvalid)?)?;
        let no_route = || ErrorCause::NoRoute {
            host: host.name().to_owned(),
            path: path.clone().into_owned(),
        };
        let Some(ListenerConfig::Http(table)) = snapshot.config.listener(&downstream.listener)
        else {
            return Err(no_route());
        };
        let route = table.find(host.name(), &path).ok_or_else(no_route)?;
        table.check_slashes(host.name(), &normalized, route)?;
        let cluster = route.pick(downstream.proxy.random()).ok_or_else(no_route)?;
        let timeout = route.timeout;
        let counters = snapshot.counters(cluster, &route.name).clone();
        let resilience = snapshot.resilience.get(cluster, &route.spec.policies.resilience);
        Ok(Self { snapshot, cluster, timeout, counters, resilience })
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
        let route = table.routes().next()?;
        let cluster = route.targets.first()?.cluster;
        let counters = snapshot.counters(cluster, &route.name).clone();
        let resilience =
            snapshot.resilience.get(cluster, &caller.unwrap_or(&route.spec).policies.resilience);
        Some(Self { snapshot, cluster, timeout: None, counters, resilience })
    }

    /// Picks the next endpoint, round-robin.
    pub(crate) fn pick(&self) -> Result<PickedEndpoint<'_>, AttemptError> {
        self.snapshot.pick(self.cluster)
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
