//! Commands in two terminals that want different things of one app.

use std::fs;
use std::io::{BufRead, BufReader, Lines};
use std::process::{Child, ChildStderr, Stdio};

use crate::home::{Home, kill};

/// A command that goes on while the test does something else.
struct Terminal {
    command: Child,
    said: Lines<BufReader<ChildStderr>>,
}

impl Terminal {
    fn open(home: &Home, args: &[&str]) -> Self {
        let mut command = home.command(args).stderr(Stdio::piped()).spawn().expect("it runs");
        let said = BufReader::new(command.stderr.take().expect("stderr is piped")).lines();
        Self { command, said }
    }

    #[track_caller]
    fn expect_line(&mut self, part: &str) {
        let mut lines = self.said.by_ref().map_while(Result::ok);
        assert!(lines.any(|line| line.contains(part)), "{part:?} was not said");
    }

    fn signal(&self, signal: &str) {
        kill(self.command.id(), signal);
    }

    #[track_caller]
    fn expect_end(mut self, code: i32, part: &str) {
        let said: Vec<String> = self.said.map_while(Result::ok).collect();
        assert_eq!(self.command.wait().expect("it ends").code(), Some(code), "{said:#?}");
        assert!(said.iter().any(|line| line.contains(part)), "no {part:?} in {said:#?}");
    }
}

/// Ends when there is a file `end`, and only then.
const SLOW: &str = r#"
app = "slow"
[service.db]
run = ["sh", "-c", "trap 'while [ ! -e end ]; do sleep 0.05; done; exit 0' TERM; echo trapped; while :; do sleep 0.05; done"]
health.ready = "log:trapped"
stop.grace = "10m"
"#;

/// The app, with a `synod down` that waits for it.
fn going_down(home: &Home) -> Terminal {
    home.up(&home.manifest("app.toml", SLOW));
    let mut down = Terminal::open(home, &["down", "--wait", "30s"]);
    down.expect_line("stopping");
    down
}

/// Starts the app again while its last instance ends.
fn overrule(home: &Home) {
    let mut up = Terminal::open(home, &["up", "--detach"]);
    up.expect_line("create service db");
    fs::write(home.path("end"), "").expect("it can be written");
    up.expect_end(0, "ready");
}

#[test]
fn down_ends_when_an_up_overrules_it_also_after_a_ctrl_c() {
    for is_interrupted in [false, true] {
        let home = Home::new();
        let mut down = going_down(&home);
        if is_interrupted {
            down.signal("INT");
            down.expect_line("Ctrl-C again kills");
        }
        overrule(&home);
        down.expect_end(4, "slow was started again by another command");
    }
}

/// The command gets the second Ctrl-C before it has read of the `up`.
#[test]
fn down_kills_nothing_that_an_up_has_started_meanwhile() {
    let home = Home::new();
    let mut down = going_down(&home);
    down.signal("INT");
    down.expect_line("Ctrl-C again kills");
    down.signal("STOP");
    overrule(&home);
    let started = home.instance("db");
    down.signal("INT");
    down.signal("CONT");
    down.expect_end(4, "slow was started again by another command");
    assert_eq!(home.instance("db"), started);
}

#[test]
fn an_up_whose_app_is_taken_down_before_it_is_ready_fails() {
    let home = Home::new();
    home.up(&home.manifest("other.toml", "app = \"other\"\n[service.b]\nrun = \"sleep 1000\"\n"));
    let text = "app = \"late\"\n[service.a]\nrun = \"sleep 1000\"\nhealth.ready = \"log:never\"\n";
    home.manifest("app.toml", text);
    let mut up = Terminal::open(&home, &["up", "--detach"]);
    up.expect_line("starting");
    home.run(["down"]).expect_code(0);
    up.expect_end(1, "late was taken down");
}

#[test]
fn down_of_all_apps_goes_on_past_one_that_is_gone() {
    let home = Home::new();
    let quick = |name: &str| format!("app = \"{name}\"\n[service.a]\nrun = \"sleep 1000\"\n");
    // They are waited for in the order of their names.
    home.up(&home.manifest("slow.toml", SLOW));
    home.up(&home.manifest("swift.toml", &quick("swift")));
    home.up(&home.manifest("tail.toml", &quick("tail")));
    let mut down = Terminal::open(&home, &["down", "--all"]);
    down.expect_line("stopping");
    home.wait_for("a", "their end", <[_]>::is_empty);
    fs::write(home.path("end"), "").expect("it can be written");
    down.expect_end(0, "slow is down");
    home.expect_nothing_running();
}

/// An app whose build lasts until there is a file `built`, or for a minute.
fn slow_build(home: &Home, name: &str) {
    fs::create_dir_all(home.path("src")).expect("a directory");
    let command = "echo begun; until [ -e ../built ]; do sleep 0.05; done";
    let text = format!(
        "app = \"{name}\"\n[service.a]\nrun = \"sleep 1000\"\ndir = \"src\"\n\
         build = {{ command = \"{command}\", timeout = \"1m\" }}\n"
    );
    home.manifest(&format!("{name}.toml"), &text);
}

#[test]
fn ctrl_c_leaves_an_up_that_waits_for_another_ones_build_and_changes_nothing() {
    let home = Home::new();
    slow_build(&home, "app");
    let mut first = Terminal::open(&home, &["up", "--detach"]);
    first.expect_line("| begun");
    let mut second = Terminal::open(&home, &["up"]);
    second.expect_line("waiting for another command");
    second.signal("INT");
    second.expect_end(130, "nothing was changed");
    fs::write(home.path("built"), "").expect("it can be written");
    first.expect_end(0, "ready");
    home.instance("a");
}

#[test]
fn two_apps_take_turns_at_building_in_one_directory() {
    let home = Home::new();
    slow_build(&home, "one");
    slow_build(&home, "two");
    let mut one = Terminal::open(&home, &["up", "one.toml", "--detach"]);
    one.expect_line("| begun");
    let mut two = Terminal::open(&home, &["up", "two.toml", "--detach"]);
    let first_word = two.said.next().expect("it says something").expect("it is text");
    fs::write(home.path("built"), "").expect("it can be written");
    one.expect_end(0, "ready");
    two.expect_end(0, "ready");
    assert!(first_word.contains("waiting for another command"), "{first_word}");
}

#[test]
fn commands_that_wait_go_on_with_the_next_daemon_and_leave_its_settings_alone() {
    for (args, done) in [(&["down"][..], "slow is down"), (&["stop", "db"], "db has stopped")] {
        let home = Home::new();
        home.up(
            &home.manifest("other.toml", "app = \"other\"\n[service.b]\nrun = \"sleep 1000\"\n")
        );
        home.up(&home.manifest("app.toml", SLOW));
        let mut waiting = Terminal::open(&home, args);
        waiting.expect_line("stopping");
        let mut restart = home.command(["daemon", "restart"]);
        assert!(
            restart
                .env("SYNOD_TRUSTED_PROXIES", "10.0.0.1")
                .output()
                .expect("it runs")
                .status
                .success()
        );
        fs::write(home.path("end"), "").expect("it can be written");
        waiting.expect_end(0, done);
        let trusted = fs::read_to_string(home.data_dir().join("gateway.trusted"));
        assert!(trusted.expect("it is kept").contains("10.0.0.1"));
    }
}

#[test]
fn down_of_all_apps_leaves_one_that_was_started_again() {
    let home = Home::new();
    let quick = home.manifest("quick.toml", "app = \"z\"\n[service.b]\nrun = \"sleep 1000\"\n");
    home.up(&quick);
    home.up(&home.manifest("app.toml", SLOW));
    let mut down = Terminal::open(&home, &["down", "--all"]);
    down.expect_line("stopping");
    home.up(&quick);
    fs::write(home.path("end"), "").expect("it can be written");
    down.expect_end(4, "z was started again by another command");
    home.instance("b");
}

/// The app, with a `synod up` whose build ends when there is a file `.built`.
fn building(home: &Home) -> Terminal {
    home.manifest("app.toml", &built("1000"));
    let mut up = Terminal::open(home, &["up", "--detach"]);
    up.expect_line("building a");
    up
}

fn built(seconds: &str) -> String {
    let build = "while [ ! -e .built ]; do sleep 0.05; done";
    format!("app = \"built\"\n[service.a]\nbuild = {build:?}\nrun = \"sleep {seconds}\"\n")
}

#[test]
fn a_test_refuses_an_app_that_an_up_was_still_building() {
    let home = Home::new();
    let up = building(&home);
    let mut test = Terminal::open(&home, &["test", "--", "true"]);
    test.expect_line("waiting for another command");
    fs::write(home.path(".built"), "").expect("it can be written");
    test.expect_end(4, "a test would end it");
    up.expect_end(0, "ready");
}

#[test]
fn an_up_that_had_to_wait_applies_the_manifest_as_it_is_then() {
    let home = Home::new();
    let first = building(&home);
    let mut second = Terminal::open(&home, &["up", "--detach"]);
    second.expect_line("waiting for another command");
    home.manifest("app.toml", &built("2000"));
    fs::write(home.path(".built"), "").expect("it can be written");
    second.expect_end(0, "ready");
    first.expect_end(0, "ready");
    let runs = fs::read_to_string(format!("/proc/{}/cmdline", home.instance("a").1));
    assert_eq!(runs.expect("it runs"), "sleep\x002000\0");
}
