//! Checks the advice on each error page: a test triggers the error, then follows the page's remedy.

use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

use crate::home::{CliOutput, TestHome, kill};
use crate::operating::write_pem;
use crate::process_cluster::ProcessCluster;

const APP: &str =
    "app = \"one\"\n[service.a]\nrun = \"$TEST_SERVICE\"\nports = { http = \"auto\" }\n";
const HOST: &str = "a.one.localhost";
const UP: [&str; 2] = ["up", "--detach"];

fn explain(args: &[&str]) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_synod")).arg("explain").args(args).output();
    CliOutput(output.expect("run synod")).stdout()
}

/// Asserts that the page of `code` still advises the `steps` that the calling test follows.
#[track_caller]
pub(crate) fn assert_advice(code: &str, steps: &[&str]) {
    let page = explain(&[code]).replace('\n', " ");
    let (_, remedy) = page.split_once("Remedy:").expect("page has a remedy");
    for step in steps {
        assert!(remedy.contains(step), "{code} does not advise {step:?}: {remedy}");
    }
}

#[track_caller]
fn expect_error(output: &CliOutput, code: &str) {
    assert!(!output.0.status.success(), "{}", output.stderr());
    output.expect_stderr(code);
}

fn home_with(manifest: &str) -> TestHome {
    let home = TestHome::new();
    home.manifest("app.toml", manifest);
    home
}

/// Writes the manifest, starts the app, and asserts that it serves requests.
#[track_caller]
fn expect_serving(home: &TestHome, manifest: &str) {
    home.up(&home.manifest("app.toml", manifest));
    assert_eq!(home.get(HOST, "/").0, 200);
}

#[test]
fn every_error_page_has_a_test() {
    let tests = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it"));
    let read = |file: fs::DirEntry| fs::read_to_string(file.path()).ok();
    let tests: String = tests.expect("list test files").flatten().filter_map(read).collect();
    let tests: String = tests.split_whitespace().collect();
    let titles = explain(&[]);
    let codes: Vec<&str> = titles.lines().filter_map(|title| title.split(':').next()).collect();
    assert!(codes.contains(&"SYN-0001"), "{titles}");
    for code in codes {
        assert!(tests.contains(&format!("assert_advice(\"{code}\"")), "no test follows {code}");
    }
}

#[test]
fn fixes_invalid_manifest() {
    let home = home_with(&APP.replace("ports", "prots"));
    expect_error(&home.run(UP), "SYN-0001");
    assert_advice("SYN-0001", &["synod check FILE", "synod check --expanded FILE"]);
    home.manifest("app.toml", APP);
    home.run(["check", "app.toml"]).expect_code(0);
    assert!(home.run(["check", "--expanded", "app.toml"]).stdout().contains("instances = 1"));
}

#[test]
fn fixes_app_name_in_use() {
    let home = home_with(APP);
    home.up(&home.manifest("other.toml", APP));
    expect_error(&home.run(UP), "SYN-0002");
    assert_advice("SYN-0002", &["synod down NAME", "change `app`"]);
    home.up(&home.manifest("app.toml", &APP.replace("one", "two")));
    home.run(["down", "one"]).expect_code(0);
    home.up(&home.manifest("third.toml", APP));
}

#[test]
fn fixes_daemon_already_running() {
    let home = TestHome::new();
    home.run(["daemon", "start"]).expect_code(0);
    expect_error(&home.run(["daemon", "run"]), "SYN-0003");
    assert_advice("SYN-0003", &["synod daemon stop"]);
    home.run(["daemon", "stop"]).expect_code(0);
    let mut second = home.command(["daemon", "run"]).spawn().expect("spawn synod");
    while !home.run(["daemon", "status"]).0.status.success() {
        assert!(second.try_wait().expect("a child").is_none(), "the second daemon exited");
    }
    assert_eq!(home.daemon_pid(), second.id());
    kill(second.id(), "TERM");
    second.wait().expect("wait for exit");
}

#[test]
fn fixes_corrupt_store() {
    let home = home_with(APP);
    expect_serving(&home, APP);
    home.run(["snapshot", "save", "backup"]).expect_code(0);
    home.run(["daemon", "stop"]).expect_code(0);
    let store = home.data_dir().join("store");
    fs::write(store.join(synod_wal::FileName::Format.to_string()), "rot").expect("corrupt store");
    expect_error(&home.run(UP), "SYN-0004");
    assert_advice(
        "SYN-0004",
        &["synod snapshot restore FILE", "`synod down`", "`store` directory"],
    );
    home.run(["down"]).expect_code(0);
    fs::rename(&store, home.path("aside")).expect("move store");
    expect_serving(&home, APP);

    let restored = home_with(APP);
    let backup = home.path("backup");
    restored.run(["snapshot", "restore", backup.to_str().expect("text")]).expect_code(0);
    home.run(["down"]).expect_code(0);
    restored.up(&home.path("app.toml"));
    assert_eq!(restored.get(HOST, "/").0, 200);
}

#[test]
fn fixes_unreachable_daemon() {
    let home = home_with(APP);
    expect_serving(&home, APP);
    let before = home.instance("a");
    home.run(["daemon", "stop"]).expect_code(0);
    expect_error(&home.run(["member", "list"]), "SYN-0005");
    assert_advice("SYN-0005", &["synod daemon status", "daemon.log", "synod daemon start"]);
    home.run(["daemon", "status"]).expect_code(3);
    assert!(home.data_dir().join("daemon.log").exists());
    home.run(["daemon", "start"]).expect_code(0);
    assert_eq!(home.instance("a"), before);
}

#[test]
fn fixes_missing_program() {
    let home = home_with(&APP.replace("$TEST_SERVICE", "no-such-program"));
    expect_error(&home.run(UP), "no-such-program");
    assert_advice("SYN-0006", &["fix `run`"]);
    assert!(home.run(["env", "a"]).stdout().contains("PATH="));
    expect_serving(&home, APP);
}

#[test]
fn fixes_port_in_use() {
    let listener = TcpListener::bind(synod_testkit::reserved_address()).expect("a free port");
    let port = listener.local_addr().expect("an address").port();
    let home = home_with(&APP.replace("\"auto\"", &port.to_string()));
    expect_error(&home.run(UP), &port.to_string());
    assert_advice("SYN-0007", &["\"auto\"", "SYNOD_GATEWAY_PORT=NUMBER synod daemon restart"]);
    expect_serving(&home, APP);
    let before = home.instance("a");
    let restart = || {
        let mut restart = home.command(["daemon", "restart"]);
        CliOutput(restart.env("SYNOD_GATEWAY_PORT", port.to_string()).output().expect("run synod"))
    };
    expect_error(&restart(), "SYN-0007");
    drop(listener);
    restart().expect_code(0);
    assert_eq!((home.gateway_port(), home.instance("a")), (port, before));
}

#[test]
fn fixes_unready_service() {
    let manifest_with_probe = |probe| {
        format!(
            "{}health.ready = \"{probe}\"\n",
            APP.replace("$TEST_SERVICE", "$TEST_SERVICE never-ready")
        )
    };
    let home = home_with(&manifest_with_probe("http:/healthz"));
    let up = home.run_until_stderr(&["up", "--detach", "--wait", "2s"], &["listening"]);
    expect_error(&up, "SYN-0008");
    assert_eq!(home.get(HOST, "/").0, 503);
    assert_advice("SYN-0008", &["synod why SERVICE", "synod logs SERVICE", "health.ready"]);
    assert_advice("SYN-0010", &["synod why SERVICE", "synod ps", "synod logs SERVICE"]);
    let why = home.run(["why", "a"]).stdout();
    assert!(why.contains("/healthz"), "{why}");
    assert!(home.run(["logs", "a"]).stdout().contains("listening"));
    assert_eq!(home.instances(Some("a"))[0]["ready"], false);
    expect_serving(&home, &manifest_with_probe("http:/"));
}

#[test]
fn fixes_build_timeout() {
    let manifest_with_timeout =
        |timeout| format!("{APP}build = {{ command = \"sleep 2\", timeout = \"{timeout}\" }}\n");
    let home = home_with(&manifest_with_timeout("1s"));
    expect_error(&home.run(UP), "SYN-0011");
    assert_advice("SYN-0011", &["raise `build.timeout`"]);
    expect_serving(&home, &manifest_with_timeout("1m"));
}

#[test]
fn fixes_rejected_member_removal() {
    let mut cluster = ProcessCluster::empty();
    let initial_cluster = cluster.initial_cluster(3);
    for name in ["n1", "n2"] {
        cluster.start(name, &["--initial-cluster", &initial_cluster]);
    }
    cluster.names().iter().for_each(|name| cluster.wait_until_ready(name));
    let leader = cluster.leader();
    let follower = if leader == "n1" { "n2" } else { "n1" };
    expect_error(&cluster.synod(&leader, &["member", "remove", follower]), "SYN-0013");
    assert_advice("SYN-0013", &["remove a member that is down", "synod member list"]);
    let listed = cluster.synod(&leader, &["member", "list"]).stdout();
    let down = listed.lines().find(|line| line.contains(&cluster.peer_url("n3")));
    let down = down.and_then(|line| line.split(' ').next()).expect(&listed);
    cluster.synod(&leader, &["member", "remove", down]).expect_code(0);
}

#[test]
fn fixes_public_listener_without_tls() {
    let mut cluster = ProcessCluster::empty();
    let mut flags = vec!["--listen-peer", "0.0.0.0:0", "--advertise-peer", "https://127.0.0.1:1"];
    flags.extend(["--listen-client", "0.0.0.0:0", "--advertise-client", "https://127.0.0.1:2"]);
    expect_error(&cluster.fail_to_start("n1", &flags), "SYN-0014");
    assert_advice("SYN-0014", &["--init", "--client-cert", "--client-key", "--client-ca"]);
    let file = write_pem(&cluster, "pem");
    flags.extend(["--init", "--client-cert", &file, "--client-key", &file, "--client-ca", &file]);
    cluster.start("n1", &flags);
    cluster.wait_for_log("n1", "ready to serve client requests");
}

#[test]
fn fixes_store_mismatch() {
    let (home, cluster) = (home_with(APP), ProcessCluster::new(1));
    expect_serving(&home, APP);
    let up_with_store = ["up", "--detach", "--store", &cluster.store_url()];
    expect_error(&home.run(up_with_store), "SYN-0015");
    assert_advice("SYN-0015", &["omit `--store`", "synod down --all"]);
    home.run(UP).expect_code(0);
    home.run(["down", "--all"]).expect_code(0);
    home.run(up_with_store).expect_code(0);
    assert_eq!(home.get(HOST, "/").0, 200);
    home.run(["down", "--all"]).expect_code(0);
}
