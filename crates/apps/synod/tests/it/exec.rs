//! Tests `synod exec` and `synod env`.

use std::process::Command;

use crate::home::TestHome;

const APP: &str = r#"
app = "here"
[service.db]
run = "sleep 1000"
dir = "data"
ports.sql = { proto = "tcp" }
health.ready = "none"
env = { PASSWORD = "it's a 'secret'" }
"#;

#[test]
fn exec_uses_service_environment() {
    let home = TestHome::new();
    std::fs::create_dir(home.path("data")).expect("create dir");
    home.up(&home.manifest("app.toml", APP));
    let pwd = home.path("data").canonicalize().expect("canonicalize path").display().to_string();
    let script = "echo \"$PASSWORD $PORT $SYNOD_SERVICE $(pwd)\"; exit 7";
    let exec = ["exec", "db", "--", "sh", "-c", script];
    let output = home.run(exec);
    output.expect_code(7);
    let stdout = output.stdout();
    assert!(
        stdout.starts_with("it's a 'secret' ") && stdout.ends_with(&format!(" db {pwd}\n")),
        "{stdout}"
    );

    // Clients are given the stable address, and not that of an instance.
    let url = home.run(["exec", "db", "--", "sh", "-c", "echo $DB_URL"]).stdout();
    for list in ["ps", "services"] {
        let listed = home.run([list]).stdout();
        assert!(url.starts_with("tcp://") && listed.contains(url.trim()), "{url}{listed}");
    }

    let env = home.run(["env", "db"]);
    env.expect_code(0);
    let sourced = format!("{}\necho \"$PASSWORD $PORT\"", env.stdout());
    let sourced = Command::new("sh").args(["-c", &sourced]).env_clear().output().expect("sh runs");
    assert!(stdout.starts_with(String::from_utf8_lossy(&sourced.stdout).trim()), "{stdout}");

    home.run(["exec", "db", "no-such-program", "--help"]).expect_code(127);
    home.run(["exec", "cache", "--", "true"]).expect_code(3);
    // Both commands work without a daemon, and do not start one.
    home.run(["daemon", "stop"]).expect_code(0);
    assert_eq!(home.run(exec).stdout(), stdout);
    assert_eq!(home.run(["env", "here/db"]).stdout(), env.stdout());
    home.run(["daemon", "status"]).expect_code(3);
    home.run(["stop", "db"]).expect_code(0);
    let stopped = home.run(exec);
    stopped.expect_code(7);
    assert_eq!(stopped.stdout(), stdout);
    home.run(["down"]).expect_code(0);
    home.run(exec).expect_code(3);
    assert!(!home.data_dir().join("last/instances/here").exists(), "its secrets are gone");
}
