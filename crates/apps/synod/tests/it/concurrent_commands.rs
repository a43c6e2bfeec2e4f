//! Tests concurrent commands that conflict over one app.

use std::fs;
use std::io::{BufRead, BufReader, Lines};
use std::process::{Child, ChildStderr, Stdio};

use crate::home::{TestHome, kill};

/// A `synod` command that runs in the background, with its stderr captured.
struct BackgroundCommand {
    command: Child,
    stderr: Lines<BufReader<ChildStderr>>,
}

impl BackgroundCommand {
    fn spawn(home: &TestHome, args: &[&str]) -> Self {
        let mut command = home.command(args).stderr(Stdio::piped()).spawn().expect("spawn synod");
        let stderr = BufReader::new(command.stderr.take().expect("stderr is piped")).lines();
        Self { command, stderr }
    }

    #[track_caller]
    fn expect_line(&mut self, needle: &str) {
        let mut lines = self.stderr.by_ref().map_while(Result::ok);
        assert!(lines.any(|line| line.contains(needle)), "{needle:?} was not printed");
    }

    fn signal(&self, signal: &str) {
        kill(self.command.id(), signal);
    }

    #[track_caller]
    fn expect_exit(mut self, code: i32, needle: &str) {
        let stderr: Vec<String> = self.stderr.map_while(Result::ok).collect();
        assert_eq!(self.command.wait().expect("wait for exit").code(), Some(code), "{stderr:#?}");
        assert!(stderr.iter().any(|line| line.contains(needle)), "no {needle:?} in {stderr:#?}");
    }
}

/// After SIGTERM, the service exits only once the file `end` exists.
const SLOW_STOP_APP: &str = r#"
app = "slow"
[service.db]
run = ["sh", "-c", "trap 'while [ ! -e end ]; do sleep 0.05; done; exit 0' TERM; echo trapped; while :; do sleep 0.05; done"]
health.ready = "log:trapped"
stop.grace = "10m"
"#;

/// Starts the app, and spawns a `synod down` that blocks on it.
fn spawn_blocked_down(home: &TestHome) -> BackgroundCommand {
    home.up(&home.manifest("app.toml", SLOW_STOP_APP));
    let mut down = BackgroundCommand::spawn(home, &["down", "--wait", "30s"]);
    down.expect_line("stopping");
    down
}

/// Starts the app again while its last instance is stopping.
fn up_during_down(home: &TestHome) {
    let mut up = BackgroundCommand::spawn(home, &["up", "--detach"]);
    up.expect_line("create service db");
    fs::write(home.path("end"), "").expect("write file");
    up.expect_exit(0, "ready");
}

#[test]
fn down_fails_if_up_restarts_app() {
    for is_interrupted in [false, true] {
        let home = TestHome::new();
        let mut down = spawn_blocked_down(&home);
        if is_interrupted {
            down.signal("INT");
            down.expect_line("Ctrl-C again kills");
        }
        up_during_down(&home);
        down.expect_exit(4, "slow was started again by another command");
    }
}

/// `down` gets the second Ctrl-C before it has noticed the `up`.
#[test]
fn down_does_not_kill_restarted_app() {
    let home = TestHome::new();
    let mut down = spawn_blocked_down(&home);
    down.signal("INT");
    down.expect_line("Ctrl-C again kills");
    down.signal("STOP");
    up_during_down(&home);
    let started = home.instance("db");
    down.signal("INT");
    down.signal("CONT");
    down.expect_exit(4, "slow was started again by another command");
    assert_eq!(home.instance("db"), started);
}

#[test]
fn up_fails_if_app_is_taken_down() {
    let home = TestHome::new();
    home.up(&home.manifest("other.toml", "app = \"other\"\n[service.b]\nrun = \"sleep 1000\"\n"));
    let text = "app = \"late\"\n[service.a]\nrun = \"sleep 1000\"\nhealth.ready = \"log:never\"\n";
    home.manifest("app.toml", text);
    let mut up = BackgroundCommand::spawn(&home, &["up", "--detach"]);
    up.expect_line("starting");
    home.run(["down"]).expect_code(0);
    up.expect_exit(1, "late was taken down");
}

#[test]
fn down_all_tolerates_already_stopped_app() {
    let home = TestHome::new();
    let quick = |name: &str| format!("app = \"{name}\"\n[service.a]\nrun = \"sleep 1000\"\n");
    // `down` waits for the apps in name order.
    home.up(&home.manifest("slow.toml", SLOW_STOP_APP));
    home.up(&home.manifest("swift.toml", &quick("swift")));
    home.up(&home.manifest("tail.toml", &quick("tail")));
    let mut down = BackgroundCommand::spawn(&home, &["down", "--all"]);
    down.expect_line("stopping");
    home.wait_for("a", "the instances to exit", <[_]>::is_empty);
    fs::write(home.path("end"), "").expect("write file");
    down.expect_exit(0, "slow is down");
    home.expect_nothing_running();
}

/// Writes a manifest whose build blocks until the file `built` exists, for at most a minute.
fn write_slow_build_manifest(home: &TestHome, name: &str) {
    fs::create_dir_all(home.path("src")).expect("a directory");
    let command = "echo started; until [ -e ../built ]; do sleep 0.05; done";
    let text = format!(
        "app = \"{name}\"\n[service.a]\nrun = \"sleep 1000\"\ndir = \"src\"\n\
         build = {{ command = \"{command}\", timeout = \"1m\" }}\n"
    );
    home.manifest(&format!("{name}.toml"), &text);
}

#[test]
fn ctrl_c_cancels_up_waiting_for_build() {
    let home = TestHome::new();
    write_slow_build_manifest(&home, "app");
    let mut first = BackgroundCommand::spawn(&home, &["up", "--detach"]);
    first.expect_line("| started");
    let mut second = BackgroundCommand::spawn(&home, &["up"]);
    second.expect_line("waiting for another command");
    second.signal("INT");
    second.expect_exit(130, "nothing was changed");
    fs::write(home.path("built"), "").expect("write file");
    first.expect_exit(0, "ready");
    home.instance("a");
}

#[test]
fn builds_in_same_directory_are_serialized() {
    let home = TestHome::new();
    write_slow_build_manifest(&home, "one");
    write_slow_build_manifest(&home, "two");
    let mut one = BackgroundCommand::spawn(&home, &["up", "one.toml", "--detach"]);
    one.expect_line("| started");
    let mut two = BackgroundCommand::spawn(&home, &["up", "two.toml", "--detach"]);
    let first_line = two.stderr.next().expect("first line").expect("UTF-8 output");
    fs::write(home.path("built"), "").expect("write file");
    one.expect_exit(0, "ready");
    two.expect_exit(0, "ready");
    assert!(first_line.contains("waiting for another command"), "{first_line}");
}

#[test]
fn waiting_commands_survive_daemon_restart() {
    for (args, done) in [(&["down"][..], "slow is down"), (&["stop", "db"], "db has stopped")] {
        let home = TestHome::new();
        home.up(
            &home.manifest("other.toml", "app = \"other\"\n[service.b]\nrun = \"sleep 1000\"\n")
        );
        home.up(&home.manifest("app.toml", SLOW_STOP_APP));
        let mut waiting = BackgroundCommand::spawn(&home, args);
        waiting.expect_line("stopping");
        let mut restart = home.command(["daemon", "restart"]);
        assert!(
            restart
                .env("SYNOD_TRUSTED_PROXIES", "10.0.0.1")
                .output()
                .expect("run synod")
                .status
                .success()
        );
        fs::write(home.path("end"), "").expect("write file");
        waiting.expect_exit(0, done);
        let trusted = fs::read_to_string(home.data_dir().join("gateway.trusted"));
        assert!(trusted.expect("the setting is preserved").contains("10.0.0.1"));
    }
}

#[test]
fn down_all_skips_restarted_app() {
    let home = TestHome::new();
    let quick = home.manifest("quick.toml", "app = \"z\"\n[service.b]\nrun = \"sleep 1000\"\n");
    home.up(&quick);
    home.up(&home.manifest("app.toml", SLOW_STOP_APP));
    let mut down = BackgroundCommand::spawn(&home, &["down", "--all"]);
    down.expect_line("stopping");
    home.up(&quick);
    fs::write(home.path("end"), "").expect("write file");
    down.expect_exit(4, "z was started again by another command");
    home.instance("b");
}

/// Spawns a `synod up` whose build blocks until the file `.built` exists.
fn spawn_blocked_up(home: &TestHome) -> BackgroundCommand {
    home.manifest("app.toml", &blocking_build_manifest("1000"));
    let mut up = BackgroundCommand::spawn(home, &["up", "--detach"]);
    up.expect_line("building a");
    up
}

fn blocking_build_manifest(seconds: &str) -> String {
    let build = "while [ ! -e .built ]; do sleep 0.05; done";
    format!("app = \"built\"\n[service.a]\nbuild = {build:?}\nrun = \"sleep {seconds}\"\n")
}

#[test]
fn test_rejects_app_started_while_waiting() {
    let home = TestHome::new();
    let up = spawn_blocked_up(&home);
    let mut test = BackgroundCommand::spawn(&home, &["test", "--", "true"]);
    test.expect_line("waiting for another command");
    fs::write(home.path(".built"), "").expect("write file");
    test.expect_exit(4, "a test would stop it");
    up.expect_exit(0, "ready");
}

#[test]
fn waiting_up_rereads_manifest() {
    let home = TestHome::new();
    let first = spawn_blocked_up(&home);
    let mut second = BackgroundCommand::spawn(&home, &["up", "--detach"]);
    second.expect_line("waiting for another command");
    home.manifest("app.toml", &blocking_build_manifest("2000"));
    fs::write(home.path(".built"), "").expect("write file");
    second.expect_exit(0, "ready");
    first.expect_exit(0, "ready");
    let cmdline = fs::read_to_string(format!("/proc/{}/cmdline", home.instance("a").1));
    assert_eq!(cmdline.expect("read cmdline"), "sleep\x002000\0");
}
