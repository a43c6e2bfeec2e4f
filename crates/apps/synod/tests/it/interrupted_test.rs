//! Tests cleanup when `synod test` is cancelled or killed.

use std::fs;
use std::process::Child;
use std::time::Instant;

use crate::home::{TestHome, WAIT_TIMEOUT, kill};

/// Loops forever, and cleans up on SIGTERM.
const TEST_SCRIPT: &str = "trap 'sleep 0.1; echo cleaned > cleaned; exit 3' TERM; \
                      echo > begun; while :; do sleep 0.05; done";

/// Spawns `synod test` with `script`, and waits until the script runs.
fn spawn_test(home: &TestHome, script: &str) -> Child {
    let manifest = home.manifest("app.toml", "app = \"tst\"\n[service.db]\nrun = \"sleep 1000\"\n");
    let args = ["test", manifest.to_str().expect("text"), "--", "sh", "-c", script];
    let test = home.command(args).spawn().expect("run command");
    wait_for_file(home, "begun");
    test
}

fn wait_for_file(home: &TestHome, file: &str) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !home.path(file).exists() {
        assert!(Instant::now() < deadline, "no {file}");
    }
}

#[test]
fn cancelled_test_lets_command_clean_up() {
    let home = TestHome::new();
    let mut test = spawn_test(&home, TEST_SCRIPT);
    kill(test.id(), "TERM");
    assert_eq!(test.wait().expect("wait for exit").code(), Some(130));
    assert!(home.path("cleaned").exists());
    home.expect_nothing_running();
}

#[test]
fn killed_test_leaves_nothing_running() {
    let home = TestHome::new();
    let mut test = spawn_test(&home, TEST_SCRIPT);
    kill(test.id(), "KILL");
    test.wait().expect("wait for exit");
    wait_for_file(&home, "cleaned");
    home.expect_nothing_running();
    fs::remove_file(home.path("begun")).expect("remove file");
    home.run(["test", "--", "true"]).expect_code(0);
}

#[test]
fn cancelled_test_lets_nested_command_clean_up() {
    let home = TestHome::new();
    fs::write(home.path("runner"), TEST_SCRIPT).expect("write file");
    let mut test = spawn_test(&home, "sh runner; echo passed");
    kill(test.id(), "TERM");
    assert_eq!(test.wait().expect("wait for exit").code(), Some(130));
    assert!(home.path("cleaned").exists());
}
