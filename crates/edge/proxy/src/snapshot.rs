//! A configuration made ready for requests: with its endpoints' connections and its turns.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use synod_routing::{
    ClusterIndex, ErrorCause, ListenerConfig, RouteTable, RoutingConfig, UpstreamCluster,
};
use tokio::time::Instant;

use crate::FailedConnection;
use crate::hold::{Failed, Hope};
use crate::pool::{Bucket, Pool};
use crate::traffic::{Tally, Traffic};

/// A configuration made ready for requests.
pub(crate) struct Snapshot {
    pub(crate) config: RoutingConfig,
    /// Later ones have greater numbers.
    pub(crate) number: u64,
    balancers: Vec<Balancer>,
}

/// A cluster's connections and whose turn it is.
struct Balancer {
    buckets: Vec<Arc<Bucket>>,
    cursor: AtomicUsize,
    /// What is counted of it, for each route that leads here.
    tallies: Vec<Arc<Tally>>,
    /// Since when there has been no endpoint, after there was one.
    vacant_since: Option<Instant>,
    /// Whether another try may help when there is none.
    hope: Hope,
}

pub(crate) struct Picked<'a> {
    pub(crate) cluster: &'a UpstreamCluster,
    pub(crate) instance: &'a str,
    /// Its place in the cluster.
    pub(crate) place: usize,
    pub(crate) bucket: &'a Arc<Bucket>,
}

impl Picked<'_> {
    /// It took no connection, for this reason.
    pub(crate) fn refused(&self, reason: String) -> Failed {
        self.tell_failure();
        let (service, instance) = (self.cluster.service.clone(), self.instance.to_owned());
        let cause = ErrorCause::ConnectFailed { service, instance, reason };
        Failed { cause, hope: self.bucket.hope() }
    }

    /// Tells whoever wants to know that it failed. One that was withdrawn is known to end.
    pub(crate) fn tell_failure(&self) {
        if let Some(told) = self.bucket.on_failure() {
            let (service, instance) = (&*self.cluster.service, self.instance);
            told.tell(FailedConnection { service, instance, address: self.bucket.address() });
        }
    }

    /// It serves as many requests as it may.
    pub(crate) fn overloaded(&self) -> Failed {
        let (service, instance) = (self.cluster.service.clone(), self.instance.to_owned());
        ErrorCause::Overloaded { service, instance }.into()
    }
}

impl Snapshot {
    /// Makes `config` ready, which follows on `before`. Turns begin at `turn`, so that frequent
    /// changes do not favour the first endpoints.
    pub(crate) fn new(
        config: RoutingConfig,
        before: Option<&Self>,
        pool: &Pool,
        traffic: &Traffic,
        turn: usize,
    ) -> Self {
        let balancer = |cluster: &UpstreamCluster| {
            let vacant_since = match cluster.endpoints.is_empty() {
                true => before.and_then(|before| before.vacant_since(&cluster.service)),
                false => None,
            };
            Balancer {
                buckets: cluster
                    .endpoints
                    .iter()
                    .map(|endpoint| pool.bucket(endpoint.address, cluster.protocol))
                    .collect(),
                cursor: AtomicUsize::new(turn),
                tallies: Vec::new(),
                vacant_since,
                hope: match vacant_since {
                    Some(since) if cluster.is_being_replaced => {
                        Hope::Until(since + pool.hold_max())
                    }
                    _ => Hope::None,
                },
            }
        };
        let mut balancers: Vec<_> = config.clusters().iter().map(balancer).collect();
        let tables = config.listeners().filter_map(|listener| match listener {
            ListenerConfig::Http(table) => Some(table),
            ListenerConfig::Tcp(_) => None,
        });
        for route in tables.flat_map(RouteTable::routes) {
            for ClusterIndex(id) in route.targets.iter().map(|target| target.cluster) {
                let tallies = &mut balancers[id].tallies;
                if tallies.iter().all(|known| known.route() != route.name) {
                    tallies.push(traffic.tally(&config.clusters()[id].service, &route.name));
                }
            }
        }
        Self { config, number: before.map_or(0, |before| before.number + 1), balancers }
    }

    /// Since when a service has had no endpoint, if that begins now or did before. `None` for one that
    /// never had any.
    fn vacant_since(&self, service: &str) -> Option<Instant> {
        let place = self.config.clusters().iter().position(|cluster| cluster.service == service)?;
        let balancer = &self.balancers[place];
        if balancer.buckets.is_empty() { balancer.vacant_since } else { Some(Instant::now()) }
    }

    /// The endpoints that `newer` does without.
    pub(crate) fn without(&self, newer: &Self) -> Vec<Arc<Bucket>> {
        let kept: HashSet<_> = newer.buckets().map(Arc::as_ptr).collect();
        let mut gone: Vec<_> = self.buckets().collect();
        gone.retain(|bucket| !kept.contains(&Arc::as_ptr(bucket)));
        gone.into_iter().cloned().collect()
    }

    fn buckets(&self) -> impl Iterator<Item = &Arc<Bucket>> {
        self.balancers.iter().flat_map(|balancer| &balancer.buckets)
    }

    /// The endpoint whose turn it is.
    pub(crate) fn pick(&self, id: ClusterIndex) -> Result<Picked<'_>, Failed> {
        let cluster = self.config.cluster(id);
        let balancer = &self.balancers[id.0];
        let picked = cluster.pick(balancer.cursor.fetch_add(1, Ordering::Relaxed));
        let place = picked.map_err(|cause| Failed { cause, hope: balancer.hope })?;
        let instance = &cluster.endpoints[place].instance;
        Ok(Picked { cluster, instance, place, bucket: &balancer.buckets[place] })
    }

    /// What is counted of a cluster that was found by this route.
    pub(crate) fn tally(&self, id: ClusterIndex, route: &str) -> &Arc<Tally> {
        let mut tallies = self.balancers[id.0].tallies.iter();
        tallies.find(|tally| tally.route() == route).expect("each route has one for its targets")
    }
}
