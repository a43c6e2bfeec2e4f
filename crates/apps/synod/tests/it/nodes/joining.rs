//! Creating, joining, upgrading and restoring a cluster.

use std::fs;
use std::net::TcpListener;
use std::process::Stdio;

use super::{TestCluster, TestNode, wait_until};

const LOCAL_APP: &str = r#"
app = "local"

[service.web]
run = "$TEST_SERVICE"
ports = { http = "auto" }
data = "web"
"#;

const PORTABLE_APP: &str = r#"
app = "portable"

[service.web]
artifact = "dist"
run = ["sh", "-c", "exec $TEST_SERVICE"]
ports = { http = "auto" }
place.require = "pool=web"
"#;

fn member_pid(server: &TestNode) -> u32 {
    server.process_with(&["server", "--name", &server.name]).expect("the member runs")
}

fn voters(server: &TestNode) -> usize {
    let roles = server.ok(&["member", "list"]);
    roles.matches("voter").count() + roles.matches("leader").count()
}

#[test]
fn init_and_upgrade_keep_instances() {
    let node = TestNode::new("s1");
    let mut daemon = node.command(["daemon", "run"]).stderr(Stdio::null()).spawn().unwrap();
    wait_until("the daemon runs", || node.run(["daemon", "status"]).0.status.success());
    let manifest = node.manifest("app.toml", LOCAL_APP);
    node.up(&manifest);
    let (instance, addresses) = (node.instance("web"), node.ok(&["env", "web"]));

    for _ in 0..2 {
        node.enter(&["cluster", "init"]).expect_code(0);
    }
    assert_eq!(node.daemon_pid(), daemon.id());
    node.up(&manifest);
    assert_eq!(node.instances(None)[0]["node"], "s1");
    assert_eq!(node.ok(&["env", "web"]), addresses);

    let member = member_pid(&node);
    node.ok(&["daemon", "restart"]);
    assert!(daemon.wait().unwrap().success());
    assert_eq!(member_pid(&node), member);

    let (old, new) = (env!("CARGO_BIN_EXE_synod"), node.path("new-synod"));
    node.shell(&format!("cp '{old}' '{0}' && '{0}' daemon restart", new.display())).expect_code(0);
    assert_ne!(member_pid(&node), member);
    assert_eq!(node.instance("web"), instance);
    assert_eq!(node.get("web.local.localhost", "/").0, 200);
}

#[test]
fn token_admits_one_node_in_its_role() {
    let cluster = TestCluster::start(1, 0);
    let (server, worker) = (cluster.node("s1"), TestNode::new("w1"));
    let token = server.ok(&["cluster", "token"]);

    worker.enter(&["join", &token.replacen("worker", "server", 1)]).expect_code(6);
    worker.enter(&["join", &server.ok(&["cluster", "token", "--ttl", "0s"])]).expect_code(6);
    TestNode::new("s1").enter(&["join", &token]).expect_stderr("already has this name");
    let listener = TcpListener::bind(("127.0.0.1", worker.tunnel_port)).unwrap();
    worker.enter(&["join", &token]).expect_stderr("--tunnel-port");
    drop(listener);

    worker.enter(&["join", &token]).expect_code(0);
    assert!(!worker.data_dir().join("root.key").exists());
    TestNode::new("w2").enter(&["join", &token]).expect_code(6);

    for (node, advice) in [(server, "only server"), (&worker, "`synod node remove w1`")] {
        let refusal = node.run(["cluster", "leave"]);
        refusal.expect_code(4);
        refusal.expect_stderr(advice);
    }
    server.ok(&["node", "remove", "w1"]);
    worker.ok(&["cluster", "leave"]);
    worker.expect_nothing_running();
    worker.enter(&["join", &server.ok(&["cluster", "token"])]).expect_code(0);
}

#[test]
fn cluster_outlives_its_first_server() {
    let mut cluster = TestCluster::start(1, 1);
    cluster.add_server();
    cluster.add_server();
    let first = cluster.servers.remove(0);
    assert_eq!(voters(&first), 3);
    first.ok(&["secret", "key", "rotate"]);
    first.power_off();

    let second = cluster.node("s2");
    wait_until("a leader is elected", || second.run(["cluster", "token"]).0.status.success());
    second.run(["secret", "key", "rotate"]).expect_stderr("the root key is unchanged");
    // The worker's token named only the first server.
    second.ok(&["node", "label", "w1", "pool=web"]);
    deploy(second);
    second.ok(&["node", "remove", "s1", "--force"]);
    let replacement = TestNode::new("s1");
    replacement.enter(&["join", &second.ok(&["cluster", "token", "--server"])]).expect_code(0);
    assert_eq!(voters(&replacement), 3);

    second.ok(&["node", "remove", "s3"]);
    let removed = cluster.node("s3");
    wait_until("s3 stops", || removed.run(["daemon", "status"]).stdout().contains("removed"));
    removed.ok(&["cluster", "leave"]);
    removed.expect_nothing_running();
}

fn deploy(server: &TestNode) {
    fs::create_dir(server.path("dist")).unwrap();
    fs::write(server.path("dist/file"), "content").unwrap();
    server.up(&server.manifest("app.toml", PORTABLE_APP));
}

#[test]
fn workers_reconnect_to_restored_servers() {
    let mut cluster = TestCluster::start(1, 1);
    let old = cluster.servers.remove(0);
    old.ok(&["node", "label", "w1", "pool=web"]);
    deploy(&old);
    let instance = old.instance("web");
    let backup = old.path("backup").display().to_string();
    old.ok(&["snapshot", "save", "--with-key", &backup]);

    let mut bytes = fs::read(&backup).unwrap();
    let footer = bytes.windows(16).position(|window| window == b"synod-blob-set-1").unwrap();
    bytes[footer - 64] ^= 1;
    let damaged = format!("{backup}.damaged");
    fs::write(&damaged, bytes).unwrap();
    old.run(["snapshot", "status", &damaged]).expect_stderr("is damaged");

    // The first restore keeps the address, and the second uses another machine.
    let (worker, new) = (cluster.node("w1"), TestNode::new("s2"));
    for server in [&old, &new] {
        let started = || worker.json(&["daemon", "status"])["health"]["started_ms"].to_string();
        let before = started();
        old.ok(&["cluster", "leave", "--force"]);
        server.ok(&["snapshot", "restore", &backup]);
        server.run(["daemon", "start"]).expect_stderr("synod cluster init");
        if server.name == new.name {
            worker.ok(&["cluster", "reconnect", &format!("127.0.0.1:{}", new.api_port)]);
        }
        server.enter(&["cluster", "init"]).expect_code(0);
        wait_until("the worker reconnects", || {
            let status = worker.run(["daemon", "status", "--output", "json"]).stdout();
            status.contains("started_ms") && !status.contains(&before)
        });
        wait_until("the server routes", || server.get("web.portable.localhost", "/").0 == 200);
        assert_eq!(server.instance("web"), instance);
    }

    // The new server can only have the artifact from the backup.
    new.ok(&["node", "label", "s2", "pool=web"]);
    new.ok(&["node", "drain", "w1"]);
    new.wait_for("web", "the move", |rows| {
        rows.iter().any(|row| row["node"] == "s2" && row["ready"] == true)
    });
}
