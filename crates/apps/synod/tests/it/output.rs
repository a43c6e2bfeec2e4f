//! Tests the output of `logs`, `ps` and `up`.

use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::time::Instant;

use serde_json::Value;

use crate::home::{TestHome, WAIT_TIMEOUT};

/// Prints a long JSON line and a partial line, and completes that line once the file `go` exists.
const PARTIAL_LINE_APP: &str = r#"
app = "steps"

[service.setup]
run = ["python3", "-c", '''
import json, os, sys, time
print(json.dumps({"cart": "x" * 200_000}))
print("Fetching the map... ", end="", flush=True)
while not os.path.exists("go"): time.sleep(0.02)
print("done", flush=True)
time.sleep(1000)
''']
ports = { http = "auto", admin = "auto" }
health.ready = "none"
"#;

#[test]
fn logs_show_partial_and_long_lines() {
    let home = TestHome::new();
    home.up(&home.manifest("app.toml", PARTIAL_LINE_APP));
    let mut follow =
        home.command(["logs", "-f"]).stdout(Stdio::piped()).spawn().expect("run synod");
    let mut lines = BufReader::new(follow.stdout.take().expect("piped stdio")).lines();
    let mut next = || lines.next().expect("next line").expect("UTF-8 output");
    assert!(next().len() > 200_000, "a long line is not split");
    assert!(next().ends_with("setup/0 Fetching the map... "));
    std::fs::write(home.path("go"), "").expect("write file");
    assert!(next().ends_with("setup/0 … done"));
    // `logs -f` notices the closed pipe even without further output.
    drop(lines);
    assert_eq!(follow.wait().expect("wait for exit").code(), Some(0));

    let text = home.run(["logs", "setup", "--tail", "1"]).stdout();
    assert!(text.ends_with("Fetching the map... done\n") && text.lines().count() == 1, "{text}");
    let hour = |zone: &str| {
        let logs = home.command(["logs", "--tail", "1"]).env("TZ", zone).output();
        let text = String::from_utf8(logs.expect("run synod").stdout).expect("UTF-8 output");
        let time = text.split(' ').find(|word| word.contains(':')).expect("timestamp");
        time[..2].parse::<u32>().expect("parse hour")
    };
    assert_eq!((hour("UTC0") + 5) % 24, hour("XYZ-5"));
}

#[test]
fn ps_agrees_with_and_without_daemon() {
    let home = TestHome::new();
    home.up(&home.manifest("app.toml", PARTIAL_LINE_APP));
    let ps = |args: &[&str]| home.run([&["ps"], args].concat());
    let row = home.instances(None).remove(0);
    assert!(row["restarts"] == 0 && row["started_ms"].is_u64(), "{row:#}");
    let ports = format!("admin:{} http:{}", row["ports"]["admin"], row["ports"]["http"]);
    for filter in [&[][..], &["steps"], &["setup"], &["steps/setup", "setup"]] {
        let text = ps(filter).stdout();
        assert!(text.contains(&ports) && text.contains("RESTARTS"), "{filter:?}: {text}");
    }
    ps(&["setup", "nosuch"]).expect_code(3);

    home.run(["daemon", "stop"]).expect_code(0);
    let offline_row = home.instances(None).remove(0);
    for field in ["app", "service", "id", "slot", "pid", "ports", "started_ms", "version"] {
        assert_eq!(offline_row[field], row[field], "{field}");
    }
    assert_eq!(offline_row["state"], "running");
    assert!(ps(&["setup", "steps"]).stdout().contains(&ports));
    ps(&["setup", "nosuch"]).expect_code(3);
}

/// The service listens only after the test has seen it starting, so earlier probes fail.
#[test]
fn up_prints_starting_once() {
    let home = TestHome::new();
    let manifest = home.manifest(
        "app.toml",
        r#"
app = "slow"
[service.web]
run = ["sh", "-c", "echo booting; while [ ! -e go ]; do sleep 0.05; done; exec python3 -u -m http.server $PORT --bind 127.0.0.1"]
ports.http = "auto"
"#,
    );
    let mut up = home
        .command(["up", manifest.to_str().expect("text"), "--detach", "--logs"])
        .stderr(Stdio::piped())
        .spawn()
        .expect("run synod");
    let deadline = Instant::now() + WAIT_TIMEOUT;
    let is_starting = |row: &Value| row["state"] == "starting" && row["pid"].is_number();
    while !home.ps()["instances"].as_array().is_some_and(|rows| rows.iter().any(is_starting)) {
        assert!(Instant::now() < deadline, "the service did not start: {:#}", home.ps());
    }
    std::fs::write(home.path("go"), "").expect("write file");
    let stderr = BufReader::new(up.stderr.take().expect("piped stdio")).lines();
    let stderr: Vec<String> = stderr.map(|line| line.expect("UTF-8 output")).collect();
    assert_eq!(up.wait().expect("wait for exit").code(), Some(0));
    let web_lines = stderr.iter().filter(|line| line.starts_with("slow/web-0-"));
    // A new daemon may have no node registered yet.
    let states =
        web_lines.filter_map(|line| line.split(' ').nth(1)).filter(|state| *state != "waiting:");
    let states: Vec<&str> = states.collect();
    assert_eq!(states, ["starting", "ready"], "{stderr:#?}");
    assert!(stderr.iter().any(|line| line.ends_with("web/0 booting")), "{stderr:#?}");
}

#[test]
fn ps_rejects_unknown_name_in_empty_data_dir() {
    let home = TestHome::new();
    home.run(["ps"]).expect_code(0);
    home.run(["ps", "nosuch"]).expect_code(3);
}
