//! Tests whose command line ends early.

use std::fs;
use std::process::Child;
use std::time::Instant;

use crate::home::{Home, PATIENCE, kill};

/// Goes on for ever, and ends in its own way.
const RUNNER: &str = "trap 'sleep 0.1; echo cleaned > cleaned; exit 3' TERM; \
                      echo > begun; while :; do sleep 0.05; done";

/// Starts a test of this script, and waits until that runs.
fn begun(home: &Home, script: &str) -> Child {
    let manifest = home.manifest("app.toml", "app = \"tst\"\n[service.db]\nrun = \"sleep 1000\"\n");
    let args = ["test", manifest.to_str().expect("text"), "--", "sh", "-c", script];
    let test = home.command(args).spawn().expect("it runs");
    wait_for(home, "begun");
    test
}

fn wait_for(home: &Home, file: &str) {
    let give_up = Instant::now() + PATIENCE;
    while !home.path(file).exists() {
        assert!(Instant::now() < give_up, "no {file}");
    }
}

#[test]
fn a_test_that_is_cancelled_lets_its_command_clean_up() {
    let home = Home::new();
    let mut test = begun(&home, RUNNER);
    kill(test.id(), "TERM");
    assert_eq!(test.wait().expect("it ends").code(), Some(130));
    assert!(home.path("cleaned").exists());
    home.expect_nothing_running();
}

#[test]
fn a_test_that_is_killed_leaves_nothing_and_the_next_one_runs() {
    let home = Home::new();
    let mut test = begun(&home, RUNNER);
    kill(test.id(), "KILL");
    test.wait().expect("it ends");
    wait_for(&home, "cleaned");
    home.expect_nothing_running();
    fs::remove_file(home.path("begun")).expect("it is there");
    home.run(["test", "--", "true"]).expect_code(0);
}

#[test]
fn a_cancelled_test_lets_a_runner_below_a_shell_clean_up() {
    let home = Home::new();
    fs::write(home.path("runner"), RUNNER).expect("it can be written");
    let mut test = begun(&home, "sh runner; echo passed");
    kill(test.id(), "TERM");
    assert_eq!(test.wait().expect("it ends").code(), Some(130));
    assert!(home.path("cleaned").exists());
}
