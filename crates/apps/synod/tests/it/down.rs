//! Tests stopping apps, including when the daemon or the store is unavailable.

use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Command, Stdio};

use crate::home::{CliOutput, TestHome, kill};
use crate::process_cluster::ProcessCluster;

const APP: &str =
    "app = \"one\"\n[service.a]\nrun = \"$TEST_SERVICE\"\nports = { http = \"auto\" }\n";

#[test]
fn down_stops_all_processes_and_daemon() {
    let home = TestHome::new();
    home.up(&home.manifest("one.toml", APP));
    home.run(["down", "one"]).expect_code(0);
    home.expect_nothing_running();
}

#[test]
fn down_works_without_a_live_daemon() {
    let home = TestHome::new();
    home.up(&home.manifest("one.toml", APP));
    kill(home.daemon_pid(), "KILL");
    home.run(["down", "one"]).expect_code(0);
    home.expect_nothing_running();
}

/// SIGSTOP simulates a daemon under a debugger or on a swapping machine.
#[test]
fn commands_do_not_bypass_unresponsive_daemon() {
    let home = TestHome::new();
    let manifest = home.manifest("one.toml", APP);
    home.up(&manifest);
    let (before, daemon) = (home.instance("a"), home.daemon_pid());
    kill(daemon, "STOP");
    let manifest = manifest.to_str().expect("text");
    let commands: [&[&str]; 6] = [
        &["down"],
        &["up", manifest, "--detach"],
        &["ps"],
        &["services"],
        &["daemon", "status"],
        &["daemon", "stop"],
    ];
    let running = commands.map(|args| {
        let mut command = home.command(args);
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("run command")
    });
    for (args, command) in commands.iter().zip(running) {
        let output = CliOutput(command.wait_with_output().expect("wait for exit"));
        output.expect_code(5);
        output.expect_stderr(&format!("the daemon (pid {daemon}) is not responding"));
        output.expect_stderr(&format!("kill -CONT {daemon}"));
        assert_eq!(output.stdout().contains(&before.0), args[0] == "ps", "{args:?}");
    }
    home.run(["logs"]).expect_code(0);
    kill(daemon, "CONT");
    assert_eq!((home.instance("a"), home.daemon_pid()), (before, daemon));
}

#[test]
fn ctrl_c_stops_the_app_cleanly() {
    let home = TestHome::new();
    let manifest = home.manifest("one.toml", APP);
    let mut up = home
        .command(["up", manifest.to_str().expect("text")])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("run synod");
    home.wait_for("a", "a ready instance", |rows| rows.iter().any(|row| row["ready"] == true));
    kill(up.id(), "INT");
    let status = up.wait().expect("wait for exit");
    assert_eq!(status.code(), Some(130));
    home.expect_nothing_running();
}

const IGNORES_SIGTERM_APP: &str = r#"
app = "stubborn"
[service.a]
run = ["sh", "-c", "trap '' TERM; while :; do sleep 1; done"]
stop.grace = "10m"
"#;

#[test]
fn down_warns_before_killing() {
    let home = TestHome::new();
    home.up(&home.manifest("stubborn.toml", IGNORES_SIGTERM_APP));
    let mut down = home.command(["down"]).stderr(Stdio::piped()).spawn().expect("run command");
    let mut stderr = BufReader::new(down.stderr.take().expect("stderr is piped")).lines();
    let mut wait_for_any = |needles: [&str; 2]| {
        let mut lines = stderr.by_ref().map_while(Result::ok);
        lines
            .find(|line| needles.iter().any(|needle| line.contains(needle)))
            .expect("expected line is printed")
    };
    wait_for_any(["stopping"; 2]);
    kill(down.id(), "INT");
    let warning = wait_for_any(["Ctrl-C again kills", "killing"]);
    assert!(warning.contains("Ctrl-C again kills"), "{warning}");
    kill(down.id(), "INT");
    wait_for_any(["killing"; 2]);
    assert_eq!(down.wait().expect("wait for exit").code(), Some(0));
    home.expect_nothing_running();
}

/// A Python script that runs its arguments in a pseudo-terminal.
const PTY_SCRIPT: &str = "import pty, sys; pty.spawn(sys.argv[1:])";

#[test]
fn ctrl_c_message_replaces_table() {
    let home = TestHome::new();
    home.up(&home.manifest("stubborn.toml", IGNORES_SIGTERM_APP));
    let down = home.command(["down"]);
    let mut terminal = Command::new("python3")
        .args(["-c", PTY_SCRIPT])
        .arg(down.get_program())
        .args(down.get_args())
        .envs(down.get_envs().filter_map(|(name, value)| Some((name, value?))))
        .env("TERM", "xterm")
        .current_dir(home.path("."))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("python3 runs");
    let mut keys = terminal.stdin.take().expect("piped stdio");
    let mut screen = terminal.stdout.take().expect("piped stdio");
    let mut seen = String::new();
    let mut wait_for = |needle: &str| {
        while !seen.contains(needle) {
            let mut buffer = [0; 4096];
            let count = screen.read(&mut buffer).expect("read terminal");
            assert!(count > 0, "{needle:?} was not on the screen: {seen:?}");
            seen.push_str(&String::from_utf8_lossy(&buffer[..count]));
        }
    };
    wait_for("a-0-");
    keys.write_all(b"\x03").expect("send Ctrl-C");
    wait_for("\x1b[Jthe app is still stopping; Ctrl-C again kills it");
    keys.write_all(b"\x03").expect("send Ctrl-C");
    wait_for("\x1b[Jkilling");
    wait_for("stubborn is down");
    terminal.wait().expect("wait for exit");
    home.expect_nothing_running();
}

#[test]
fn second_ctrl_c_kills_services() {
    let home = TestHome::new();
    let manifest = home.manifest("stubborn.toml", IGNORES_SIGTERM_APP);
    let mut up = home
        .command(["up", manifest.to_str().expect("text")])
        .stderr(Stdio::piped())
        .spawn()
        .expect("run synod");
    let mut stderr = BufReader::new(up.stderr.take().expect("stderr is piped")).lines();
    let mut wait_for = |needle: &str| {
        let found = stderr.by_ref().map_while(Result::ok).any(|line| line.contains(needle));
        assert!(found, "{needle} was not printed");
    };
    wait_for("stubborn is ready");
    kill(up.id(), "INT");
    wait_for("stopping; Ctrl-C again kills");
    wait_for("a-0-");
    kill(up.id(), "INT");
    wait_for("killing");
    wait_for("stubborn is down");
    assert_eq!(up.wait().expect("wait for exit").code(), Some(130));
    home.expect_nothing_running();
}

#[test]
fn down_without_store_stops_only_named_app() {
    let home = TestHome::new();
    home.up(&home.manifest("one.toml", APP));
    home.up(&home.manifest("two.toml", &APP.replace("\"one\"", "\"two\"")));
    let instances = home.instances(None);
    let runs = |app: &str| {
        let row = instances.iter().find(|row| row["app"] == app).expect("find instance");
        home.processes().into_iter().any(|pid| row["pid"] == pid)
    };
    home.run(["daemon", "stop"]).expect_code(0);
    std::fs::remove_dir_all(home.data_dir().join("store")).expect("the store can be removed");
    home.run(["down", "three"]).expect_code(3);
    home.run(["down"]).expect_code(2);
    assert!(runs("one") && runs("two"));
    home.run(["down", "one"]).expect_code(0);
    assert!(!runs("one") && runs("two"), "the other app keeps running");
    home.run(["down", "--all"]).expect_code(0);
    home.expect_nothing_running();
}

#[test]
fn down_without_daemon_is_permanent() {
    let home = TestHome::new();
    home.up(&home.manifest("one.toml", APP));
    home.up(&home.manifest("two.toml", &APP.replace("\"one\"", "\"two\"")));
    home.run(["daemon", "stop"]).expect_code(0);
    let (store, away) = (home.data_dir().join("store"), home.path("away"));
    std::fs::rename(&store, &away).expect("move store away");
    home.run(["down", "one"]).expect_code(0);
    std::fs::rename(&away, &store).expect("move store back");
    let before = home.ps()["instances"].to_string();
    assert!(!before.contains("\"starting\""), "nothing is started again: {before}");
    home.wait_for("a", "the end of the app", |rows| rows.iter().all(|row| row["app"] == "two"));
}

#[test]
fn down_rejects_server_data_dir() {
    let cluster = ProcessCluster::new(1);
    let dir = cluster.data_dir("n1");
    let dir = dir.to_str().expect("UTF-8 path");
    let output = cluster.synod("n1", &["--data-dir", dir, "down"]);
    output.expect_code(3);
    output.expect_stderr("no app is running");
    output.expect_stderr("synod server");
}

/// Starts an app and kills its store. The cluster comes first in the tuple, so that its binding is
/// dropped after the daemon's.
fn with_lost_store() -> (ProcessCluster, TestHome, String) {
    let mut cluster = ProcessCluster::new(1);
    let home = TestHome::new();
    let manifest = home.manifest("one.toml", APP).to_str().expect("text").to_owned();
    home.run(["up", &manifest, "--detach", "--store", &cluster.store_url()]).expect_code(0);
    cluster.kill("n1");
    (cluster, home, manifest)
}

#[test]
fn ctrl_c_exits_when_store_is_lost() {
    let (mut cluster, home, manifest) = with_lost_store();
    for args in [&["up", &manifest, "--detach"][..], &["down"]] {
        let mut command = home.command(args).stderr(Stdio::piped()).spawn().expect("run command");
        let stderr = command.stderr.take().expect("piped stdio");
        while !catches_interrupts(command.id()) {}
        kill(command.id(), "INT");
        let mut stderr = BufReader::new(stderr).lines().map_while(Result::ok);
        assert!(stderr.any(|line| line.contains("Ctrl-C again to exit")), "{args:?}");
        kill(command.id(), "INT");
        assert_eq!(command.wait().expect("wait for exit").code(), Some(130), "{args:?}");
    }
    home.run(["daemon", "stop"]).expect_code(0);
    home.run(["down"]).expect_code(0);
    cluster.start("n1", &[]);
    cluster.wait_until_ready("n1");
}

/// Returns whether the process has installed a SIGINT handler.
fn catches_interrupts(pid: u32) -> bool {
    let status =
        std::fs::read_to_string(format!("/proc/{pid}/status")).expect("read process status");
    let caught = status.lines().find_map(|line| line.strip_prefix("SigCgt:")).expect("a mask");
    u64::from_str_radix(caught.trim(), 16).expect("a mask") & 0b10 != 0
}

#[test]
fn lost_store_hint_stops_apps() {
    let (mut cluster, home, _) = with_lost_store();
    let output = home.run(["down"]);
    output.expect_code(5);
    output.expect_stderr("`synod daemon stop && synod down`");
    home.run(["daemon", "stop"]).expect_code(0);
    home.run(["down"]).expect_code(0);
    home.expect_nothing_running();
    cluster.start("n1", &[]);
    cluster.wait_until_ready("n1");
}
