//! The `synod_zookeeper_*` metrics of a member or a daemon.

use synod_serve::MetricsPage;
use synod_zookeeper_front::ServerStats;

pub fn write(page: &mut MetricsPage, stats: &ServerStats) {
    for (name, help, value) in [
        ("synod_zookeeper_nodes", "Nodes in the tree.", stats.nodes),
        ("synod_zookeeper_ephemerals", "Ephemeral nodes in the tree.", stats.ephemerals),
        ("synod_zookeeper_data_bytes", "Size of the tree's keys and values.", stats.data_bytes),
        ("synod_zookeeper_sessions", "Sessions on all members.", stats.sessions),
    ] {
        page.gauge(name, help, value);
    }
    page.gauge("synod_zookeeper_watches", "Watches of this process's clients.", stats.watches);
    page.counter("synod_zookeeper_requests_total", "Requests received.", stats.traffic.received);
    let name = "synod_zookeeper_outstanding_requests";
    page.gauge(name, "Requests that wait for a response.", stats.outstanding());
}
