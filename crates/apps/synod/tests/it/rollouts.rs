//! Tests canary and blue-green rollouts, `synod scale` and autoscaling on one machine.

use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use std::{fs, thread};

use crate::home::{CliOutput, TestHome, get, wait_for_text};
use crate::metrics::admin;
use crate::releases::check;

const HOST: &str = "web.roll.localhost";
const GATED: &str =
    "update = { canary = ['50%'], hold = '1s', gate = { errors = '30%', requests = 20 } }";
const MANIFEST: &str = r#"app = "roll"
config.main = { format = "json", value = '{"mode":"fine"}' }
secret.key.generate = "32B"
[service.web]
artifact = "dist"
run = ["sh", "start.sh"]
ports.http = "auto"
env = { SETTING = "${config.main.mode}", KEY = "${secret.key}" }
"#;

fn start(settings: &str) -> TestHome {
    let home = TestHome::new();
    fs::create_dir(home.path("dist")).unwrap();
    write_code(&home, "v1");
    home.up(&home.manifest("app.toml", &format!("{MANIFEST}{settings}\n")));
    home
}

fn write_code(home: &TestHome, version: &str) {
    let script = format!(
        "[ \"$KEY\" = hush ] && SETTING=bad\nMODE=\"{version} $SETTING\" exec $TEST_SERVICE"
    );
    home.manifest("dist/start.sh", &script);
}

/// Runs `action` under load, and checks that only a bad version fails requests.
fn with_load<T>(home: &TestHome, action: impl FnOnce() -> T) -> T {
    let port = home.gateway_port();
    thread::scope(|scope| {
        let (_running, stopped) = mpsc::channel::<()>();
        scope.spawn(move || {
            while stopped.recv_timeout(Duration::from_millis(15)) == Err(RecvTimeoutError::Timeout)
            {
                let (status, body) = get(port, HOST, "/mode").unwrap();
                assert!(
                    status == 200 || body.starts_with('v') && body.contains("bad"),
                    "{status} {body}"
                );
            }
        });
        action()
    })
}

fn wait_for_event(home: &TestHome, text: &str) -> String {
    wait_for_text(text, || admin(home, "/v1/timeline?app=roll"))
}

#[test]
fn gate_reverts_bad_code_and_promotes_good_code() {
    let home = start(GATED);
    write_code(&home, "v2-bad");
    check(&home, "synod up --plan", 0, &["step 1: 50% of requests for 1s"]);
    let parts = ["was reverted", "100% (", "stable + 30%", "the revert is release 3"];
    let error = with_load(&home, || check(&home, "synod up --detach", 1, &parts).stderr());
    let trace_command = error.split('`').find(|part| part.starts_with("synod trace")).unwrap();
    wait_for_text("/mode", || home.shell(trace_command).stdout());
    assert_eq!(home.get(HOST, "/mode").1, "v1 fine");
    check(&home, "synod why; synod rollout status --wait", 1, &["roll/web was reverted"]);
    wait_for_event(&home, "the rollout was reverted");

    // The record of the revert does not fail a later command.
    write_code(&home, "v1");
    check(&home, "synod up --detach", 0, &[]);

    write_code(&home, "v3");
    with_load(&home, || check(&home, "synod up --detach", 0, &["was promoted"]));
    assert_eq!(home.get(HOST, "/mode").1, "v3 fine");
    let timeline = wait_for_event(&home, "was promoted");
    assert!(!timeline.contains("restarted"), "{timeline}");
}

#[test]
fn gate_reverts_bad_config_and_halts_on_bad_secret() {
    let front = "[config.front]\nformat = 'yaml'\nvalue = 'mode: a'\n\
                 [service.front]\nrun = 'sleep 1000'\nneeds = ['web']\nenv.MODE = '${config.front.mode}'";
    let home = start(&format!("{GATED}\n{front}"));
    with_load(&home, || {
        check(&home, "synod config set main.mode bad", 1, &["was reverted", "synod trace show"]);
        check(&home, "synod config get main.mode", 0, &["fine"]);
        check(&home, "printf hush | synod secret set key", 1, &["halted", "set a working value"]);
    });
    assert_eq!(home.get(HOST, "/mode").1, "v1 fine");
    check(&home, "synod why web", 0, &["has a halted rollout"]);
    assert!(admin(&home, "/metrics").contains(r#"service="web",phase="halted"} 1"#));
    check(&home, "synod rollout promote", 4, &["--full"]);
    check(&home, "synod config set front.mode b", 1, &["roll/front is stored, and waits for web"]);
}

#[test]
fn blue_green_waits_for_promotion() {
    let home = start("update = { blue_green = true, hold = '0s', promote = 'manual' }");
    write_code(&home, "v2");
    check(&home, "synod up --detach", 0, &["`synod rollout promote roll/web`"]);
    assert_eq!(home.instances(None).iter().filter(|row| row["canary"] == true).count(), 1);
    assert_eq!(home.get(HOST, "/mode").1, "v1 fine");
    let script = "synod rollout promote; synod rollout status --wait --output json";
    with_load(&home, || check(&home, script, 0, &[r#""phase": "promoted""#]));
    assert_eq!(home.get(HOST, "/mode").1, "v2 fine");
}

#[test]
fn newer_apply_supersedes_rollout() {
    // Without requests, no step passes.
    let home = start(GATED);
    write_code(&home, "v2");
    let first = home.command(["up", "--detach"]).stderr(Stdio::piped()).spawn().unwrap();
    wait_for_event(&home, "gets 50% of requests");
    write_code(&home, "v3");
    check(&home, "synod up --detach --wait 1s", 5, &[]);
    let first = CliOutput(first.wait_with_output().unwrap());
    first.expect_code(4);
    first.expect_stderr("superseded");
    check(&home, "synod stop web && synod rollout abort", 0, &["was reverted: it was aborted"]);
    check(&home, "synod restart web", 0, &[]);
    assert_eq!(home.get(HOST, "/mode").1, "v1 fine");
    check(&home, "synod up --detach --no-canary", 0, &[]);
    assert_eq!(home.get(HOST, "/mode").1, "v3 fine");
}

#[test]
fn scales_by_command_and_by_requests() {
    let home = start("");
    check(&home, "synod scale web 0", 4, &["synod stop web"]);
    for count in [3, 1] {
        with_load(&home, || check(&home, &format!("synod scale web {count}"), 0, &[]));
        assert_eq!(home.instances(None).len(), count);
    }
    let instances = "instances = { max = 2, requests = '1/s', window = '3s' }";
    home.up(&home.manifest("app.toml", &format!("{MANIFEST}{instances}")));
    with_load(&home, || {
        wait_for_event(&home, "web was scaled from 1 to 2");
        wait_for_text("at its maximum of 2", || home.run(["why", "web"]).stdout());
    });
    wait_for_event(&home, "web was scaled from 2 to 1: the peak");
}

#[test]
fn up_says_why_a_step_waits() {
    let home = start(GATED);
    write_code(&home, "v2");
    let mut up = home.command(["up", "--detach"]).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(up.stderr.take().unwrap()).lines().map(Result::unwrap);
    assert!(lines.any(|line| line.contains("web: waiting: the new version has served 0 of")));
    check(&home, "synod rollout abort", 0, &[]);
    lines.for_each(drop);
    assert_eq!(up.wait().unwrap().code(), Some(1));
}
