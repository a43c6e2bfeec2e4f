//! The mesh's certificates and the rotation of their CA. No instance runs, so no sandbox is needed.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use serde_json::Value;

use super::{TestCluster, TestNode, wait_until};

const MANIFEST: &str = r#"
app = "shop"
mesh = true
service.web = { artifact = "dist", run = "./service", ports.http = "auto", place.require = "pool=none" }
route.web.to = "web"
"#;

fn status(server: &TestNode) -> Value {
    server.json(&["mesh", "ca", "status"])
}

/// Waits until both nodes hold the route's certificate from the current signer.
fn settled_status(server: &TestNode) -> Value {
    let is_settled = |node: &Value| {
        node["problem"].is_null() && node["identities"][0]["identity"] == "shop/route.web"
    };
    let mut last = Value::Null;
    wait_until("the nodes have their certificates", || {
        last = status(server);
        is_settled(&last["nodes"][0]) && is_settled(&last["nodes"][1])
    });
    last
}

#[test]
fn nodes_keep_their_certificates_and_follow_a_rotation() {
    let cluster = TestCluster::start(1, 1);
    let [server, worker] = ["s1", "w1"].map(|name| cluster.node(name));
    let file = worker.data_dir().join("cluster/mesh.json");
    assert_eq!(status(server)["roots"], Value::Array(Vec::new()));
    server.run(["mesh", "ca", "rotate"]).expect_code(3);
    assert!(!file.exists());

    server.portable_manifest(MANIFEST);
    server.run(["up", "--detach", "--wait", "0s"]).expect_code(5);
    let first = settled_status(server);
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let saved = fs::read(&file).unwrap();
    worker.ok(&["daemon", "restart"]);
    assert_eq!(settled_status(server), first);
    assert!(fs::read(&file).unwrap() == saved);

    worker.power_off();
    let stopped = server.run(["mesh", "ca", "rotate", "--wait", "0s"]);
    stopped.expect_code(5);
    stopped.expect_stderr("node w1 has not confirmed");
    let during = status(server);
    assert_eq!((&during["step"], &during["signer"]), (&"trust".into(), &first["signer"]));
    assert_eq!(server.ok(&["mesh", "ca", "status", "--bundle"]).matches("BEGIN").count(), 2);

    server.ok(&["mesh", "ca", "rotate", "--wait", "0s", "--force"]);
    worker.ok(&["daemon", "start"]);
    let last = settled_status(server);
    assert_eq!(last["step"], "idle");
    assert_eq!(last["roots"].as_array().unwrap()[..], during["roots"].as_array().unwrap()[1..]);
    assert_eq!(last["nodes"][1]["identities"][0]["root"], during["roots"][1]["id"]);

    server.ok(&["down", "shop"]);
    wait_until("the worker drops the key", || {
        !fs::read_to_string(&file).unwrap().contains("PRIVATE KEY")
    });
}
