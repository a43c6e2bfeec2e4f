//! Nodes without servers, returning nodes and removed nodes.

use std::fs;

use super::{TestCluster, TestNode, wait_until};
use crate::home::{get, kill};

pub(super) const HOST: &str = "web.shop.localhost";
const MANIFEST: &str = r#"
app = "shop"

[secret.password]
file = "password.txt"

[service.web]
artifact = "dist"
run = ["./service"]
ports.http = "auto"
env = { LOGIN = "admin:${secret.password}" }
place.require = "web=true"
"#;

/// Deploys one instance on the node `name`.
fn deploy(cluster: &TestCluster, name: &str) {
    let server = cluster.node("s1");
    server.ok(&["node", "label", name, "web=true"]);
    fs::write(server.path("password.txt"), "hunter2").unwrap();
    server.up(&server.portable_manifest(MANIFEST));
}

pub(super) fn gateway_port(node: &TestNode) -> u16 {
    node.daemon_gateway_port().try_into().unwrap()
}

/// Waits for a response from a process other than `old`, and returns its id.
#[track_caller]
pub(super) fn wait_for_process(port: u16, old: Option<u32>) -> u32 {
    let mut pid = None;
    wait_until("a new process responds", || {
        pid = get(port, HOST, "/pid").ok().and_then(|(_, body)| body.trim().parse().ok());
        pid.is_some() && pid != old
    });
    pid.unwrap()
}

pub(super) fn is_running(pid: u32) -> bool {
    fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|command| !command.is_empty())
}

fn standby_reason(node: &TestNode) -> String {
    let status = node.run(["daemon", "status"]).stdout();
    status.lines().find(|line| line.starts_with("standby")).unwrap_or_default().to_owned()
}

#[test]
fn worker_restarts_instance_and_data_plane_without_servers() {
    let cluster = TestCluster::start(1, 2);
    deploy(&cluster, "w1");
    let (server, worker) = (cluster.node("s1"), cluster.node("w1"));
    worker.run(["ps"]).expect_stderr("this machine is a worker");
    let (local, remote) = (gateway_port(worker), gateway_port(cluster.node("w2")));
    let (id, first) = server.instance("web");
    assert_eq!(wait_for_process(remote, None), first);

    server.power_off();
    kill(first, "KILL");
    let second = wait_for_process(local, Some(first));
    assert_eq!(worker.get(HOST, "/env/LOGIN"), (200, "admin:hunter2".into()));
    let data_plane = worker.process_with(&["proxy", "--control"]).unwrap();
    kill(data_plane, "KILL");
    wait_until("the data plane exits", || !is_running(data_plane));
    assert_eq!([local, remote].map(|port| wait_for_process(port, None)), [second; 2]);

    server.ok(&["daemon", "start"]);
    wait_until("the server knows the new process", || {
        server
            .run(["ps", "--output", "json"])
            .stdout()
            .replace(' ', "")
            .contains(&format!("\"pid\":{second},"))
    });
    assert_eq!(server.instance("web"), (id, second));
}

#[test]
fn daemon_waits_for_servers_and_stops_instances_after_removal() {
    let cluster = TestCluster::start(1, 1);
    deploy(&cluster, "w1");
    let (server, worker) = (cluster.node("s1"), cluster.node("w1"));
    let port = gateway_port(worker);
    let pid = wait_for_process(port, None);

    server.power_off();
    worker.run(["daemon", "restart"]).expect_stderr("waiting for a quorum");
    assert_eq!(wait_for_process(port, None), pid);
    server.ok(&["daemon", "start"]);
    wait_until("the worker reconnects", || standby_reason(worker).is_empty());
    assert_eq!(wait_for_process(gateway_port(server), None), pid);

    server.ok(&["node", "remove", "w1", "--force"]);
    wait_until("the worker reports its removal", || standby_reason(worker).contains("was removed"));
    wait_until("the instance stops", || !is_running(pid));
}

#[test]
fn returning_node_stops_replaced_instance() {
    let cluster = TestCluster::start(1, 1);
    deploy(&cluster, "w1");
    let (server, worker) = (cluster.node("s1"), cluster.node("w1"));
    let (old, daemon) = (server.instance("web").1, worker.daemon_pid());
    server.ok(&["node", "label", "s1", "web=true"]);

    kill(daemon, "STOP");
    let new = wait_for_process(gateway_port(server), Some(old));
    assert!(is_running(old));
    kill(daemon, "CONT");
    wait_until("the replaced instance stops", || !is_running(old));
    assert_eq!(wait_for_process(gateway_port(worker), None), new);
}
