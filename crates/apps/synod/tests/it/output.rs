//! What a person sees of services, and what programs read of it.

use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::time::Instant;

use serde_json::Value;

use crate::home::{Home, PATIENCE};

/// Prints the beginning of a line, a long line of JSON, and the rest once there is a file `go`.
const STEPS: &str = r#"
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
fn lines_without_an_end_and_long_ones_are_seen() {
    let home = Home::new();
    home.up(&home.manifest("app.toml", STEPS));
    let mut follow =
        home.command(["logs", "-f"]).stdout(Stdio::piped()).spawn().expect("the binary runs");
    let mut lines = BufReader::new(follow.stdout.take().expect("it is piped")).lines();
    let mut next = || lines.next().expect("it goes on").expect("it is text");
    assert!(next().len() > 200_000, "a long line is one");
    assert!(next().ends_with("setup/0 Fetching the map... "));
    std::fs::write(home.path("go"), "").expect("it can be written");
    assert!(next().ends_with("setup/0 … done"));
    // It ends although nothing more is printed.
    drop(lines);
    assert_eq!(follow.wait().expect("it ends").code(), Some(0));

    let text = home.run(["logs", "setup", "--tail", "1"]).stdout();
    assert!(text.ends_with("Fetching the map... done\n") && text.lines().count() == 1, "{text}");
    let hour = |zone: &str| {
        let logs = home.command(["logs", "--tail", "1"]).env("TZ", zone).output();
        let text = String::from_utf8(logs.expect("it runs").stdout).expect("it is text");
        let time = text.split(' ').find(|word| word.contains(':')).expect("it has a time");
        time[..2].parse::<u32>().expect("it begins with the hour")
    };
    assert_eq!((hour("UTC0") + 5) % 24, hour("XYZ-5"));
}

#[test]
fn ps_tells_the_same_of_an_app_and_of_a_service_with_and_without_a_daemon() {
    let home = Home::new();
    home.up(&home.manifest("app.toml", STEPS));
    let ps = |args: &[&str]| home.run([&["ps"], args].concat());
    let row = home.instances(None).remove(0);
    assert!(row["restarts"] == 0 && row["started_ms"].is_u64(), "{row:#}");
    let named = format!("admin:{} http:{}", row["ports"]["admin"], row["ports"]["http"]);
    for only in [&[][..], &["steps"], &["setup"], &["steps/setup", "setup"]] {
        let text = ps(only).stdout();
        assert!(text.contains(&named) && text.contains("RESTARTS"), "{only:?}: {text}");
    }
    ps(&["setup", "nosuch"]).expect_code(3);

    home.run(["daemon", "stop"]).expect_code(0);
    let alone = home.instances(None).remove(0);
    for field in ["app", "service", "id", "slot", "pid", "ports", "started_ms", "version"] {
        assert_eq!(alone[field], row[field], "{field}");
    }
    assert_eq!(alone["state"], "running");
    assert!(ps(&["setup", "steps"]).stdout().contains(&named));
    ps(&["setup", "nosuch"]).expect_code(3);
}

/// It listens once it was seen starting, and until then each probe is refused.
#[test]
fn a_service_that_starts_is_said_to_start_once() {
    let home = Home::new();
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
        .expect("the binary runs");
    let give_up = Instant::now() + PATIENCE;
    let starts = |row: &Value| row["state"] == "starting" && row["pid"].is_number();
    while !home.ps()["instances"].as_array().is_some_and(|rows| rows.iter().any(starts)) {
        assert!(Instant::now() < give_up, "it was not started: {:#}", home.ps());
    }
    std::fs::write(home.path("go"), "").expect("it can be written");
    let said = BufReader::new(up.stderr.take().expect("it is piped")).lines();
    let said: Vec<String> = said.map(|line| line.expect("it is text")).collect();
    assert_eq!(up.wait().expect("it ends").code(), Some(0));
    let of_web = said.iter().filter(|line| line.starts_with("slow/web-0-"));
    // A daemon that has just begun may know of no node yet.
    let states =
        of_web.filter_map(|line| line.split(' ').nth(1)).filter(|state| *state != "waiting:");
    let states: Vec<&str> = states.collect();
    assert_eq!(states, ["starting", "ready"], "{said:#?}");
    assert!(said.iter().any(|line| line.ends_with("web/0 booting")), "{said:#?}");
}

#[test]
fn ps_finds_no_name_where_nothing_ever_ran() {
    let home = Home::new();
    home.run(["ps"]).expect_code(0);
    home.run(["ps", "nosuch"]).expect_code(3);
}
