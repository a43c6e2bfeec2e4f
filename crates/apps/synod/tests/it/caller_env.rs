//! Tests the environment that instances inherit from the shell that ran `up`.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::home::{CliOutput, TestHome, kill};

/// A marker in every secret value, so that leaks can be found.
const SECRET: &str = "hush";

const APP: &str = r#"
app = "env"

[service.named]
run = "$TEST_SERVICE"
ports.http = "auto"
env = { KEY = "${env.KEY}", MODE = "${env.MODE:-plain}", PLACE = "<${env.PLACE}>" }
env_file = "more.env"

[service.plain]
run = "$TEST_SERVICE"
ports.http = "auto"
"#;

/// Runs `up` from a shell with `variables`, and asserts that it prints no secret.
fn up(home: &TestHome, extra: &[&str], variables: &[(&str, &str)]) -> CliOutput {
    let arguments = [&["up", "env.toml"], extra].concat();
    let synod = home.command(arguments);
    let mut command = Command::new("sh");
    command.args(["-c", "ulimit -Sn 321; umask 027; exec \"$0\" \"$@\""]).arg(synod.get_program());
    command
        .args(synod.get_args())
        .current_dir(synod.get_current_dir().expect("working directory is set"));
    command.envs(synod.get_envs().filter_map(|(name, value)| Some((name, value?))));
    command.env_remove("TOKEN").envs(variables.iter().copied());
    let output = CliOutput(command.output().expect("run synod"));
    assert!(
        !(output.stdout() + &output.stderr()).contains(SECRET),
        "{}{}",
        output.stdout(),
        output.stderr()
    );
    output
}

fn env_var(home: &TestHome, service: &str, name: &str) -> String {
    home.get(&format!("{service}.env.localhost"), &format!("/env/{name}")).1
}

fn list_files(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let found = entries.map(|entry| entry.path());
    found.flat_map(|path| if path.is_dir() { list_files(&path) } else { vec![path] }).collect()
}

/// Asserts that secrets appear only in the expected private files, and never in the store, a log or
/// a command line.
fn check_secrets(home: &TestHome) {
    // The store's log is large. `str::contains` is fast enough, because the standard library is
    // optimized even in test builds.
    let has_secret = |path: &PathBuf| {
        fs::read(path).is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains(SECRET))
    };
    let found: Vec<_> = list_files(&home.data_dir()).into_iter().filter(has_secret).collect();
    assert!(!found.is_empty());
    for path in found {
        // A temporary file may have been renamed in the meantime.
        let Ok(metadata) = path.metadata() else { continue };
        let mode = metadata.permissions().mode() & 0o777;
        let is_expected = path.parent().is_some_and(|parent| parent.ends_with("surroundings"))
            || path.ends_with("environment.json")
            || path.ends_with("references.json");
        assert!(is_expected && mode == 0o600, "{} has mode {mode:o}", path.display());
    }
    for pid in home.processes() {
        let arguments = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        assert!(!arguments.contains(SECRET), "{arguments}");
    }
}

#[test]
fn instances_inherit_caller_environment() {
    let home = TestHome::new();
    home.manifest("env.toml", APP);
    let file = |name: &str, text: &str| fs::write(home.path(name), text).expect("write file");

    // Nothing starts while a file or a variable is missing.
    let output = up(&home, &["--detach"], &[("KEY", "hush-1"), ("PLACE", "x")]);
    output.expect_code(3);
    output.expect_stderr("service.named.env_file: cannot read");
    output.expect_stderr("more.env");
    file("more.env", "PORT=1\nMORE='hush more'\r\n");
    let output = up(&home, &["--detach"], &[("PLACE", "x")]);
    output.expect_code(2);
    output.expect_stderr("service.named: ${env.KEY} is not set");
    output.expect_stderr("KEY=... synod up");
    assert!(!home.data_dir().join("store").exists());

    // Start the daemon from a different shell.
    let other = home.manifest("other.toml", "app = \"other\"\n[service.a]\nrun = \"sleep 1000\"\n");
    home.up(&other);
    file(".env", "KEY=never\nPLACE=hush-there # a comment\n");
    let first = [("KEY", "hush-1"), ("TOKEN", "hush-old")];
    up(&home, &["--detach"], &first).expect_code(0);
    assert_eq!(env_var(&home, "named", "KEY"), "hush-1");
    assert_eq!(env_var(&home, "named", "MODE"), "plain");
    assert_eq!(env_var(&home, "named", "PLACE"), "<hush-there>");
    assert_eq!(env_var(&home, "named", "MORE"), "hush more");
    assert_eq!(env_var(&home, "plain", "TOKEN"), "hush-old");
    check_secrets(&home);
    let limits = fs::read_to_string(format!("/proc/{}/limits", home.instance("plain").1));
    let limits = limits.expect("read limits");
    let open_files = limits.lines().find(|line| line.starts_with("Max open files"));
    assert!(open_files.is_some_and(|line| line.contains(" 321 ")), "{limits}");
    let status = fs::read_to_string(format!("/proc/{}/status", home.instance("plain").1));
    assert!(status.expect("read status").contains("Umask:\t0027"));

    // Changing a variable that the manifest does not reference is reported, but restarts nothing.
    let before = (home.instance("named"), home.instance("plain"));
    let output = up(&home, &["--detach"], &[("KEY", "hush-1"), ("TOKEN", "hush-new")]);
    output.expect_code(0);
    output.expect_stderr("nothing to change");
    output.expect_stderr("TOKEN changed in your shell");
    assert_eq!((home.instance("named"), home.instance("plain")), before);

    // The environment survives a daemon crash and a restart.
    kill(home.daemon_pid(), "KILL");
    home.up(&other);
    home.run(["restart", "env/plain"]).expect_code(0);
    assert_ne!(home.instance("plain"), before.1);
    assert_eq!(env_var(&home, "plain", "TOKEN"), "hush-old");

    // Changing a referenced variable restarts only the service that references it.
    let plain = home.instance("plain");
    let second = [("KEY", "hush-2"), ("TOKEN", "hush-new")];
    file("more.env", "MORE=hush-less");
    let planned = up(&home, &["--plan"], &second);
    planned.expect_code(0);
    let reason = "restart service named: variable KEY, variable MORE changed";
    assert!(planned.stdout().contains(reason), "{}", planned.stdout());
    let notice = "\n  TOKEN changed in your shell";
    assert!(planned.stdout().contains(notice), "{}", planned.stdout());
    let output = up(&home, &["--detach"], &second);
    output.expect_stderr(reason);
    output.expect_stderr(notice);
    assert_eq!(env_var(&home, "named", "KEY"), "hush-2");
    assert_eq!(env_var(&home, "named", "MORE"), "hush-less");
    assert_eq!(home.instance("plain"), plain);
    check_secrets(&home);
    assert_eq!(
        list_files(&home.data_dir().join("surroundings")).len(),
        3,
        "one file per environment in use"
    );

    home.run(["down", "--all"]).expect_code(0);
    assert!(!home.data_dir().join("surroundings").exists(), "unused environments are deleted");
}

#[test]
fn redacts_caller_values_in_health_check_output() {
    let home = TestHome::new();
    let manifest = r#"
        app = "env"
        [service.web]
        run = "sleep 600"
        env = { LOGIN = "me ${env.PASSWORD}", HOST = "database" }
        health.ready = "exec:set -- $LOGIN; echo $HOST denied $2 $TOKEN; exit 1"
    "#;
    home.manifest("env.toml", manifest);
    fs::write(home.path(".env"), "PASSWORD=hush-file\n").expect("written");
    up(&home, &["--detach", "--wait", "1ms"], &[("TOKEN", "hush-shell")]);
    home.wait_for("web", "the check to fail", |rows| {
        rows.iter().any(|row| row.to_string().contains("denied"))
    });
    let status = home.ps().to_string();
    assert!(status.contains("database denied ${PASSWORD} ${TOKEN}"), "{status}");
}
