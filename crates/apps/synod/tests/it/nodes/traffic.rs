//! Tests requests from one node to the instances on others.

use std::collections::BTreeSet;
use std::process::Command;
use std::thread;

use super::{TestCluster, TestNode, wait_until};
use crate::home::{CliOutput, http_request, kill};

const HOST: &str = "web.shop.localhost";
const DATA_PLANE: &[&str] = &["proxy", "--control"];

/// Runs one instance of `web` on each worker, and none on the server.
fn start(workers: usize) -> TestCluster {
    let cluster = TestCluster::start(1, workers);
    let server = cluster.node("s1");
    server.ok(&["node", "cordon", "s1"]);
    server.up(&server.portable_manifest(&format!(
        "app = 'shop'\n[service.web]\nartifact = 'dist'\nrun = './service'\n\
         instances = {workers}\nports.http = 'auto'"
    )));
    cluster
}

/// Sends requests that cannot be repeated through `node` until one has followed `action`.
fn expect_no_failure(node: &TestNode, action: impl FnOnce() + Send) {
    let port = u16::try_from(node.daemon_gateway_port()).unwrap();
    wait_until("the service is routed", || node.get(HOST, "/pid").0 == 200);
    thread::scope(|scope| {
        let (action, mut is_done) = (scope.spawn(action), false);
        while !is_done {
            is_done = action.is_finished();
            let (status, body) = http_request("POST", port, HOST, "/slow/20").unwrap();
            assert_eq!(status, 200, "{body}");
        }
    });
}

/// Restarts the daemon from a copy of the binary, and waits until the old data plane has exited.
fn upgrade(node: &TestNode) {
    let old = node.process_with(DATA_PLANE).unwrap();
    // A child of this process could hold the copy open for writing, and prevent its execution.
    node.shell(&format!("cp '{}' synod-next", env!("CARGO_BIN_EXE_synod"))).expect_code(0);
    let (template, mut restart) =
        (node.command(["daemon", "restart"]), Command::new(node.path("synod-next")));
    restart.envs(template.get_envs().filter_map(|(name, value)| Some((name, value?))));
    CliOutput(restart.args(template.get_args()).output().unwrap()).expect_code(0);
    wait_until("the old data plane exits", || !node.processes().contains(&old));
}

#[test]
fn only_instance_restarts_and_its_node_upgrades_without_a_failed_request() {
    let cluster = start(1);
    let server = cluster.node("s1");
    expect_no_failure(server, || {
        server.ok(&["restart", "web"]);
        upgrade(cluster.node("w1"));
    });
}

#[test]
fn requests_avoid_a_killed_node_and_wait_for_a_killed_data_plane() {
    let cluster = start(2);
    let (server, survivor) = (cluster.node("s1"), cluster.node("w2"));
    let mut pids = BTreeSet::new();
    wait_until("both instances respond", || {
        pids.extend(server.get(HOST, "/pid").1.parse::<u32>());
        pids.len() == 2
    });
    cluster.node("w1").power_off();
    let data_plane = survivor.process_with(DATA_PLANE).unwrap();
    kill(data_plane, "KILL");
    wait_until("the data plane exits", || !survivor.processes().contains(&data_plane));
    for _ in 0..10 {
        let (status, body) = server.get(HOST, "/pid");
        assert_eq!(status, 200, "{body}");
    }
}
