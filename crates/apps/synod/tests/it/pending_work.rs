//! Tests that commands report the pending work that they affect, and work that is stuck.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::time::Instant;

use crate::console::ConsoleLink;
use crate::home::{TestHome, WAIT_TIMEOUT};

const BASE_MANIFEST: &str =
    "app = 'shop'\n[service.web]\nrun = '$TEST_SERVICE'\nports.http = 'auto'\n";

const CHECKOUT_SECTIONS: &str = r#"
[service.pay]
run = "$TEST_SERVICE"
ports.http = "auto"

[saga.checkout]
steps = [{ name = "pay", call = "pay:/", undo = "pay:/" }, { name = "boss", approval = "Ok?" }]
"#;

/// Subscriptions and a saga that get stuck: the service responds with 404 at `/env/UNSET`, and the
/// event `arrived` is never published.
const STUCK_WORK_SECTIONS: &str = r#"
[subscription.orders]
on = "order"
to = "web:/env/UNSET"

[subscription.mail]
on = "order"
to = "web:/env/UNSET"
give_up = "0s"

[saga.delivery]
on = "shipped"
expect = ["arrived"]
within = "1s"
"#;

#[track_caller]
fn assert_contains(text: &str, needles: &[&str]) {
    for needle in needles {
        assert!(text.contains(needle), "no {needle:?} in:\n{text}");
    }
}

/// Runs a command that must succeed, and returns both of its outputs.
#[track_caller]
fn run_ok(home: &TestHome, command: &str) -> String {
    let output = home.run(command.split(' '));
    output.expect_code(0);
    output.stdout() + &output.stderr()
}

fn metrics(home: &TestHome) -> String {
    let mut socket = UnixStream::connect(home.data_dir().join("api.sock")).unwrap();
    write!(socket, "GET /metrics HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n")
        .unwrap();
    let mut page = String::new();
    socket.read_to_string(&mut page).unwrap();
    page
}

#[test]
fn up_down_and_clear_report_affected_work() {
    let home = TestHome::new();
    home.up(&home.manifest(
        "app.toml",
        &format!("{BASE_MANIFEST}{CHECKOUT_SECTIONS}[subscription.jobs]\non = 'old'"),
    ));
    home.run(["saga", "start", "checkout", "--key", "1", "--wait", "0s"]);
    for command in ["event publish old"; 3].into_iter().chain(["event publish old --in 1h"]) {
        run_ok(&home, command);
    }
    assert_eq!(run_ok(&home, "up --plan").trim(), "app shop: nothing to change");

    home.manifest("app.toml", &format!("{BASE_MANIFEST}[subscription.jobs]\non = 'new'"));
    let affected = [
        "service pay is not in the manifest, but is needed by 1 unfinished saga (checkout.1)",
        "saga checkout is removed; its old definition still applies to 1 unfinished saga",
        "subscription jobs changes `on` and will not deliver",
        "1 delayed event of type old",
    ];
    assert_contains(&run_ok(&home, "up --plan"), &affected);
    run_ok(&home, "daemon stop");
    assert_contains(&run_ok(&home, "up --plan"), &affected);
    assert_contains(&run_ok(&home, "up --detach"), &affected);

    let renewal = home.run(["saga", "retry", "checkout.1", "--renew"]);
    renewal.expect_stderr("put the name back");

    run_ok(&home, "event publish new");
    let pending = ["1 unfinished saga (checkout.1)", "subscription jobs", "1 delayed event"];
    assert_contains(&run_ok(&home, "down"), &pending);
    assert_contains(&run_ok(&home, "event clear --yes"), &pending);
    assert!(!run_ok(&home, "event clear --yes").contains("warning"));
}

#[test]
fn reports_stuck_work_in_cli_console_and_metrics() {
    let home = TestHome::new();
    let link = ConsoleLink::find_in(
        &home
            .up(&home.manifest("app.toml", &format!("{BASE_MANIFEST}{STUCK_WORK_SECTIONS}")))
            .stderr(),
    );
    run_ok(&home, "event publish shipped --subject 1");
    for _ in 0..3 {
        run_ok(&home, "event publish order");
    }
    let findings = [
        "subscription shop/orders is blocked, and 3 events are pending",
        "synod subscription skip orders",
        "subscription shop/mail has 3 dead letters",
        "shop has a saga that is stuck",
    ];
    home.run_until_stderr(&["ps"], &findings);
    // Poll, because the lag is too high until the subscription has read past the event that the
    // saga publishes.
    wait_for(|| run_ok(&home, "why"), &findings);
    assert_contains(&run_ok(&home, "why shop"), &findings);
    assert_contains(&run_ok(&home, "why web"), &findings[..3]);
    let gauges = [
        r#"synod_subscription_blocked{app="shop",subscription="orders"} 1"#,
        r#"synod_subscription_lag_events{app="shop",subscription="orders"} 3"#,
        r#"synod_subscription_dead_letters{app="shop",subscription="mail"} 3"#,
        r#"synod_sagas_stuck{app="shop"} 1"#,
        r#"synod_quota_full{app="shop"} 0"#,
    ];
    assert_contains(&metrics(&home), &gauges);
    let cookie = link.open();
    wait_for(|| link.request("GET /?app=shop", &[&cookie]), &findings);
    assert_contains(&run_ok(&home, "ps --output json"), &findings);

    let renamed = format!("{BASE_MANIFEST}{STUCK_WORK_SECTIONS}")
        .replace("web", "site")
        .replace("orders", "sales");
    home.manifest("app.toml", &renamed.replace("subscription.mail", "subscription.staff"));
    assert_contains(&run_ok(&home, "up --plan"), &["synod event replay sales --from"]);

    let page = |name| link.request(&format!("GET /subscription?app=shop&name={name}"), &[&cookie]);
    assert_contains(&page("mail"), &[">Discard<"]);
    let blocked = page("orders");
    let action = blocked.split('"').find(|part| part.starts_with("/do/skip-event")).unwrap();
    let action = action.replace("&#38;", "&").replace("&amp;", "&");
    let url = run_ok(&home, "console --viewer");
    let origin = format!("origin: http://{}", url.split('/').nth(2).unwrap());
    assert_contains(
        &link.request(&format!("POST {action}"), &[&cookie, &origin]),
        &["You skipped event"],
    );
    assert_contains(&run_ok(&home, "ps"), &["subscription shop/orders has a dead letter"]);
}

#[track_caller]
fn wait_for(read: impl Fn() -> String, needles: &[&str]) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        let text = read();
        if needles.iter().all(|needle| text.contains(needle)) || Instant::now() > deadline {
            return assert_contains(&text, needles);
        }
    }
}

#[test]
fn status_commands_report_full_disk() {
    let home = TestHome::new();
    std::fs::create_dir_all(home.data_dir()).unwrap();
    let on_small_disk = |command: &str| {
        let mount = r#"mount -t tmpfs -o size=1m,mode=700 tmpfs "$SYNOD_DATA_DIR""#;
        home.shell(&format!("unshare --mount --map-root-user sh -c '{mount} && {command} 2>&1'"))
            .stdout()
    };
    if on_small_disk("echo mounted").is_empty() {
        // The test harness captures what `eprintln!` prints.
        return std::io::stderr().write_all(b"\nSKIPPED: no disk can be mounted here\n\n").unwrap();
    }
    let finding = format!("the disk of the data directory {} is full", home.data_dir().display());
    for command in ["synod ps", "synod daemon status", "synod why"] {
        assert_contains(&on_small_disk(command), &[&finding]);
    }
    assert!(!run_ok(&home, "ps").contains(&finding));
}
