//! Stable instances, runs and singletons on workers.

use std::fs;

use super::autonomy::{HOST, gateway_port, is_running, wait_for_process};
use super::{TestCluster, TestNode, wait_until};
use crate::home::kill;

const WEB: &str = r#"
app = "shop"
[service.web]
artifact = "dist"
run = ["./service"]
ports.http = "auto"
"#;

/// The new version gets no requests until it is promoted.
const ROLLOUT: &str = r#"
env = { PLAIN = "plain-old", MODE = "${config.mode}" }
files.key = "secret.key"
update = { blue_green = true, promote = "manual" }
[config.mode]
value = "mode-old"
[secret.key]
file = "key.txt"
"#;

/// Starts a server and two workers, of which only `w1` takes instances.
fn start_cluster() -> TestCluster {
    let cluster = TestCluster::start(1, 2);
    for name in ["s1", "w2"] {
        cluster.node("s1").ok(&["node", "cordon", name]);
    }
    cluster
}

fn deploy(server: &TestNode, manifest: &str, version: &str) {
    let manifest = server.portable_manifest(&manifest.replace("old", version));
    for file in ["key.txt", "dist/version"] {
        fs::write(server.path(file), version).unwrap();
    }
    server.up(&manifest);
}

fn variable(node: &TestNode, name: &str) -> String {
    node.get(HOST, &format!("/env/{name}")).1
}

#[tokio::test(flavor = "multi_thread")]
async fn stable_instance_keeps_its_values_and_returns_on_another_worker() {
    let cluster = start_cluster();
    let server = cluster.node("s1");
    let manifest = format!("{WEB}{ROLLOUT}");
    deploy(server, &manifest, "old");
    let first = wait_for_process(gateway_port(server), None);
    deploy(server, &manifest, "new");
    let key = fs::read_to_string(format!("{}/key", variable(server, "SYNOD_FILES")));
    assert_eq!(key.unwrap(), "old");
    let visible = super::access::readable_records(server, cluster.node("w2")).await;
    assert!(visible.contains("stable") && !visible.contains("plain-"), "{visible}");

    server.ok(&["node", "cordon", "w1"]);
    server.ok(&["node", "uncordon", "w2"]);
    kill(first, "KILL");
    let mut dir = String::new();
    wait_until("the stable version runs on w2", || {
        dir = variable(server, "PWD");
        dir.starts_with(cluster.node("w2").data_dir().to_str().unwrap())
    });
    assert_eq!(fs::read_to_string(format!("{dir}/version")).unwrap(), "old");
    assert_eq!(["PLAIN", "MODE"].map(|name| variable(server, name)), ["plain-old", "mode-old"]);
}

#[test]
fn singleton_ends_before_its_replacement_and_without_servers() {
    let cluster = start_cluster();
    let server = cluster.node("s1");
    server.up(&server.portable_manifest(&format!("{WEB}singleton = true")));
    server.ok(&["node", "uncordon", "w2"]);
    server.ok(&["node", "cordon", "w1"]);
    let other = "[service.other]\nartifact = 'dist'\nrun = 'sleep 600'\nsingleton = true";
    server.up(&server.portable_manifest(&format!("{WEB}singleton = true\n{other}")));
    let other = server.instance("other");
    let token = || variable(server, "SYNOD_FENCING_TOKEN").parse::<u64>().unwrap();
    let (first, first_token) = (wait_for_process(gateway_port(server), None), token());

    let daemon = cluster.node("w1").daemon_pid();
    kill(daemon, "STOP");
    server.wait_for("web", "a replacement", |rows| rows.iter().any(|row| row["node"] == "w2"));
    assert!(!is_running(first));
    assert_eq!(server.instance("other"), other, "a connected node renews the lease");
    kill(daemon, "CONT");
    let second = wait_for_process(gateway_port(server), Some(first));
    assert!(token() > first_token);

    server.power_off();
    wait_until("the singleton is killed", || !is_running(second));
    server.ok(&["daemon", "start"]);
    wait_for_process(gateway_port(server), Some(second));
}

const TASK: &str = r#"
app = "shop"
secret.key.file = "key.txt"
[service.report]
kind = "task"
schedule = "manual"
artifact = "dist"
run = ["sh", "-c", '''
    echo "run $SYNOD_TASK_RUN of $VERSION"
    until [ -e "$0" ]; do sleep 0.1; done
    echo "key $(cat "$SYNOD_FILES/key")"''']
env.VERSION = "old"
files.key = "secret.key"
"#;

#[test]
fn runs_overlap_and_outlast_an_update_and_a_daemon_restart() {
    let cluster = start_cluster();
    let (server, worker) = (cluster.node("s1"), cluster.node("w1"));
    let finish = server.path("finish");
    let run = || server.ok(&["run", "report", "--detach", "--", finish.to_str().unwrap()]);
    let has_printed = |text: &str| server.run(["logs", "report"]).stdout().contains(text);
    let log = |number| server.run(["task", "logs", "report", number]).stdout();
    deploy(server, TASK, "old");
    run();
    wait_until("run 1 starts", || has_printed("run 1"));

    // The second run is placed before the update, and starts after it.
    let daemon = worker.daemon_pid();
    kill(daemon, "STOP");
    run();
    deploy(server, TASK, "new");
    kill(daemon, "CONT");
    wait_until("run 2 starts", || has_printed("run 2"));
    worker.ok(&["daemon", "restart"]);
    fs::write(&finish, "").unwrap();
    wait_until("both runs succeed", || {
        server.ok(&["task", "history", "report"]).matches("succeeded").count() == 2
    });
    assert_eq!([log("1"), log("2")], ["run 1 of old\nkey old\n", "run 2 of new\nkey new\n"]);
}
