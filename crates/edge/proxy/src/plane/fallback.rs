//! Serves error responses while no data plane is running.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use synod_routing::{
    ClusterIndex, HostPattern, HttpRoute, ListenerConfig, RouteTable, RouteTarget, RoutingConfig,
    UpstreamCluster, UpstreamProtocol,
};
use synod_task::Tasks;

use crate::proxy::config_name;
use crate::{InheritedListeners, Proxy, ProxyOptions};

/// Responds to every request with 503 and a reason, and closes non-HTTP connections, until dropped.
pub struct FallbackProxy {
    proxy: Proxy,
}

impl FallbackProxy {
    /// Starts accepting on `listeners`. `tcp` names those that do not use HTTP.
    pub(super) fn start(
        listeners: InheritedListeners,
        tcp: &BTreeSet<String>,
        reason: &str,
        tasks: &Tasks,
    ) -> io::Result<Self> {
        let empty_cluster = ClusterIndex(0);
        let entry = |name: &String| {
            let listener = match tcp.contains(name) {
                true => ListenerConfig::Tcp(empty_cluster),
                false => ListenerConfig::Http(RouteTable::new([catch_all_route(empty_cluster)])),
            };
            (config_name(name), listener)
        };
        let entries: BTreeMap<_, _> = listeners.keys().map(entry).collect();
        let cluster = UpstreamCluster {
            service: "gateway".to_owned(),
            protocol: UpstreamProtocol::Http1,
            endpoints: Vec::new(),
            unready_reasons: vec![reason.to_owned()],
            is_being_replaced: false,
            split: None,
            port: String::new(),
            resilience: synod_spec::Resilience::default(),
            draining: Vec::new(),
        };
        let config =
            RoutingConfig::new(0, entries, vec![cluster]).expect("the only cluster exists");
        let proxy = Proxy::start([], config, ProxyOptions::default(), tasks)
            .map_err(|error| error.source)?;
        for (name, socket) in listeners {
            proxy.accept_on(&name, socket)?;
        }
        Ok(Self { proxy })
    }

    /// Stops accepting, and waits for the accepted connections to close. Dropping the proxy instead
    /// resets connections whose request is still unread.
    pub async fn retire(self) {
        self.proxy.retire().await;
    }
}

fn catch_all_route(cluster: ClusterIndex) -> HttpRoute {
    HttpRoute {
        name: "gateway".to_owned(),
        host: HostPattern::Any,
        path: "/".to_owned(),
        targets: vec![RouteTarget { cluster, weight: 1 }],
        ..HttpRoute::default()
    }
}
