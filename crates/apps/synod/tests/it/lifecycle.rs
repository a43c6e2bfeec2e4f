//! Tests an app's lifecycle from `up` to `down`, including crashes of instances, shims and the
//! daemon.

use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Instant;

use crate::home::{TestHome, WAIT_TIMEOUT, get, kill};

const APP: &str = r#"
app = "pair"

[service.api]
run = "$TEST_SERVICE say=hello"
ports = { http = "auto" }
health.ready = "http:/healthz"

[service.web]
run = "$TEST_SERVICE"
ports = { http = "auto" }
needs = ["api:ready", "seed:done"]
health.ready = "http:/healthz"

[service.seed]
kind = "task"
run = "$TEST_SERVICE say=seeding done"
needs = ["api"]
"#;

#[test]
fn up_starts_in_order_and_is_idempotent() {
    let home = TestHome::new();
    let manifest = home.manifest("pair.toml", APP);
    home.up(&manifest);
    let first = home.instances(None);
    assert_eq!(first.len(), 3, "{first:#?}");
    for row in &first {
        let good = row["ready"] == true || row["state"] == "done";
        assert!(good, "{row:#}");
    }
    let started_ms = |service: &str| {
        first.iter().find(|row| row["service"] == service).expect("find instance")["started_ms"]
            .as_u64()
            .expect("start time")
    };
    assert!(started_ms("api") <= started_ms("seed") && started_ms("seed") <= started_ms("web"));

    let again = home.up(&manifest);
    again.expect_stderr("nothing to change");
    assert_eq!(home.instances(None), first, "a second up must touch nothing");
    // `status` is an alias of `ps`.
    home.run(["status"]).expect_code(0);
}

#[test]
fn restarts_killed_instance() {
    let home = TestHome::new();
    let manifest = home.manifest("pair.toml", APP);
    home.up(&manifest);
    let (id, pid) = home.instance("api");
    kill(pid, "KILL");
    home.wait_for("api", "a new instance", |rows| {
        rows.iter().any(|row| row["ready"] == true && row["id"] != id.as_str())
    });
}

#[test]
fn adopts_instances_after_daemon_crash() {
    let home = TestHome::new();
    let manifest = home.manifest("pair.toml", APP);
    home.up(&manifest);
    let before = (home.instance("api"), home.instance("web"));
    kill(home.daemon_pid(), "KILL");
    home.up(&manifest);
    assert_eq!((home.instance("api"), home.instance("web")), before);
    let (status, body) = home.get("web.pair.localhost", "/pid");
    assert_eq!((status, body), (200, before.1.1.to_string()));
}

#[test]
fn daemon_restart_keeps_instances() {
    let home = TestHome::new();
    let manifest = home.manifest("pair.toml", APP);
    home.up(&manifest);
    let before = home.instance("api");
    home.run(["daemon", "restart"]).expect_code(0);
    home.wait_for("api", "the adopted instance", |rows| {
        rows.iter().any(|row| row["ready"] == true)
    });
    assert_eq!(home.instance("api"), before);
}

#[test]
fn daemon_restart_keeps_routes() {
    let home = TestHome::new();
    home.up(&home.manifest("pair.toml", APP));
    let port = home.gateway_port();
    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        let send_requests = || {
            while !stop.load(Ordering::Relaxed) {
                // Connection errors are allowed while the gateway is down.
                let status = get(port, "web.pair.localhost", "/pid").map(|(status, _)| status);
                assert_ne!(status.unwrap_or_default(), 404, "the route is there");
            }
        };
        let load: Vec<_> = (0..4).map(|_| scope.spawn(send_requests)).collect();
        for _ in 0..3 {
            home.run(["daemon", "restart"]).expect_code(0);
        }
        stop.store(true, Ordering::Relaxed);
        load.into_iter().for_each(|load| load.join().expect("no 404"));
    });
}

#[test]
fn killed_shim_kills_and_replaces_instance() {
    let home = TestHome::new();
    let manifest = home.manifest("pair.toml", APP);
    home.up(&manifest);
    let (id, pid) = home.instance("api");
    kill(parent_of(pid), "KILL");
    home.wait_for("api", "a replacement", |rows| {
        rows.iter().any(|row| row["ready"] == true && row["id"] != id.as_str())
    });
    assert!(!home.processes().contains(&pid), "the instance must die with its shim");
}

fn parent_of(pid: u32) -> u32 {
    let status =
        std::fs::read_to_string(format!("/proc/{pid}/status")).expect("read process status");
    let line = status.lines().find(|line| line.starts_with("PPid:")).expect("PPid field");
    line.trim_start_matches("PPid:").trim().parse().expect("a pid")
}

#[test]
fn logs_are_kept_across_restarts_and_parsed() {
    let home = TestHome::new();
    let manifest = home.manifest("pair.toml", APP);
    home.up(&manifest);
    let (id, _) = home.instance("api");
    home.run(["restart", "api"]).expect_code(0);
    home.wait_for("api", "a new instance", |rows| {
        rows.len() == 1 && rows[0]["ready"] == true && rows[0]["id"] != id.as_str()
    });
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        let logs = home.run(["logs", "api", "--output", "json"]);
        logs.expect_code(0);
        let read = |line| serde_json::from_str(line).expect("JSON lines");
        let lines: Vec<serde_json::Value> = logs.stdout().lines().map(read).collect();
        let hellos = lines.iter().filter(|line| line["text"] == "hello").count();
        let is_parsed =
            |line: &&serde_json::Value| line["text"] == "listening" && line["level"] == "info";
        // Expect each line once per instance. A service may become ready before its last line is
        // stored.
        if (hellos, lines.iter().filter(is_parsed).count()) == (2, 2) {
            break;
        }
        assert!(Instant::now() < deadline, "not two of each line: {lines:#?}");
    }
    let text = home.run(["logs", "api", "--tail", "1"]).stdout();
    assert_eq!(text.lines().count(), 1, "{text}");
}

#[test]
fn logs_work_without_app_or_daemon() {
    let home = TestHome::new();
    let manifest = home.manifest("app.toml", APP);
    home.up(&manifest);
    let read = |args: &[&str]| {
        let output = home.run([&["logs"], args].concat());
        output.expect_code(0);
        assert!(output.stdout().contains("hello"), "{args:?}: {}", output.stdout());
        output.stderr()
    };
    assert_eq!(read(&["api"]), "");
    home.run(["daemon", "stop"]).expect_code(0);
    assert_eq!(read(&["api"]), "", "the app keeps running");

    home.run(["down"]).expect_code(0);
    assert!(
        !home.run(["daemon", "status"]).0.status.success(),
        "the daemon exits with its last app"
    );
    let (not_running_message, other) = (
        "pair is not running",
        "app = \"other\"\n[service.a]\nrun = \"sh -c 'echo there; exec sleep 1000'\"\n",
    );
    assert!(read(&[]).contains(not_running_message));
    home.run(["logs", "nobody"]).expect_code(5);
    home.up(&home.manifest("other.toml", other));
    for args in [&[][..], &["api"], &["pair/api"], &["--app", "pair"], &["--app", "app.toml"]] {
        let stderr = read(args);
        assert!(
            stderr.contains(not_running_message) && stderr.lines().count() == 1,
            "{args:?}: {stderr}"
        );
    }
    home.run(["logs", "nobody"]).expect_code(3);
}

#[test]
fn test_runs_command_and_cleans_up() {
    let home = TestHome::new();
    let manifest = home.manifest("pair.toml", APP);
    let manifest = manifest.to_str().expect("text");
    let output = home.run(["test", manifest, "--", "sh", "-c", "test -n \"$API_URL\" && exit 7"]);
    output.expect_code(7);
    home.expect_nothing_running();
    // The command can use the events API like a service.
    let script = "import os, urllib.request as r
token = {'Authorization': 'Bearer ' + os.environ['SYNOD_TOKEN']}
r.urlopen(r.Request(os.environ['SYNOD_URL'] + '/v1/events', headers=token))";
    let output = home.run(["test", manifest, "--", "python3", "-c", script]);
    output.expect_code(0);
    home.expect_nothing_running();
}

#[test]
fn concurrent_commands_start_one_daemon() {
    let home = TestHome::new();
    let ups: Vec<_> = ["one", "two", "three"]
        .map(|name| {
            let text = format!(
                "app = \"{name}\"\n[service.a]\nrun = \"$TEST_SERVICE\"\nports = {{ http = \"auto\" }}\n"
            );
            let manifest = home.manifest(&format!("{name}.toml"), &text);
            home.command(["up", manifest.to_str().expect("text"), "--detach"])
                .spawn()
                .expect("run synod")
        })
        .into();
    for mut up in ups {
        assert_eq!(up.wait().expect("wait for exit").code(), Some(0));
    }
    assert_eq!(home.instances(None).len(), 3);
}

#[test]
fn ps_reports_instances_without_daemon() {
    let home = TestHome::new();
    home.up(&home.manifest("pair.toml", APP));
    home.run(["daemon", "stop"]).expect_code(0);
    let output = home.run(["ps"]);
    output.expect_code(0);
    output.expect_stderr("instances of pair");
}

#[test]
fn test_rejects_running_app() {
    let home = TestHome::new();
    let manifest = home.manifest("pair.toml", APP);
    home.up(&manifest);
    let before = home.instance("api");
    let expect_rejected = || {
        let output = home.run(["test", manifest.to_str().expect("text"), "--", "true"]);
        output.expect_code(4);
        output.expect_stderr("nothing was changed");
        home.wait_for("api", "a ready instance", |rows| {
            rows.iter().any(|row| row["ready"] == true)
        });
        assert_eq!(home.instance("api"), before);
    };
    expect_rejected();
    // The same applies if the daemon has died and `synod test` starts a new one.
    kill(home.daemon_pid(), "KILL");
    expect_rejected();
}

#[test]
fn broken_pipe_exits_quietly() {
    let home = TestHome::new();
    home.up(&home.manifest("pair.toml", APP));
    let mut logs = home
        .command(["logs", "--follow"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("run synod");
    // Close the pipe before the first line, so that every write fails.
    drop(logs.stdout.take());
    let output = logs.wait_with_output().expect("wait for exit");
    assert_eq!(output.status.code(), Some(0), "{}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(String::from_utf8_lossy(&output.stderr), "");
}
