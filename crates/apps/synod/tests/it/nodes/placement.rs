//! Placement on real nodes. The simulator in `synod-jobs` covers failures.

use std::fs;

use super::{TestCluster, TestNode, wait_until};

const MANIFEST: &str = r#"
app = "shop"
[service.shipper]
kind = "daemon"
artifact = "dist"
run = "sleep 600"
[service.web]
artifact = "dist"
run = "sleep 600"
instances = 2
[service.db]
artifact = "dist"
run = "sleep 600"
data = "rows"
place.require = "disk=ssd"
"#;

/// Returns the sorted nodes of the service's ready instances.
fn nodes_of(server: &TestNode, service: &str) -> Vec<String> {
    let view = server.json(&["ps", service]);
    let instances = view["instances"].as_array().unwrap().iter();
    let ready = instances.filter(|row| row["ready"] == true);
    let mut nodes: Vec<_> = ready.map(|row| row["node"].as_str().unwrap().to_owned()).collect();
    nodes.sort();
    nodes
}

#[test]
fn follows_labels_and_drains() {
    let cluster = TestCluster::start(1, 1);
    let server = cluster.node("s1");
    let manifest = server.portable_manifest(MANIFEST);
    let reason = "0 of 2 nodes fit: 2 not matching `disk=ssd`";
    for command in [&["up", "--detach", "--wait", "2s"][..], &["ps"], &["why", "db"]] {
        let output = server.run(command);
        let text = format!("{}{}", output.stdout(), output.stderr());
        assert!(text.contains(reason), "{command:?}: {text}");
    }

    server.ok(&["node", "label", "w1", "disk=ssd"]);
    server.ok(&["up", "--detach"]);
    assert_eq!(nodes_of(server, "shipper"), ["s1", "w1"]);
    assert_eq!(nodes_of(server, "web"), ["s1", "w1"]);
    assert!(server.ok(&["data", "ls"]).contains("w1"));

    let typo = "[service.shipper]\nplace.require = 'disk=sdd'";
    let text = fs::read_to_string(&manifest).unwrap().replace("[service.shipper]", typo);
    fs::write(&manifest, text).unwrap();
    let refused = server.run(["up", "--detach", "--wait", "2s"]);
    refused.expect_code(2);
    refused.expect_stderr("no node matches `disk=sdd`");
    assert_eq!(nodes_of(server, "shipper"), ["s1", "w1"]);

    server.ok(&["node", "drain", "w1", "--force"]);
    wait_until("the instances have moved", || {
        nodes_of(server, "web") == ["s1", "s1"] && nodes_of(server, "shipper") == ["s1"]
    });
    assert_eq!(nodes_of(server, "db"), ["w1"]);
}

#[test]
fn a_drain_waits_for_a_replacement_that_starts_last() {
    let cluster = TestCluster::start(1, 1);
    let server = cluster.node("s1");
    let manifest = server.portable_manifest(
        r#"
app = "shop"
[service.slow]
artifact = "dist"
run = ["sh", "-c", "sleep 2; exec ./service"]
ports = { http = "auto" }
update.order = "stop-first"
"#,
    );
    server.ok(&["node", "cordon", "s1"]);
    server.up(&manifest);
    server.ok(&["node", "uncordon", "s1"]);
    server.ok(&["node", "drain", "w1"]);
    assert_eq!(nodes_of(server, "slow"), ["s1"]);
}

#[test]
fn binds_data_that_is_older_than_the_cluster() {
    let first = TestNode::new("s1");
    first.manifest("app.toml", "app = 'shop'\nservice.db = { run = 'sleep 600', data = 'rows' }");
    first.ok(&["up", "--detach"]);
    first.ok(&["stop", "db"]);
    let cluster = TestCluster::init(first);
    wait_until("the slot is bound", || cluster.node("s1").ok(&["data", "ls"]).contains("s1"));
}
