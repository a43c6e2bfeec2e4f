//! Tests event positions, duplicate detection and sagas across repeated restores.

use serde_json::{Value, json};

use crate::home::TestHome;

const APP: &str = r#"
app = "shop"

[service.idle]
run = "sleep 600"

[saga.refund]
steps = [{ name = "boss", approval = "Refund it?" }]
"#;

fn publish(home: &TestHome, id: &str) -> Value {
    let output = home.run(["event", "publish", "placed", "--id", id, "--output", "json"]);
    output.expect_code(0);
    serde_json::from_str(&output.stdout()).expect("JSON")
}

fn save(home: &TestHome) -> String {
    let file = home.path("backup").to_str().expect("text").to_owned();
    home.run(["snapshot", "save", &file]).expect_code(0);
    file
}

#[test]
fn never_reuses_positions_and_detects_duplicates() {
    let original = TestHome::new();
    let manifest = original.manifest("app.toml", APP);
    original.up(&manifest);
    publish(&original, "old");
    let restore = |file: &str| {
        let home = TestHome::new();
        home.run(["snapshot", "restore", file]).expect_code(0);
        home.up(&manifest);
        home
    };
    let file = save(&original);
    let first = publish(&restore(&file), "first");
    let restored = restore(&file);
    let second = publish(&restored, "second");
    assert!(second["position"].as_u64() > first["position"].as_u64(), "{first} {second}");
    let again = publish(&restore(&save(&restored)), "old");
    assert_eq!(again, json!({ "position": 1, "duplicate": true }));
}

#[test]
fn warns_of_sagas_and_is_identical_on_all_members() {
    let original = TestHome::new();
    original.up(&original.manifest("app.toml", APP));
    original.run(["saga", "start", "refund", "--wait", "0s"]);
    let file = save(&original);
    let members = "a=http://127.0.0.1:1,b=http://127.0.0.1:2";
    let clusters = ["a", "b"].map(|name| {
        let args = ["snapshot", "restore", &file, "--name", name, "--initial-cluster", members];
        let dir = original.path(name);
        let output =
            original.run(["--data-dir", dir.to_str().expect("text")].into_iter().chain(args));
        output.expect_code(0);
        output.expect_stderr("app shop has 1 unfinished saga");
        output.expect_stderr("--skip-revisions");
        let stderr = output.stderr();
        let (_, rest) = stderr.split_once("new cluster ").expect("the cluster id");
        rest.split(';').next().map(str::to_owned)
    });
    assert_eq!(clusters[0], clusters[1]);
}
