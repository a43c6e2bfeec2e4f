//! Event positions, duplicates and sagas across repeated restores.

use serde_json::{Value, json};

use crate::home::Home;

const APP: &str = r#"
app = "shop"

[service.idle]
run = "sleep 600"

[saga.refund]
steps = [{ name = "boss", approval = "Refund it?" }]
"#;

fn publish(home: &Home, id: &str) -> Value {
    let ran = home.run(["event", "publish", "placed", "--id", id, "--output", "json"]);
    ran.expect_code(0);
    serde_json::from_str(&ran.stdout()).expect("JSON")
}

fn save(home: &Home) -> String {
    let file = home.path("backup").to_str().expect("text").to_owned();
    home.run(["snapshot", "save", &file]).expect_code(0);
    file
}

#[test]
fn repeated_restores_reuse_no_position_and_recognize_old_events() {
    let original = Home::new();
    let manifest = original.manifest("app.toml", APP);
    original.up(&manifest);
    publish(&original, "old");
    let restore = |file: &str| {
        let home = Home::new();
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
fn a_restore_warns_of_running_sagas_and_gives_all_members_one_state() {
    let original = Home::new();
    original.up(&original.manifest("app.toml", APP));
    original.run(["saga", "start", "refund", "--wait", "0s"]);
    let file = save(&original);
    let members = "a=http://127.0.0.1:1,b=http://127.0.0.1:2";
    let clusters = ["a", "b"].map(|name| {
        let args = ["snapshot", "restore", &file, "--name", name, "--initial-cluster", members];
        let dir = original.path(name);
        let ran = original.run(["--data-dir", dir.to_str().expect("text")].into_iter().chain(args));
        ran.expect_code(0);
        ran.expect_stderr("app shop has 1 unfinished saga");
        ran.expect_stderr("--skip-revisions");
        let stderr = ran.stderr();
        let (_, rest) = stderr.split_once("new cluster ").expect("the cluster id");
        rest.split(';').next().map(str::to_owned)
    });
    assert_eq!(clusters[0], clusters[1]);
}
