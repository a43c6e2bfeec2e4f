//! `synod rehearse` and `synod test` leave the real app alone, with and without namespaces.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::process::{Command, Stdio};
use std::time::Instant;

use crate::home::{Home, PATIENCE, Ran, kill};
use crate::skipped::skipped;

const DB: &str = "app = 'shop'\n[service.db]\nrun = 'python3 ledger.py'\nports.http = 'auto'\n";
const LOAD: &str = "python3 ledger.py load";
const SYNOD: &str = env!("CARGO_BIN_EXE_synod");
const REHEARSE: [&str; 5] = ["rehearse", "--faults", "send-twice", "--seed", "2"];

/// An app with real data, whose manifest continues with `rest`.
fn shop(rest: &str) -> Home {
    let home = Home::new();
    home.manifest("app.toml", &format!("{DB}{rest}"));
    write(&home, "ledger.py", include_str!("isolation/ledger.py"));
    write(&home, "data/ledger", "real\n");
    fs::create_dir(home.path("tmp")).expect("a directory");
    home
}

fn write(home: &Home, name: &str, text: &str) {
    let path = home.path(name);
    fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
    fs::write(path, text).expect("a file");
}

#[track_caller]
fn expect_untouched(home: &Home, name: &str) {
    assert_eq!(fs::read_to_string(home.path(name)).expect("the file exists"), "real\n");
}

/// A command whose default data directory and temporary files are the test's own.
fn command(home: &Home, args: &[&str]) -> Command {
    let mut command = home.command(args);
    command.env("HOME", home.path("")).env("TMPDIR", home.path("tmp")).env_remove("XDG_STATE_HOME");
    command
}

fn run(home: &Home, args: &[&str]) -> Ran {
    Ran(command(home, args).output().expect("the binary runs"))
}

/// Rehearses with the load, which then runs the shell script `check`.
fn rehearse(home: &Home, args: &[&str], check: &str) -> Ran {
    run(home, &[&REHEARSE, args, &["--", "sh", "-exc", &format!("{LOAD}; {check}")]].concat())
}

fn has_namespaces(home: &Home) -> bool {
    let ran = home.run(["probe-sandbox", "--network"]);
    let is_refused = ran.0.status.code() == Some(1);
    if is_refused {
        skipped(&format!("this user cannot create namespaces: {}", ran.stderr()));
    }
    !is_refused
}

#[test]
fn the_sandbox_covers_live_data_and_hides_the_real_daemon() {
    let home = shop("data = 'data'\nenv_file = 'db.env'");
    if !has_namespaces(&home) {
        return;
    }
    write(&home, "db.env", "LEDGER=data/ledger");
    home.up(&home.path("app.toml"));
    let ran = rehearse(&home, &["--stop"], "grep order data/ledger; test ! -e state/api.sock");
    expect_untouched(&home, "data/ledger");
    ran.expect_code(0);
}

#[test]
fn without_a_sandbox_paths_to_real_data_are_refused() {
    for (rest, code) in [
        ("env_file = 'db.env'", 6),
        ("env.LEDGER = 'data/ledger'", 2),
        ("[service.other]\nrun = 'cat tmp/../data/ledger'", 6),
        ("env.URL = 'sqlite:///data/ledger'\n[profile.rehearse.service.db]\ndata = 'other'", 6),
    ] {
        let home = shop(&format!("data = 'data'\n{rest}"));
        write(&home, "db.env", "LEDGER=data/ledger");
        let ran = rehearse(&home, &["--sandbox", "off"], "");
        ran.expect_code(code);
        ran.expect_stderr("names the real data directory");
    }
}

#[test]
fn the_targets_of_links_are_copied() {
    let home = shop(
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
        let ran = rehearse(&home, args, &check);
        for name in ["data/ledger", "disk/ledger", "file"] {
            expect_untouched(&home, name);
        }
        ran.expect_code(0);
    }
    symlink(home.path(""), home.path("data/all")).expect("a link");
    rehearse(&home, &[], "").expect_code(6);
}

#[test]
fn a_test_in_a_second_directory_leaves_the_real_app_alone() {
    let home = shop("data = 'data'");
    let test = |args: &[&str], check: &str| {
        let script = format!("{LOAD}; {check}");
        run(&home, &[&["test"], args, &["--", "sh", "-exc", &script]].concat())
    };
    let second = ["--data-dir", "state-2"];
    // The app is down, so the test gets a copy.
    let ran = test(&[], &format!("{SYNOD} exec db sh -c 'grep real $SYNOD_DATA/ledger'"));
    expect_untouched(&home, "data/ledger");
    ran.expect_code(0);

    home.up(&home.path("app.toml"));
    let before = home.instance("db");
    for message in ["starts with empty data", "continues with the data"] {
        let ran = test(&second, &format!("{SYNOD} stop shop/db"));
        ran.expect_code(0);
        ran.expect_stderr(message);
    }
    test(&[&second[..], &["--in-place"]].concat(), "").expect_code(4);
    assert_eq!(home.instance("db"), before);
    expect_untouched(&home, "data/ledger");

    // This directory now has the real app's events, which must not be delivered to a copy.
    home.run(["down"]).expect_code(0);
    let ran = test(&[], "grep order data/ledger");
    ran.expect_code(0);
    ran.expect_stderr("uses the app's real data");
}

/// An app whose program writes to its `data` by a path that is not in the manifest.
fn shop_with_relative_path() -> Home {
    let home = shop("data = 'data'");
    write(&home, "ledger.py", &include_str!("isolation/ledger.py").replace("$SYNOD_DATA", "data"));
    home
}

fn test(home: &Home, args: &[&str], script: &str) -> Ran {
    run(home, &[&["test"], args, &["--", "sh", "-exc", script]].concat())
}

#[test]
fn a_relative_path_leads_to_the_data_of_the_test() {
    let home = shop_with_relative_path();
    if !has_namespaces(&home) {
        return;
    }
    let script = format!("{LOAD}; {SYNOD} exec db sh -c 'grep order $SYNOD_DATA/ledger'");
    home.up(&home.path("app.toml"));
    let ran = test(&home, &["--data-dir", "state-2"], &script);
    expect_untouched(&home, "data/ledger");
    ran.expect_code(0);

    home.run(["down"]).expect_code(0);
    fs::remove_dir_all(home.path("data")).expect("a directory");
    test(&home, &["--data-dir", "state-3"], &script).expect_code(0);
    assert!(!home.path("data/ledger").exists());
}

#[test]
fn a_test_without_a_sandbox_warns() {
    let (home, warning) = (shop("data = 'data'"), "only $SYNOD_DATA is redirected");
    test(&home, &["--sandbox", "off"], "").expect_stderr(warning);
    // Another app keeps the daemon running.
    home.up(&home.manifest("other.toml", &DB.replace("shop", "other")));
    let ran = test(&home, &["app.toml"], "");
    ran.expect_code(0);
    ran.expect_stderr(warning);
}

#[test]
fn the_real_app_never_starts_in_the_sandbox_of_a_test() {
    let home = shop("data = 'data'");
    if !has_namespaces(&home) {
        return;
    }
    // Another app keeps the test's daemon running.
    home.manifest("other.toml", &DB.replace("shop", "other"));
    test(&home, &["app.toml"], &format!("{SYNOD} up --detach other.toml")).expect_code(0);
    test(&home, &["app.toml"], "").expect_stderr("sandbox of another test");
    test(&home, &["app.toml", "--in-place"], "").expect_code(4);
    // After a restart the gateway is still in the sandbox, and would start the next daemon there.
    for verb in ["status", "restart"] {
        home.run(["daemon", verb]).expect_code(0);
        let ran = home.run(["up", "--detach", "app.toml"]);
        ran.expect_code(4);
        ran.expect_stderr("sandbox of a test");
    }
    home.run(["down", "--all"]).expect_code(0);
    home.up(&home.path("app.toml"));
}

/// Runs three tests, each of which must find the rows of the ones before it.
fn expect_data_is_kept(home: &Home) {
    for (sandbox, rows) in [("files", 13), ("off", 25), ("files", 37)] {
        let count = format!("{SYNOD} exec db sh -c 'wc -l < $SYNOD_DATA/ledger'");
        let script = format!("{LOAD}; test $({count}) = {rows}");
        test(home, &["--sandbox", sandbox], &script).expect_code(0);
    }
    expect_untouched(home, "data/ledger");
}

#[test]
fn later_tests_continue_with_the_copy() {
    let home = shop("data = 'data'");
    expect_data_is_kept(&home);
    // Only root keeps the copy outside the data directory.
    let copies = usize::from(synod_sys::user::id() == 0);
    assert_eq!(fs::read_dir(home.path("tmp")).expect("a directory").count(), copies);
}

#[test]
fn later_tests_continue_with_the_copy_of_another_user() {
    if synod_sys::user::id() != 0 {
        return skipped("only root can run a service as another user");
    }
    let home = shop("data = 'data'\nuser = 'nobody'");
    home.shell("chmod -R a+rX . && chown -R nobody data").expect_code(0);
    expect_data_is_kept(&home);
    home.shell("rm -r tmp/synod-test-*").expect_code(0);
    test(&home, &[], "").expect_code(4);
}

#[test]
fn a_load_task_reaches_the_daemon_of_the_copy() {
    let home = shop(&format!(
        "data = 'data'\n[profile.rehearse.service.load]\nkind = 'task'\n\
         run = ['sh', '-ec', '{LOAD}; {SYNOD} exec shop/db true']"
    ));
    run(&home, &REHEARSE).expect_code(0);
}

#[test]
fn another_build_is_refused_while_the_app_runs() {
    let home = shop(
        "build = 'echo real > program'\n[profile.rehearse.service.db]\nbuild = 'echo fake > program'",
    );
    home.up(&home.path("app.toml"));
    let test = ["test", "--data-dir", "state-2", "--profile", "rehearse", "--", "true"];
    for ran in [rehearse(&home, &[], ""), run(&home, &test)] {
        expect_untouched(&home, "program");
        ran.expect_code(6);
        ran.expect_stderr("--allow db.build");
    }
}

/// A server outside the app, and its port.
fn server() -> (TcpListener, u16) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    listener.set_nonblocking(true).expect("a socket");
    let port = listener.local_addr().expect("an address").port();
    (listener, port)
}

fn connect(port: u16) -> String {
    format!("python3 -c 'import socket; socket.create_connection((\"127.0.0.1\", {port}))'")
}

#[test]
fn a_fixed_port_never_leads_to_the_real_service() {
    let (home, (real, port)) = (shop(""), server());
    home.manifest("app.toml", &(DB.replace("'auto'", &port.to_string()) + "data = 'data'"));
    for ran in [run(&home, &["test", "--", "true"]), rehearse(&home, &["--sandbox", "off"], "")] {
        ran.expect_code(1);
        ran.expect_stderr("would reach another process; nothing was started");
    }
    if has_namespaces(&home) {
        rehearse(&home, &[], &connect(port)).expect_code(0);
    }
    assert!(real.accept().is_err());
}

#[test]
fn an_allowed_address_is_reachable() {
    let (bank, port) = server();
    let home = shop(&format!("data = 'data'\nenv.BANK = 'http://127.0.0.1:{port}'"));
    rehearse(&home, &["--allow", "BANK"], &connect(port)).expect_code(0);
    assert!(bank.accept().is_ok());
}

#[test]
fn a_killed_rehearsal_restarts_the_services_that_it_stopped() {
    let home =
        shop("[service.slow]\nrun = 'sh slow.sh'\ndata = 'data'\nhealth.ready = 'log:ready'");
    let script = "trap 'touch stopping; until test -e go; do sleep 0.02; done; exit' TERM\n\
        echo ready; while :; do sleep 0.02; done";
    write(&home, "slow.sh", script);
    home.up(&home.path("app.toml"));
    let (before, _) = home.instance("slow");
    let mut rehearsal = command(&home, &["rehearse", "--stop", "--", "true"]);
    let mut rehearsal = rehearsal.stderr(Stdio::null()).spawn().expect("the binary runs");
    let deadline = Instant::now() + PATIENCE;
    while !home.path("stopping").exists() && Instant::now() < deadline {
        std::thread::yield_now();
    }
    kill(rehearsal.id(), "KILL");
    rehearsal.wait().expect("it exits");
    write(&home, "go", "");
    home.wait_for("slow", "a new instance", |rows| {
        rows.iter().any(|row| row["ready"] == true && row["id"] != before)
    });
}

#[test]
fn the_copy_avoids_the_default_gateway_port() {
    let check = "test $(cat $SYNOD_DATA_DIR/gateway.port) -ne 8080";
    rehearse(&shop("data = 'data'"), &[], check).expect_code(0);
}

#[test]
fn other_users_cannot_read_the_copy() {
    let modes = "cd $SYNOD_DATA_DIR/..; test $(stat --printf %a, original load.log";
    if synod_sys::user::id() != 0 {
        rehearse(&shop("data = 'data'"), &[], &format!("{modes} .) = 700,600,700,")).expect_code(0);
        return skipped("only root can run a service as another user");
    }
    // Services of other users can enter the copy, but not what is closed to them in the real app.
    let home = shop("data = 'data'");
    fs::set_permissions(home.path(""), fs::Permissions::from_mode(0o700)).expect("a directory");
    let check = format!("{modes} . data$OLDPWD) = 700,600,711,700,");
    rehearse(&home, &[], &check).expect_code(0);
}

#[test]
fn a_task_may_share_the_data_of_a_service() {
    let home = shop(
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
fn a_report_ends_with_its_diagnosis() {
    let load = format!("for key in 1 2 3 4 5 6; do {SYNOD} saga start checkout --key $key; done");
    let ran = run(&shop(SAGA), &[&REHEARSE[..], &["--", "sh", "-c", &load]].concat());
    ran.expect_code(1);
    let report = ran.stdout();
    let (_, last) = report.rsplit_once("\n\n").expect("several paragraphs");
    assert!(last.contains("did it twice: POST /do from step charge of saga checkout"), "{report}");
}

#[test]
fn a_saga_test_reports_undos_as_not_judged() {
    let report = run(&shop(SAGA), &["test", "--saga", "checkout"]).stdout();
    assert!(report.contains("the undo of charge was not judged"), "{report}");
}
