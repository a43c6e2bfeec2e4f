//! What is refused, and how it is said.

use std::net::TcpListener;
use std::process::Command;

use crate::home::{Home, Ran};
use crate::skipped::skipped;

#[test]
fn a_bad_manifest_names_line_column_and_the_nearest_key() {
    let home = Home::new();
    let manifest =
        home.manifest("bad.toml", "app = \"bad\"\n[service.a]\nrun = \"true\"\nhelth = 1\n");
    let ran = home.run(["check", manifest.to_str().expect("text")]);
    ran.expect_code(2);
    ran.expect_stderr("4:1");
    ran.expect_stderr("health");
    ran.expect_stderr("SYN-0001");
}

#[test]
fn a_cycle_is_refused_before_anything_starts() {
    let home = Home::new();
    let manifest = home.manifest(
        "cycle.toml",
        "app = \"c\"\n[service.a]\nrun = \"true\"\nneeds = [\"b\"]\n\
         [service.b]\nrun = \"true\"\nneeds = [\"a\"]\n",
    );
    let ran = home.run(["up", manifest.to_str().expect("text")]);
    ran.expect_code(2);
    ran.expect_stderr("cycle");
    assert!(!home.data_dir().exists(), "nothing was started");
}

#[test]
fn a_disk_without_room_for_the_store_is_named() {
    let home = Home::new();
    let dir = home.data_dir();
    let manifest = home.manifest("one.toml", "app = \"one\"\n[service.a]\nrun = \"true\"\n");
    std::fs::create_dir(&dir).expect("it can be made");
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
    let ran = Ran(on_small_disk(env!("CARGO_BIN_EXE_synod")).expect("it runs"));
    ran.expect_code(1);
    ran.expect_stderr("is full: the store needs 64 MiB there");
}

#[test]
fn a_missing_program_is_named() {
    let home = Home::new();
    let manifest = home
        .manifest("missing.toml", "app = \"missing\"\n[service.a]\nrun = \"no-such-program-x\"\n");
    let ran = home.run(["up", manifest.to_str().expect("text"), "--detach"]);
    ran.expect_code(1);
    ran.expect_stderr("no-such-program-x");
    home.run(["down", "missing"]).expect_code(0);
}

/// Fails to bring up a service that wants `port`.
fn refused_port(home: &Home, port: u16) -> Ran {
    let manifest = home.manifest(
        "taken.toml",
        &format!(
            "app = \"taken\"\n[service.a]\nrun = \"$OBEDIENT\"\nports = {{ http = {port} }}\n"
        ),
    );
    let ran = home.run(["up", manifest.to_str().expect("text"), "--detach"]);
    ran.expect_code(1);
    ran
}

#[test]
fn a_taken_port_is_named() {
    let home = Home::new();
    let taken = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let port = taken.local_addr().expect("an address").port();
    let ran = refused_port(&home, port);
    ran.expect_stderr(&port.to_string());
}

#[test]
fn the_gateways_port_is_told_from_one_that_others_have() {
    let home = Home::new();
    home.run(["daemon", "start"]).expect_code(0);
    let port = home.gateway_port();
    let ran = refused_port(&home, port);
    ran.expect_stderr("Synod's own gateway");
    ran.expect_stderr("SYNOD_GATEWAY_PORT");
}

#[test]
fn a_start_names_the_setting_that_is_wrong() {
    let home = Home::new();
    let start = home.command(["daemon", "start"]).env("SYNOD_GATEWAY_PORT", "abc").output();
    let ran = Ran(start.expect("it runs"));
    ran.expect_code(2);
    ran.expect_stderr("SYNOD_GATEWAY_PORT can't be \"abc\"");
    ran.expect_stderr("0 takes a free one");
}

#[test]
fn a_restart_with_a_setting_that_is_wrong_leaves_the_daemon() {
    let home = Home::new();
    let taken = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let taken = taken.local_addr().expect("an address").port().to_string();
    home.run(["daemon", "start"]).expect_code(0);
    let daemon = home.daemon_pid();
    for (variable, value, code, reason) in [
        ("SYNOD_API_PORT", &*taken, 4, &*taken),
        ("SYNOD_FLIGHT_RECORDER", "much", 2, "no size"),
        ("SYNOD_GATEWAY_PORT", "70000", 2, "SYNOD_GATEWAY_PORT can't be \"70000\""),
        ("SYNOD_GATEWAY_PORT", &taken, 4, &taken),
        ("SYNOD_TRUSTED_PROXIES", "localhost", 2, "`localhost` is no address"),
    ] {
        let ran = home.command(["daemon", "restart"]).env(variable, value).output();
        let ran = Ran(ran.expect("it runs"));
        ran.expect_code(code);
        ran.expect_stderr("the daemon stays as it is");
        ran.expect_stderr(reason);
        assert_eq!(home.daemon_pid(), daemon, "{variable}");
    }
    let mut restart = home.command(["daemon", "restart"]);
    let both = restart.env("SYNOD_API_PORT", "9").env("SYNOD_GATEWAY_PORT", "9");
    let ran = Ran(both.output().expect("it runs"));
    ran.expect_code(2);
    ran.expect_stderr("are both 9");
    assert_eq!(home.daemon_pid(), daemon);
}

#[test]
fn a_second_daemon_on_the_directory_is_refused_with_the_holder() {
    let home = Home::new();
    home.run(["daemon", "start"]).expect_code(0);
    let ran = home.run(["daemon", "run"]);
    ran.expect_code(4);
    ran.expect_stderr(&home.daemon_pid().to_string());
    ran.expect_stderr("SYN-0003");
}

#[test]
fn the_same_app_from_another_file_is_a_conflict_that_names_both() {
    let home = Home::new();
    let text = "app = \"one\"\n[service.a]\nrun = \"$OBEDIENT\"\nports = { http = \"auto\" }\n";
    home.up(&home.manifest("one.toml", text));
    let other = home.manifest("other.toml", &format!("{text}build = \"touch built\"\n"));
    let ran = home.run(["up", other.to_str().expect("text"), "--detach"]);
    ran.expect_code(4);
    ran.expect_stderr("one.toml");
    ran.expect_stderr("other.toml");
    assert!(!home.path("built").exists(), "it is refused before it is built");
}

#[test]
fn a_damaged_data_directory_is_reported_and_not_cut() {
    let home = Home::new();
    let text = "app = \"one\"\n[service.a]\nrun = \"$OBEDIENT\"\nports = { http = \"auto\" }\n";
    let manifest = home.manifest("one.toml", text);
    home.up(&manifest);
    home.run(["daemon", "stop"]).expect_code(0);
    let log = first_log_segment(&home.data_dir().join("store"));
    let mut bytes = std::fs::read(&log).expect("the log is readable");
    bytes[300] ^= 0x40;
    std::fs::write(&log, bytes).expect("the log is writable");
    let ran = home.run(["up", manifest.to_str().expect("text"), "--detach"]);
    ran.expect_code(1);
    ran.expect_stderr(log.file_name().and_then(|name| name.to_str()).expect("text"));
    ran.expect_stderr("SYN-0004");
    // The store is beyond reach, the instances are not.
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
fn names_that_do_not_exist_are_refused_with_the_nearest() {
    let home = Home::new();
    let text = "app = \"one\"\n[service.api]\nrun = \"$OBEDIENT\"\nports = { http = \"auto\" }\n";
    home.up(&home.manifest("one.toml", text));
    let ran = home.run(["restart", "apu"]);
    ran.expect_code(3);
    ran.expect_stderr("api");
    home.run(["down", "two"]).expect_code(3);
}

#[test]
fn a_wrong_name_among_several_changes_nothing() {
    let home = Home::new();
    let text = "app = \"one\"\n[service.api]\nrun = \"$OBEDIENT\"\nports = { http = \"auto\" }\n";
    home.up(&home.manifest("one.toml", text));
    let before = home.instance("api");
    home.run(["stop", "api", "apu"]).expect_code(3);
    home.run(["logs", "apu"]).expect_code(3);
    assert_eq!(home.instance("api"), before);
}

#[test]
fn a_data_directory_may_lie_deep() {
    let home = Home::new();
    let text = "app = \"one\"\n[service.api]\nrun = \"$OBEDIENT\"\nports = { http = \"auto\" }\n";
    let manifest = home.manifest("one.toml", text);
    let deep = home.data_dir().join("d".repeat(150));
    for args in [["up", manifest.to_str().expect("text"), "-d"], ["down", "one", "-q"]] {
        let ran = home.command(args).env("SYNOD_DATA_DIR", &deep).output().expect("it runs");
        assert_eq!(ran.status.code(), Some(0), "{}", String::from_utf8_lossy(&ran.stderr));
    }
}

#[test]
fn a_flight_recorder_of_no_size_is_refused_by_the_command_that_starts_it() {
    let home = Home::new();
    let start = |size| {
        let mut command = home.command(["daemon", "start"]);
        let output = command.env("SYNOD_FLIGHT_RECORDER", size).output().expect("the binary runs");
        Ran(output)
    };
    let ran = start("lots");
    ran.expect_code(2);
    ran.expect_stderr("\"lots\" is no size");
    start("1MiB").expect_code(0);
}
