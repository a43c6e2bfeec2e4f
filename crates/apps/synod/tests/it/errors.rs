//! Tests the error messages and exit codes for invalid input and conflicts.

use std::net::TcpListener;
use std::process::Command;

use crate::home::{CliOutput, TestHome};
use crate::skipped::skipped;

#[test]
fn unknown_key_reports_position_and_suggestion() {
    let home = TestHome::new();
    let manifest =
        home.manifest("bad.toml", "app = \"bad\"\n[service.a]\nrun = \"true\"\nhelth = 1\n");
    let output = home.run(["check", manifest.to_str().expect("text")]);
    output.expect_code(2);
    output.expect_stderr("4:1");
    output.expect_stderr("health");
    output.expect_stderr("SYN-0001");
}

#[test]
fn rejects_dependency_cycle() {
    let home = TestHome::new();
    let manifest = home.manifest(
        "cycle.toml",
        "app = \"c\"\n[service.a]\nrun = \"true\"\nneeds = [\"b\"]\n\
         [service.b]\nrun = \"true\"\nneeds = [\"a\"]\n",
    );
    let output = home.run(["up", manifest.to_str().expect("text")]);
    output.expect_code(2);
    output.expect_stderr("cycle");
    assert!(!home.data_dir().exists(), "nothing was started");
}

#[test]
fn reports_insufficient_disk_space() {
    let home = TestHome::new();
    let dir = home.data_dir();
    let manifest = home.manifest("one.toml", "app = \"one\"\n[service.a]\nrun = \"true\"\n");
    std::fs::create_dir(&dir).expect("create dir");
    // Only this command and its daemon see the small disk.
    let on_small_disk = |program: &str| {
        let mount = r#"mount -t tmpfs -o size=24m tmpfs "$SYNOD_DATA_DIR" && exec "$0" "$@""#;
        let mut command = Command::new("unshare");
        command
            .args(["--mount", "--map-root-user", "sh", "-c", mount, program, "up"])
            .arg(&manifest);
        command.arg("--detach").env("SYNOD_DATA_DIR", &dir).env("SYNOD_GATEWAY_PORT", "0").output()
    };
    if !on_small_disk("true").is_ok_and(|probe| probe.status.success()) {
        return skipped("no disk can be mounted here");
    }
    let output = CliOutput(on_small_disk(env!("CARGO_BIN_EXE_synod")).expect("run synod"));
    output.expect_code(1);
    output.expect_stderr("is full: the store needs 64 MiB there");
}

#[test]
fn reports_missing_program() {
    let home = TestHome::new();
    let manifest = home
        .manifest("missing.toml", "app = \"missing\"\n[service.a]\nrun = \"no-such-program-x\"\n");
    let output = home.run(["up", manifest.to_str().expect("text"), "--detach"]);
    output.expect_code(1);
    output.expect_stderr("no-such-program-x");
    home.run(["down", "missing"]).expect_code(0);
}

/// Runs `up` for a service on `port`, and expects it to fail.
fn fail_up_on_port(home: &TestHome, port: u16) -> CliOutput {
    let manifest = home.manifest(
        "taken.toml",
        &format!(
            "app = \"taken\"\n[service.a]\nrun = \"$TEST_SERVICE\"\nports = {{ http = {port} }}\n"
        ),
    );
    let output = home.run(["up", manifest.to_str().expect("text"), "--detach"]);
    output.expect_code(1);
    output
}

#[test]
fn reports_port_in_use() {
    let home = TestHome::new();
    let taken = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let port = taken.local_addr().expect("an address").port();
    let output = fail_up_on_port(&home, port);
    output.expect_stderr(&port.to_string());
}

#[test]
fn reports_port_used_by_gateway() {
    let home = TestHome::new();
    home.run(["daemon", "start"]).expect_code(0);
    let port = home.gateway_port();
    let output = fail_up_on_port(&home, port);
    output.expect_stderr("Synod's own gateway");
    output.expect_stderr("SYNOD_GATEWAY_PORT");
}

#[test]
fn start_reports_invalid_setting() {
    let home = TestHome::new();
    let start = home.command(["daemon", "start"]).env("SYNOD_GATEWAY_PORT", "abc").output();
    let output = CliOutput(start.expect("run synod"));
    output.expect_code(2);
    output.expect_stderr("SYNOD_GATEWAY_PORT can't be \"abc\"");
    output.expect_stderr("0 takes a free one");
}

#[test]
fn invalid_restart_keeps_daemon_running() {
    let home = TestHome::new();
    let taken = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let taken = taken.local_addr().expect("an address").port().to_string();
    home.run(["daemon", "start"]).expect_code(0);
    let daemon = home.daemon_pid();
    for (variable, value, code, reason) in [
        ("SYNOD_API_PORT", &*taken, 4, &*taken),
        ("SYNOD_FLIGHT_RECORDER", "much", 2, "not a valid size"),
        ("SYNOD_GATEWAY_PORT", "70000", 2, "SYNOD_GATEWAY_PORT can't be \"70000\""),
        ("SYNOD_GATEWAY_PORT", &taken, 4, &taken),
        ("SYNOD_TRUSTED_PROXIES", "localhost", 2, "`localhost` is not an IP address"),
    ] {
        let output = home.command(["daemon", "restart"]).env(variable, value).output();
        let output = CliOutput(output.expect("run synod"));
        output.expect_code(code);
        output.expect_stderr("the daemon was not restarted");
        output.expect_stderr(reason);
        assert_eq!(home.daemon_pid(), daemon, "{variable}");
    }
    let mut restart = home.command(["daemon", "restart"]);
    let both = restart.env("SYNOD_API_PORT", "9").env("SYNOD_GATEWAY_PORT", "9");
    let output = CliOutput(both.output().expect("run synod"));
    output.expect_code(2);
    output.expect_stderr("are both 9");
    assert_eq!(home.daemon_pid(), daemon);
}

#[test]
fn rejects_second_daemon() {
    let home = TestHome::new();
    home.run(["daemon", "start"]).expect_code(0);
    let output = home.run(["daemon", "run"]);
    output.expect_code(4);
    output.expect_stderr(&home.daemon_pid().to_string());
    output.expect_stderr("SYN-0003");
}

#[test]
fn rejects_same_app_from_another_manifest() {
    let home = TestHome::new();
    let text = "app = \"one\"\n[service.a]\nrun = \"$TEST_SERVICE\"\nports = { http = \"auto\" }\n";
    home.up(&home.manifest("one.toml", text));
    let other = home.manifest("other.toml", &format!("{text}build = \"touch built\"\n"));
    let output = home.run(["up", other.to_str().expect("text"), "--detach"]);
    output.expect_code(4);
    output.expect_stderr("one.toml");
    output.expect_stderr("other.toml");
    assert!(!home.path("built").exists(), "the build must not run");
}

#[test]
fn reports_corrupt_log() {
    let home = TestHome::new();
    let text = "app = \"one\"\n[service.a]\nrun = \"$TEST_SERVICE\"\nports = { http = \"auto\" }\n";
    let manifest = home.manifest("one.toml", text);
    home.up(&manifest);
    home.run(["daemon", "stop"]).expect_code(0);
    let log = first_log_segment(&home.data_dir().join("store"));
    let mut bytes = std::fs::read(&log).expect("the log is readable");
    bytes[300] ^= 0x40;
    std::fs::write(&log, bytes).expect("the log is writable");
    let output = home.run(["up", manifest.to_str().expect("text"), "--detach"]);
    output.expect_code(1);
    output.expect_stderr(log.file_name().and_then(|name| name.to_str()).expect("text"));
    output.expect_stderr("SYN-0004");
    // `down` stops the instances even though the store is unreadable.
    home.run(["down", "one"]).expect_code(0);
    home.expect_nothing_running();
}

fn first_log_segment(dir: &std::path::Path) -> std::path::PathBuf {
    let mut pending = vec![dir.to_owned()];
    let mut segments = Vec::new();
    while let Some(dir) = pending.pop() {
        for entry in std::fs::read_dir(dir).expect("a directory").flatten() {
            let path = entry.path();
            if path.is_dir() {
                pending.push(path);
            } else if path
                .file_name()
                .is_some_and(|name| name.as_encoded_bytes().starts_with(b"wal-"))
            {
                segments.push(path);
            }
        }
    }
    segments.into_iter().min().expect("the store has a log")
}

#[test]
fn unknown_name_suggests_closest() {
    let home = TestHome::new();
    let text =
        "app = \"one\"\n[service.api]\nrun = \"$TEST_SERVICE\"\nports = { http = \"auto\" }\n";
    home.up(&home.manifest("one.toml", text));
    let output = home.run(["restart", "apu"]);
    output.expect_code(3);
    output.expect_stderr("api");
    home.run(["down", "two"]).expect_code(3);
}

#[test]
fn one_unknown_name_aborts_command() {
    let home = TestHome::new();
    let text =
        "app = \"one\"\n[service.api]\nrun = \"$TEST_SERVICE\"\nports = { http = \"auto\" }\n";
    home.up(&home.manifest("one.toml", text));
    let before = home.instance("api");
    home.run(["stop", "api", "apu"]).expect_code(3);
    home.run(["logs", "apu"]).expect_code(3);
    assert_eq!(home.instance("api"), before);
}

#[test]
fn supports_long_data_dir_path() {
    let home = TestHome::new();
    let text =
        "app = \"one\"\n[service.api]\nrun = \"$TEST_SERVICE\"\nports = { http = \"auto\" }\n";
    let manifest = home.manifest("one.toml", text);
    let deep = home.data_dir().join("d".repeat(150));
    for args in [["up", manifest.to_str().expect("text"), "-d"], ["down", "one", "-q"]] {
        let output = home.command(args).env("SYNOD_DATA_DIR", &deep).output().expect("run synod");
        assert_eq!(output.status.code(), Some(0), "{}", String::from_utf8_lossy(&output.stderr));
    }
}

#[test]
fn rejects_invalid_flight_recorder_size() {
    let home = TestHome::new();
    let start = |size| {
        let mut command = home.command(["daemon", "start"]);
        let output = command.env("SYNOD_FLIGHT_RECORDER", size).output().expect("run synod");
        CliOutput(output)
    };
    let output = start("lots");
    output.expect_code(2);
    output.expect_stderr("\"lots\" is not a valid size");
    start("1MiB").expect_code(0);
}
