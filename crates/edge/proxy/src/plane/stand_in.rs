//! Says why nobody serves.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use synod_routing::{
    ClusterIndex, HostPattern, HttpRoute, ListenerConfig, RouteTable, RouteTarget, RoutingConfig,
    UpstreamCluster, UpstreamProtocol,
};
use synod_task::Tasks;

use crate::{Inherited, Options, Proxy};

/// Answers every request with 503 and the reason, and closes other connections, until it is dropped.
pub struct StandIn {
    proxy: Proxy,
}

impl StandIn {
    /// Accepts what waits at these listeners, of which some speak no HTTP.
    pub(super) fn start(
        listeners: Inherited,
        tcp: &BTreeSet<String>,
        reason: &str,
        tasks: &Tasks,
    ) -> io::Result<Self> {
        let nobody = ClusterIndex(0);
        let entry = |name: &String| {
            let listener = match tcp.contains(name) {
                true => ListenerConfig::Tcp(nobody),
                false => ListenerConfig::Http(RouteTable::new([everything(nobody)])),
            };
            (name.clone(), listener)
        };
        let entries: BTreeMap<_, _> = listeners.keys().map(entry).collect();
        let cluster = UpstreamCluster {
            service: "gateway".to_owned(),
            protocol: UpstreamProtocol::Http1,
            endpoints: Vec::new(),
            unready_reasons: vec![reason.to_owned()],
            is_being_replaced: false,
            draining: Vec::new(),
        };
        let config =
            RoutingConfig::new(0, entries, vec![cluster]).expect("the only cluster is there");
        let proxy =
            Proxy::start([], config, Options::default(), tasks).map_err(|error| error.source)?;
        for (name, socket) in listeners {
            proxy.accept_on(&name, socket)?;
        }
        Ok(Self { proxy })
    }

    /// Accepts nothing more, and completes when the connections that it has accepted have ended. Dropping it instead
    /// resets those whose request it has not read yet.
    pub async fn retire(self) {
        self.proxy.retire().await;
    }
}

fn everything(cluster: ClusterIndex) -> HttpRoute {
    HttpRoute {
        name: "gateway".to_owned(),
        host: HostPattern::Any,
        path: "/".to_owned(),
        targets: vec![RouteTarget { cluster, weight: 1 }],
        timeout: None,
    }
}
