//! Tests how commands select an app from the working directory.

use std::fs;
use std::path::Path;

use crate::home::{CliOutput, TestHome};

fn write_app(home: &TestHome, dir: &str, name: &str) {
    fs::create_dir_all(home.path(dir)).expect("create dir");
    let text = format!("app = \"{name}\"\n[service.db]\nrun = \"sleep 1000\"\n");
    home.manifest(&format!("{dir}/app.toml"), &text);
}

fn run(home: &TestHome, dir: &str, args: &[&str]) -> CliOutput {
    // Set `PWD` as a shell would, with symlinks unresolved.
    let dir = home.path(dir);
    let mut command = home.command(args);
    CliOutput(command.current_dir(&dir).env("PWD", &dir).output().expect("run synod"))
}

#[test]
fn commands_target_only_local_manifest() {
    let home = TestHome::new();
    write_app(&home, "a", "alpha");
    write_app(&home, "b", "beta");
    fs::create_dir_all(home.path("a/src/deep")).expect("create dir");
    run(&home, "a/src", &["up", "--detach"]).expect_code(0);
    let db = home.instance("db");
    for args in [&["down"][..], &["stop", "db"], &["restart", "db"], &["down", "../b"]] {
        let output = run(&home, "b", args);
        output.expect_code(3);
        output.expect_stderr("beta, the app of");
        output.expect_stderr("is not running");
    }
    assert_eq!(home.instance("db"), db);
    // An explicit app name works from any directory, even if the daemon must be started first.
    home.run(["daemon", "stop"]).expect_code(0);
    run(&home, "b", &["restart", "alpha"]).expect_code(0);
    assert_ne!(home.instance("db"), db);
    run(&home, "a", &["stop"]).expect_code(0);
    assert!(home.instances(None).is_empty());
    run(&home, "a/src/deep", &["down"]).expect_code(0);
    home.expect_nothing_running();
}

#[test]
fn app_keeps_identity_when_manifest_moves() {
    let home = TestHome::new();
    write_app(&home, "releases/1", "site");
    write_app(&home, "releases/2", "site");
    let link_current = |release: &str| {
        let _ = fs::remove_file(home.path("current"));
        std::os::unix::fs::symlink(release, home.path("current")).expect("create symlink");
    };
    link_current("releases/1");
    run(&home, "current", &["up", "--detach"]).expect_code(0);
    let first = home.instance("db");
    link_current("releases/2");
    run(&home, ".", &["up", "current/app.toml", "--detach"]).expect_code(0);
    let second = home.instance("db");
    assert_ne!(first, second, "it runs in the directory of the new release");
    // Another checkout counts as a different app while the first one exists.
    run(&home, "releases/1", &["up", "--detach"]).expect_code(4);

    fs::remove_file(home.path("current")).expect("remove symlink");
    fs::rename(home.path("releases/2"), home.path("moved")).expect("move release");
    let output = run(&home, "moved", &["down"]);
    output.expect_code(3);
    output.expect_stderr("`synod up` here takes it over");
    run(&home, "moved", &["up", "--detach"]).expect_code(0);
    let directory = fs::read_link(format!("/proc/{}/cwd", home.instance("db").1));
    assert!(directory.is_ok_and(|dir| dir.ends_with(Path::new("moved"))), "its `dir` moved, too");
    run(&home, "moved", &["down"]).expect_code(0);
    home.expect_nothing_running();
}
