//! Tests that `synod rehearse` and `synod test` do not affect the real app, with and without
//! namespaces.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::process::{Command, Stdio};
use std::time::Instant;

use crate::home::{CliOutput, TestHome, WAIT_TIMEOUT, kill};
use crate::skipped::skipped;

const BASE_MANIFEST: &str =
    "app = 'shop'\n[service.db]\nrun = 'python3 ledger.py'\nports.http = 'auto'\n";
const LOAD: &str = "python3 ledger.py load";
const SYNOD: &str = env!("CARGO_BIN_EXE_synod");
const REHEARSE: [&str; 5] = ["rehearse", "--faults", "send-twice", "--seed", "2"];

/// Creates an app with real data. `manifest_suffix` is appended to its manifest.
fn shop_app(manifest_suffix: &str) -> TestHome {
    let home = TestHome::new();
    home.manifest("app.toml", &format!("{BASE_MANIFEST}{manifest_suffix}"));
    write(&home, "ledger.py", include_str!("isolation/ledger.py"));
    write(&home, "data/ledger", "real\n");
    fs::create_dir(home.path("tmp")).expect("a directory");
    home
}

fn write(home: &TestHome, name: &str, text: &str) {
    let path = home.path(name);
    fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
    fs::write(path, text).expect("a file");
}

#[track_caller]
fn expect_untouched(home: &TestHome, name: &str) {
    assert_eq!(fs::read_to_string(home.path(name)).expect("the file exists"), "real\n");
}

/// Returns a command with a private `HOME` and `TMPDIR`.
fn command(home: &TestHome, args: &[&str]) -> Command {
    let mut command = home.command(args);
    command.env("HOME", home.path("")).env("TMPDIR", home.path("tmp")).env_remove("XDG_STATE_HOME");
    command
}

fn run(home: &TestHome, args: &[&str]) -> CliOutput {
    CliOutput(command(home, args).output().expect("run synod"))
}

/// Rehearses with the load, which then runs the shell script `check`.
fn rehearse(home: &TestHome, args: &[&str], check: &str) -> CliOutput {
    run(home, &[&REHEARSE, args, &["--", "sh", "-exc", &format!("{LOAD}; {check}")]].concat())
}

fn has_namespaces(home: &TestHome) -> bool {
    let output = home.run(["probe-sandbox", "--network"]);
    let is_refused = output.0.status.code() == Some(1);
    if is_refused {
        skipped(&format!("this user cannot create namespaces: {}", output.stderr()));
    }
    !is_refused
}

#[test]
fn sandbox_hides_real_data_and_daemon() {
    let home = shop_app("data = 'data'\nenv_file = 'db.env'");
    if !has_namespaces(&home) {
        return;
    }
    write(&home, "db.env", "LEDGER=data/ledger");
    home.up(&home.path("app.toml"));
    let output = rehearse(&home, &["--stop"], "grep order data/ledger; test ! -e state/api.sock");
    expect_untouched(&home, "data/ledger");
    output.expect_code(0);
}

#[test]
fn rejects_real_data_paths_without_sandbox() {
    for (manifest_suffix, code) in [
        ("env_file = 'db.env'", 6),
        ("env.LEDGER = 'data/ledger'", 2),
        ("[service.other]\nrun = 'cat tmp/../data/ledger'", 6),
        ("env.URL = 'sqlite:///data/ledger'\n[profile.rehearse.service.db]\ndata = 'other'", 6),
    ] {
        let home = shop_app(&format!("data = 'data'\n{manifest_suffix}"));
        write(&home, "db.env", "LEDGER=data/ledger");
        let output = rehearse(&home, &["--sandbox", "off"], "");
        output.expect_code(code);
        output.expect_stderr("names the real data directory");
    }
}

#[test]
fn copies_symlink_targets() {
    let home = shop_app(
        "data = 'alias'\nenv.LEDGER = '$SYNOD_DATA/wal/ledger $SYNOD_DATA/wal/file $SYNOD_DATA/own'",
    );
    write(&home, "disk/ledger", "real\n");
    write(&home, "file", "real\n");
    for (link, target) in [
        ("alias", "data".into()),
        ("data/wal", home.path("disk")),
        ("data/own", home.path("data/ledger")),
        ("disk/file", "../file".into()),
    ] {
        symlink(target, home.path(link)).expect("a link");
    }
    let check = format!("{SYNOD} exec db sh -c 'grep real $SYNOD_DATA/wal/file'");
    for args in [&[][..], &["--sandbox", "off"]] {
        let output = rehearse(&home, args, &check);
        for name in ["data/ledger", "disk/ledger", "file"] {
            expect_untouched(&home, name);
        }
        output.expect_code(0);
    }
    symlink(home.path(""), home.path("data/all")).expect("a link");
    rehearse(&home, &[], "").expect_code(6);
}

#[test]
fn second_data_dir_does_not_affect_real_app() {
    let home = shop_app("data = 'data'");
    let test = |args: &[&str], check: &str| {
        let script = format!("{LOAD}; {check}");
        run(&home, &[&["test"], args, &["--", "sh", "-exc", &script]].concat())
    };
    let second = ["--data-dir", "state-2"];
    // The app is down, so the test gets a copy.
    let output = test(&[], &format!("{SYNOD} exec db sh -c 'grep real $SYNOD_DATA/ledger'"));
    expect_untouched(&home, "data/ledger");
    output.expect_code(0);

    home.up(&home.path("app.toml"));
    let before = home.instance("db");
    for message in ["starts with empty data", "continues with the data"] {
        let output = test(&second, &format!("{SYNOD} stop shop/db"));
        output.expect_code(0);
        output.expect_stderr(message);
    }
    test(&[&second[..], &["--in-place"]].concat(), "").expect_code(4);
    assert_eq!(home.instance("db"), before);
    expect_untouched(&home, "data/ledger");

    // The real app has now run on this data directory. Its events must not be delivered to a copy,
    // so the test uses the real data.
    home.run(["down"]).expect_code(0);
    let output = test(&[], "grep order data/ledger");
    output.expect_code(0);
    output.expect_stderr("uses the app's real data");
}

/// Creates an app whose program writes to its `data` by a path that is not in the manifest.
fn shop_with_relative_path() -> TestHome {
    let home = shop_app("data = 'data'");
    write(&home, "ledger.py", &include_str!("isolation/ledger.py").replace("$SYNOD_DATA", "data"));
    home
}

fn test(home: &TestHome, args: &[&str], script: &str) -> CliOutput {
    run(home, &[&["test"], args, &["--", "sh", "-exc", script]].concat())
}

#[test]
fn relative_path_resolves_to_test_data() {
    let home = shop_with_relative_path();
    if !has_namespaces(&home) {
        return;
    }
    let script = format!("{LOAD}; {SYNOD} exec db sh -c 'grep order $SYNOD_DATA/ledger'");
    home.up(&home.path("app.toml"));
    let output = test(&home, &["--data-dir", "state-2"], &script);
    expect_untouched(&home, "data/ledger");
    output.expect_code(0);

    home.run(["down"]).expect_code(0);
    fs::remove_dir_all(home.path("data")).expect("a directory");
    test(&home, &["--data-dir", "state-3"], &script).expect_code(0);
    assert!(!home.path("data/ledger").exists());
}

#[test]
fn warns_without_sandbox() {
    let (home, warning) = (shop_app("data = 'data'"), "only $SYNOD_DATA is redirected");
    test(&home, &["--sandbox", "off"], "").expect_stderr(warning);
    // Another app keeps the daemon running.
    home.up(&home.manifest("other.toml", &BASE_MANIFEST.replace("shop", "other")));
    let output = test(&home, &["app.toml"], "");
    output.expect_code(0);
    output.expect_stderr(warning);
}

#[test]
fn real_app_never_starts_in_sandbox() {
    let home = shop_app("data = 'data'");
    if !has_namespaces(&home) {
        return;
    }
    // Another app keeps the test's daemon running.
    home.manifest("other.toml", &BASE_MANIFEST.replace("shop", "other"));
    test(&home, &["app.toml"], &format!("{SYNOD} up --detach other.toml")).expect_code(0);
    test(&home, &["app.toml"], "").expect_stderr("sandbox of another test");
    test(&home, &["app.toml", "--in-place"], "").expect_code(4);
    // After a restart the gateway is still in the sandbox, and would start the next daemon there.
    for verb in ["status", "restart"] {
        home.run(["daemon", verb]).expect_code(0);
        let output = home.run(["up", "--detach", "app.toml"]);
        output.expect_code(4);
        output.expect_stderr("sandbox of a test");
    }
    home.run(["down", "--all"]).expect_code(0);
    home.up(&home.path("app.toml"));
}

/// Runs three tests, each of which must find the rows of the ones before it.
fn expect_data_is_kept(home: &TestHome) {
    for (sandbox, rows) in [("files", 13), ("off", 25), ("files", 37)] {
        let count = format!("{SYNOD} exec db sh -c 'wc -l < $SYNOD_DATA/ledger'");
        let script = format!("{LOAD}; test $({count}) = {rows}");
        test(home, &["--sandbox", sandbox], &script).expect_code(0);
    }
    expect_untouched(home, "data/ledger");
}

#[test]
fn later_tests_reuse_copy() {
    let home = shop_app("data = 'data'");
    expect_data_is_kept(&home);
    // Only root keeps the copy outside the data directory.
    let copies = usize::from(synod_sys::user::id() == 0);
    assert_eq!(fs::read_dir(home.path("tmp")).expect("a directory").count(), copies);
}

#[test]
fn later_tests_reuse_copy_owned_by_other_user() {
    if synod_sys::user::id() != 0 {
        return skipped("only root can run a service as another user");
    }
    let home = shop_app("data = 'data'\nuser = 'nobody'");
    home.shell("chmod -R a+rX . && chown -R nobody data").expect_code(0);
    expect_data_is_kept(&home);
    home.shell("rm -r tmp/synod-test-*").expect_code(0);
    test(&home, &[], "").expect_code(4);
}

#[test]
fn load_task_uses_rehearsal_daemon() {
    let home = shop_app(&format!(
        "data = 'data'\n[profile.rehearse.service.load]\nkind = 'task'\n\
         run = ['sh', '-ec', '{LOAD}; {SYNOD} exec shop/db true']"
    ));
    run(&home, &REHEARSE).expect_code(0);
}

#[test]
fn rejects_different_build_while_app_runs() {
    let home = shop_app(
        "build = 'echo real > program'\n[profile.rehearse.service.db]\nbuild = 'echo fake > program'",
    );
    home.up(&home.path("app.toml"));
    let test = ["test", "--data-dir", "state-2", "--profile", "rehearse", "--", "true"];
    for output in [rehearse(&home, &[], ""), run(&home, &test)] {
        expect_untouched(&home, "program");
        output.expect_code(6);
        output.expect_stderr("--allow db.build");
    }
}

/// Binds a listener outside the app, and returns it with its port.
fn external_listener() -> (TcpListener, u16) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    listener.set_nonblocking(true).expect("a socket");
    let port = listener.local_addr().expect("an address").port();
    (listener, port)
}

fn connect_command(port: u16) -> String {
    format!("python3 -c 'import socket; socket.create_connection((\"127.0.0.1\", {port}))'")
}

#[test]
fn fixed_port_never_reaches_real_service() {
    let (home, (real_listener, port)) = (shop_app(""), external_listener());
    home.manifest(
        "app.toml",
        &(BASE_MANIFEST.replace("'auto'", &port.to_string()) + "data = 'data'"),
    );
    for output in [run(&home, &["test", "--", "true"]), rehearse(&home, &["--sandbox", "off"], "")]
    {
        output.expect_code(1);
        output.expect_stderr("would reach another process; nothing was started");
    }
    if has_namespaces(&home) {
        rehearse(&home, &[], &connect_command(port)).expect_code(0);
    }
    assert!(real_listener.accept().is_err());
}

#[test]
fn allowed_address_is_reachable() {
    let (bank, port) = external_listener();
    let home = shop_app(&format!("data = 'data'\nenv.BANK = 'http://127.0.0.1:{port}'"));
    rehearse(&home, &["--allow", "BANK"], &connect_command(port)).expect_code(0);
    assert!(bank.accept().is_ok());
}

#[test]
fn killed_rehearsal_restarts_stopped_services() {
    let home =
        shop_app("[service.slow]\nrun = 'sh slow.sh'\ndata = 'data'\nhealth.ready = 'log:ready'");
    let script = "trap 'touch stopping; until test -e go; do sleep 0.02; done; exit' TERM\n\
        echo ready; while :; do sleep 0.02; done";
    write(&home, "slow.sh", script);
    home.up(&home.path("app.toml"));
    let (before, _) = home.instance("slow");
    let mut rehearsal = command(&home, &["rehearse", "--stop", "--", "true"]);
    let mut rehearsal = rehearsal.stderr(Stdio::null()).spawn().expect("run synod");
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !home.path("stopping").exists() && Instant::now() < deadline {
        std::thread::yield_now();
    }
    kill(rehearsal.id(), "KILL");
    rehearsal.wait().expect("wait for exit");
    write(&home, "go", "");
    home.wait_for("slow", "a new instance", |rows| {
        rows.iter().any(|row| row["ready"] == true && row["id"] != before)
    });
}

#[test]
fn copy_avoids_default_gateway_port() {
    let check = "test $(cat $SYNOD_DATA_DIR/gateway.port) -ne 8080";
    rehearse(&shop_app("data = 'data'"), &[], check).expect_code(0);
}

#[test]
fn other_users_cannot_read_the_copy() {
    let modes = "cd $SYNOD_DATA_DIR/..; test $(stat --printf %a, original load.log";
    if synod_sys::user::id() != 0 {
        rehearse(&shop_app("data = 'data'"), &[], &format!("{modes} .) = 700,600,700,"))
            .expect_code(0);
        return skipped("only root can run a service as another user");
    }
    // Services of other users can enter the copy, but the real app's directory permissions still
    // apply.
    let home = shop_app("data = 'data'");
    fs::set_permissions(home.path(""), fs::Permissions::from_mode(0o700)).expect("a directory");
    let check = format!("{modes} . data$OLDPWD) = 700,600,711,700,");
    rehearse(&home, &[], &check).expect_code(0);
}

#[test]
fn task_can_share_service_data() {
    let home = shop_app(
        "data = 'data'\nneeds = ['init']\n[service.init]\nkind = 'task'\ndata = 'data'\n\
         run = ['sh', '-c', 'echo real >> $SYNOD_DATA/runs']",
    );
    home.up(&home.path("app.toml"));
    rehearse(&home, &[], "").expect_code(4);
    rehearse(&home, &["--stop"], "").expect_code(0);
    expect_untouched(&home, "data/runs");
}

const SAGA: &str =
    "[saga.checkout]\nsteps = [{ name = 'charge', call = 'db:/do', undo = 'db:/undo' }]";

#[test]
fn report_ends_with_diagnosis() {
    let load = format!("for key in 1 2 3 4 5 6; do {SYNOD} saga start checkout --key $key; done");
    let output = run(&shop_app(SAGA), &[&REHEARSE[..], &["--", "sh", "-c", &load]].concat());
    output.expect_code(1);
    let report = output.stdout();
    let (_, last) = report.rsplit_once("\n\n").expect("several paragraphs");
    assert!(
        last.contains("applied the same request twice: POST /do from step charge of saga checkout"),
        "{report}"
    );
}

#[test]
fn saga_test_reports_undos_as_unverified() {
    let report = run(&shop_app(SAGA), &["test", "--saga", "checkout"]).stdout();
    assert!(report.contains("the undo of charge was not verified"), "{report}");
}
