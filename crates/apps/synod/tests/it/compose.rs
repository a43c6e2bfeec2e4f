//! Tests the commands on compose files, as far as they need no container runtime.

use std::fs;

use crate::home::TestHome;

const PROJECT: &str = "
name: wiki
services:
  web: {image: wiki, environment: [PASSWORD], privileged: true, tty: true}
  seed: {image: 'seed:$SEED_TAG', profiles: [seed]}
";

#[test]
fn checks_and_converts_project() {
    let home = TestHome::new();
    fs::write(home.path("compose.yaml"), PROJECT).unwrap();
    fs::write(home.path(".env"), "PASSWORD=hunter\nSEED_TAG=1\n").unwrap();
    let refused = home.run(["check", "compose.yaml"]);
    refused.expect_code(2);
    refused.expect_stderr("note: web: `tty` (compose.yaml:4) is ignored");
    refused.expect_stderr("cannot run: web: `privileged` (compose.yaml:4)");
    home.run(["init", "--containers", "--print"]).expect_code(1);
    home.run(["init", "--print"]).expect_stderr("`synod up compose.yaml`");

    let reset = "services: {web: {privileged: !reset null}}";
    fs::write(home.path("compose.override.yaml"), reset).unwrap();
    home.run(["check"]).expect_code(3);
    home.run(["check", "compose.yaml"]).expect_stderr("compose.yaml is valid: app wiki, 1 service");
    let expanded = |file| {
        let output = home.run(["check", file, "--expanded", "--profile", "seed"]);
        output.expect_code(0);
        output.stdout().split_once("[service.seed]").unwrap().1.to_owned()
    };
    let from_compose = expanded("compose.yaml");
    home.run(["init", "--containers"]).expect_stderr("the current values of SEED_TAG;");
    home.run(["check"]).expect_stderr("app.toml is valid");
    assert_eq!(expanded("app.toml"), from_compose);
    assert!(!from_compose.contains("hunter"));
}

#[test]
fn unused_compose_file_keeps_default_app() {
    let home = TestHome::new();
    fs::write(home.path("compose.yaml"), PROJECT).unwrap();
    fs::write(home.path("other.toml"), "app = 'other'\nservice.idle.run = 'cat'\n").unwrap();
    home.up(&home.path("other.toml"));
    home.run(["down", "compose.yaml"]).expect_stderr("wiki, the app of compose.yaml, is not");
    home.run(["down", "--volumes"]).expect_code(3);
    home.run(["down"]).expect_code(0);

    // The app may also have the compose project's name.
    fs::write(home.path("other.toml"), "app = 'wiki'\nservice.idle.run = 'cat'\n").unwrap();
    home.up(&home.path("other.toml"));
    home.run(["down"]).expect_code(0);
}
