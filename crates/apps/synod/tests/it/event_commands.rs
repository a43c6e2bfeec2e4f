//! `synod event` and `synod subscription`.

use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::time::Instant;

use serde_json::{Value, json};

use crate::home::{TestHome, WAIT_TIMEOUT};

/// The service responds 404 at the subscription's path, so every event becomes a dead letter.
const APP: &str = r#"
app = "bank"

[service.web]
run = "$TEST_SERVICE"
ports.http = "auto"

[subscription.deaf]
on = "account.*"
to = "web:/env/NOBODY"
give_up = "0s"
"#;

fn run_json(home: &TestHome, args: &[&str]) -> Value {
    let output = home.run(args.iter().chain(&["--output", "json"]));
    output.expect_code(0);
    serde_json::from_str(&output.stdout()).expect("parse JSON output")
}

/// Waits until the subscription has these dead letters.
fn wait_for_dead_letters(home: &TestHome, positions: &[u64]) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        let dead = run_json(home, &["subscription", "dead", "deaf"]);
        let found: Vec<_> =
            dead.as_array().unwrap().iter().map(|letter| &letter["position"]).collect();
        if found == positions {
            return;
        }
        assert!(Instant::now() < deadline, "{dead}");
    }
}

#[test]
fn publishes_lists_and_redelivers_events() {
    let home = TestHome::new();
    home.up(&home.manifest("app.toml", APP));
    let publish_opened =
        ["event", "publish", "account.opened", "--subject", "ann", "--data", "{\"a\": 1}"];
    assert_eq!(run_json(&home, &publish_opened), json!({ "position": 1 }));
    let publish_closed =
        ["event", "publish", "account.closed", "--subject", "\u{202e}ann", "--id", "x"];
    assert_eq!(run_json(&home, &publish_closed), json!({ "position": 2 }));
    let duplicate_response = json!({ "position": 2, "duplicate": true });
    assert_eq!(run_json(&home, &publish_closed), duplicate_response, "the same id is one event");
    home.run(["event", "publish", "other", "--id", "x"]).expect_code(4);
    home.run(["event", "publish", "a", "--data", "text"]).expect_code(2);

    let types = |args: &[&str]| {
        let all = run_json(&home, &[&["event", "ls"], args].concat());
        let all = all.as_array().unwrap().iter().map(|event| event["type"].as_str().unwrap());
        all.map(str::to_owned).collect::<Vec<_>>()
    };
    assert_eq!(types(&[]), ["account.opened", "account.closed"]);
    assert_eq!(types(&["--limit", "1"]), ["account.closed"], "the newest one");
    assert_eq!(types(&["--limit", "1", "--after", "0"]), ["account.opened"]);
    assert_eq!(types(&["--stream", "ann"]), ["account.opened"]);
    assert_eq!(types(&["--type", "account.closed"]), ["account.closed"]);
    let table = home.run(["event", "ls"]).stdout();
    assert!(table.contains("\\u{202e}ann") && table.contains("{\"a\":1}"), "{table}");

    for id in ["l1", "l2"] {
        let later = ["event", "publish", "remind", "--source", "/bank", "--in", "1h", "--id", id];
        assert_eq!(run_json(&home, &later), json!({ "position": null }));
    }
    home.run(["event", "cancel", "l1"]).expect_code(0);
    home.run(["event", "cancel", "l1"]).expect_code(3);
    let later = home.run(["event", "ls", "--later"]).stdout();
    assert!(later.contains("l2") && !later.contains("l1"), "{later}");

    let follow = home.command(["event", "follow", "--after", "1", "--output", "json"]);
    let mut follow = { follow }.stdout(Stdio::piped()).spawn().expect("spawn synod");
    let mut line = String::new();
    BufReader::new(follow.stdout.take().unwrap()).read_line(&mut line).expect("a line");
    assert!(line.contains("account.closed"), "{line}");
    follow.wait().expect("exits when stdout closes");

    wait_for_dead_letters(&home, &[1, 2]);
    home.run(["subscription", "dead", "deaf", "--skip", "all"]).expect_code(0);
    wait_for_dead_letters(&home, &[]);
    home.run(["event", "replay", "deaf", "--from", "2"]).expect_stderr("resumes after position 1");
    wait_for_dead_letters(&home, &[2]);
    home.run(["subscription", "dead", "deaf", "--retry", "2"]).expect_code(0);
    wait_for_dead_letters(&home, &[2]);
    let details = home.run(["subscription", "show", "deaf"]).stdout();
    assert!(
        details.contains("web:http/env/NOBODY") && details.contains("returned 404"),
        "{details}"
    );
    let listed = home.run(["subscription", "ls"]).stdout();
    assert!(listed.contains("account.*"), "{listed}");
    home.run(["subscription", "show", "def"]).expect_stderr("deaf");
    home.run(["event", "clear", "--yes"]).expect_code(4);
    home.run(["down"]).expect_code(0);
    home.expect_nothing_running();

    // Events and dead letters outlive the app, and it still accepts external publishes.
    let dead = run_json(&home, &["subscription", "dead", "deaf", "--app", "bank"]);
    assert_eq!(dead[0]["event"]["type"], "account.closed", "{dead}");
    let retry = home.run(["subscription", "dead", "deaf", "--app", "bank", "--retry", "all"]);
    retry.expect_stderr("its dead letters cannot be retried");
    retry.expect_code(3);
    home.run(["subscription", "dead", "deaf", "--app", "bank", "--skip", "all"]).expect_code(0);
    let dead = home.run(["subscription", "dead", "deaf", "--app", "bank"]);
    dead.expect_stderr("deaf has no dead letters");
    assert_eq!(types(&["--app", "bank"]), ["account.opened", "account.closed"]);
    let publish_while_down = ["event", "publish", "account.seen", "--app", "bank"];
    assert_eq!(run_json(&home, &publish_while_down), json!({ "position": 3 }));
    home.run(["event", "ls", "--app", "bnak"]).expect_code(3);
    home.run(["event", "clear", "--app", "bank"]).expect_code(2);
    home.run(["event", "clear", "--app", "bank", "--yes"]).expect_code(0);
    assert!(types(&["--app", "bank"]).is_empty());
    home.expect_nothing_running();
}
