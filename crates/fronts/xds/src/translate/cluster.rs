//! Builds clusters and their endpoints.
//!
//! Only the plain processes of this node are listed directly. The port's stable address stands for
//! all other instances, so clients need no keys. It also stands in while no instance is ready,
//! because the gateway holds requests during a restart and explains a failure.

use std::net::SocketAddr;
use std::time::Duration;

use synod_routing::{ClusterIndex, EndpointAddress, HttpRoute, UpstreamCluster, UpstreamProtocol};
use synod_spec::{Balance, Breaker, Resilience};

use super::Translator;
use crate::XdsClientKind;
use crate::proto::{
    Any, CircuitBreakers, Cluster, ClusterLoadAssignment, CommonLbConfig, ConfigSource,
    EdsClusterConfig, Endpoint, ExplicitHttpConfig, HTTP_PROTOCOL_OPTIONS, HttpProtocolOptions,
    LbEndpoint, Locality, LocalityLbEndpoints, OutlierDetection, Percent, ProtocolOptionsEntry,
    RetryBudget, Thresholds,
};
use crate::resource::{XdsResource, XdsType};
use crate::routing::{NodeRouting, StablePort};

const EDS: u32 = 3;
const ROUND_ROBIN: u32 = 0;
const LEAST_REQUEST: u32 = 1;
/// Replaces the clients' default limit of 1,024 requests, which the gateway does not have.
const UNLIMITED: Option<u32> = Some(i32::MAX.unsigned_abs());

/// The endpoints of a cluster.
struct EndpointPlan {
    direct: Vec<SocketAddr>,
    /// The weight of the stable address, where an instance has 1. Zero if it is not needed.
    stable_weight: u32,
}

impl EndpointPlan {
    fn new(routing: &NodeRouting, port: &StablePort) -> Self {
        let UpstreamCluster { endpoints, split, .. } = routing.config.cluster(port.cluster);
        // The gateway weights and counts the requests of a rollout.
        if split.is_some() {
            return Self { direct: Vec::new(), stable_weight: 1 };
        }
        let best = endpoints.iter().map(|endpoint| endpoint.priority).min();
        let used = endpoints.iter().filter(|endpoint| Some(endpoint.priority) == best);
        let direct = used.clone().filter_map(|endpoint| match endpoint.address {
            EndpointAddress::Direct(at) if at.ip().is_loopback() && !port.is_meshed => Some(at),
            _ => None,
        });
        let (mut direct, count): (Vec<_>, _) = (direct.collect(), used.count().max(1));
        // The stable address balances over all instances, so a direct one gets a double share.
        let stable_weight = if direct.len() == count { 0 } else { weight(count) };
        // gRPC rejects a repeated address.
        direct.sort_unstable();
        direct.dedup();
        Self { direct, stable_weight }
    }
}

/// Returns the instances that clients call without the gateway.
pub(crate) fn direct_instances(routing: &NodeRouting) -> impl Iterator<Item = SocketAddr> {
    routing.ports.iter().flat_map(|port| EndpointPlan::new(routing, port).direct)
}

impl Translator<'_> {
    pub(super) fn uses_stable_address(&self, id: ClusterIndex) -> bool {
        EndpointPlan::new(self.routing, &self.routing.ports[id.0]).stable_weight > 0
    }

    /// Adds the cluster for a target of `route`, and returns its name. A route that overrides the
    /// cluster's settings gets a copy.
    pub(super) fn add_target(&mut self, id: ClusterIndex, route: &HttpRoute) -> String {
        let own = &route.spec.policies.resilience;
        let shared = &self.routing.config.cluster(id).resilience;
        let settings = Resilience {
            retry: own.retry.clone().or_else(|| shared.retry.clone()),
            deadline: shared.deadline,
            breaker: own.breaker.or(shared.breaker),
            balance: own.balance.or(shared.balance),
        };
        let suffix = if settings == *shared { String::new() } else { format!("@{}", route.name) };
        self.add_cluster(
            id,
            &suffix,
            &settings,
            EndpointPlan::new(self.routing, &self.routing.ports[id.0]),
        )
    }

    /// Adds a cluster with only the port's stable address, and returns its name.
    pub(super) fn add_stable_address(&mut self, id: ClusterIndex) -> String {
        let plan = EndpointPlan { direct: Vec::new(), stable_weight: 1 };
        self.add_cluster(id, "/stable", &Resilience::default(), plan)
    }

    fn add_cluster(
        &mut self,
        id: ClusterIndex,
        suffix: &str,
        settings: &Resilience,
        plan: EndpointPlan,
    ) -> String {
        let upstream = self.routing.config.cluster(id);
        let name = format!("{}/{}{suffix}", upstream.service, upstream.port);
        if !self.output.clusters.contains_key(&name) {
            let cluster = cluster(&name, upstream.protocol, settings, self.output.kind);
            let cluster = XdsResource::new(XdsType::Cds, &cluster, Vec::new());
            self.output.clusters.insert(name.clone(), cluster);
            let endpoints = load_assignment(&name, &plan, self.routing.ports[id.0].address);
            let endpoints = XdsResource::new(XdsType::Eds, &endpoints, plan.direct);
            self.output.endpoints.insert(name.clone(), endpoints);
        }
        name
    }
}

fn cluster(
    name: &str,
    protocol: UpstreamProtocol,
    settings: &Resilience,
    kind: XdsClientKind,
) -> Cluster {
    let is_envoy = kind == XdsClientKind::Envoy;
    let http2 = (is_envoy && protocol == UpstreamProtocol::Http2).then(|| {
        let explicit = ExplicitHttpConfig { http2_protocol_options: Some(()) };
        let options = HttpProtocolOptions { explicit_http_config: Some(explicit) };
        let value = Some(Any::new(HTTP_PROTOCOL_OPTIONS, &options));
        ProtocolOptionsEntry { key: HTTP_PROTOCOL_OPTIONS.into(), value }
    });
    let budget_percent = settings.retry.as_ref().map_or(100, |retry| retry.budget_percent.min(100));
    let thresholds = Thresholds {
        max_connections: UNLIMITED,
        max_pending_requests: UNLIMITED,
        max_requests: UNLIMITED,
        retry_budget: Some(RetryBudget {
            budget_percent: Some(Percent { value: budget_percent.into() }),
            min_retry_concurrency: Some(10),
        }),
    };
    let by_latency = is_envoy && settings.balance == Some(Balance::Latency);
    Cluster {
        name: name.to_owned(),
        discovery_type: EDS,
        eds_cluster_config: Some(EdsClusterConfig { eds_config: Some(ConfigSource::ADS) }),
        lb_policy: if by_latency { LEAST_REQUEST } else { ROUND_ROBIN },
        circuit_breakers: Some(CircuitBreakers { thresholds: vec![thresholds] }),
        outlier_detection: settings.breaker.map(|breaker| outlier_detection(breaker, kind)),
        // Otherwise Envoy ignores ejections once they exceed half of the endpoints.
        common_lb_config: Some(CommonLbConfig {
            healthy_panic_threshold: Some(Percent::default()),
        }),
        typed_extension_protocol_options: http2.into_iter().collect(),
    }
}

fn outlier_detection(breaker: Breaker, kind: XdsClientKind) -> OutlierDetection {
    let common = OutlierDetection {
        interval: Some(Duration::from_secs(1).into()),
        base_ejection_time: Some(breaker.eject.into()),
        max_ejection_time: Some(breaker.eject.saturating_mul(8).into()),
        max_ejection_percent: Some(breaker.max_ejected_percent),
        enforcing_success_rate: Some(0),
        ..OutlierDetection::default()
    };
    match kind {
        XdsClientKind::Envoy => {
            OutlierDetection { consecutive_5xx: Some(breaker.failures), ..common }
        }
        // gRPC does not count consecutive failures. It ejects after an interval of only failures.
        XdsClientKind::Grpc => OutlierDetection {
            failure_percentage_threshold: Some(99),
            enforcing_failure_percentage: Some(100),
            failure_percentage_minimum_hosts: Some(2),
            failure_percentage_request_volume: Some(breaker.failures),
            ..common
        },
    }
}

/// Sets the weights twice, because Envoy reads those of endpoints and gRPC those of localities.
fn load_assignment(
    name: &str,
    plan: &EndpointPlan,
    stable: Option<SocketAddr>,
) -> ClusterLoadAssignment {
    let groups = [(&plan.direct[..], 1), (stable.as_slice(), plan.stable_weight)];
    let groups = groups.into_iter().filter(|(all, each)| !all.is_empty() && *each > 0);
    // gRPC's C core keeps reconnecting to the addresses of a removed locality, and fails calls if
    // it returns during a backoff. So the first one stays, and the second has no instances.
    let groups = groups.zip(["first", "second"]).map(|((addresses, each), locality)| {
        let endpoints = addresses.iter().map(|&address| LbEndpoint {
            endpoint: Some(Endpoint { address: Some(address.into()) }),
            load_balancing_weight: Some(each),
        });
        LocalityLbEndpoints {
            locality: Some(Locality { sub_zone: locality.into() }),
            lb_endpoints: endpoints.collect(),
            load_balancing_weight: Some(each * weight(addresses.len())),
        }
    });
    ClusterLoadAssignment { cluster_name: name.to_owned(), endpoints: groups.collect() }
}

fn weight(count: usize) -> u32 {
    u32::try_from(count).expect("a service has few instances")
}
