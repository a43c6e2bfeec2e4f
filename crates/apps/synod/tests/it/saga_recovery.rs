//! Tests sagas after `synod snapshot restore`.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;

use serde_json::{Value, json};

use crate::console::ConsoleLink;
use crate::home::TestHome;

const APP: &str = r#"
app = "shop"

[service.idle]
run = "sleep 600"

[saga.refund]
steps = [{ name = "boss", approval = "Refund it?" }]
"#;

#[test]
fn undoes_all_restored_sagas() {
    let home = TestHome::new();
    let manifest = home.manifest("app.toml", APP);
    home.up(&manifest);
    for key in ["1", "2"] {
        home.run(["saga", "start", "refund", "--key", key, "--wait", "0s"]).expect_code(5);
    }
    let backup = home.path("backup");
    let backup = backup.to_str().expect("UTF-8 path");
    home.run(["snapshot", "save", backup]).expect_code(0);

    let restored = TestHome::new();
    restored.run(["snapshot", "restore", backup]).expect_code(0);
    restored.up(&manifest);
    restored.run(["saga", "start", "refund", "--key", "new", "--wait", "0s"]).expect_code(5);
    restored
        .run_until_stderr(&["ps"], &["2 sagas that are stuck after a restore", "undo --restored"]);
    restored.run(["saga", "undo"]).expect_code(2);
    restored.run(["saga", "undo", "refund.1", "--restored"]).expect_code(2);
    let undone = restored.run(["saga", "undo", "--restored", "--output", "json"]);
    undone.expect_code(0);
    let report: Value = serde_json::from_str(&undone.stdout()).expect("parse JSON output");
    assert_eq!(report, json!({ "decided": ["refund.1", "refund.2"], "rejected": [] }));
    restored.run(["saga", "start", "refund", "--key", "1"]).expect_code(1);
    restored.run(["saga", "retry", "--restored"]).expect_stderr("no saga of shop waits");
}

#[test]
fn lists_history_across_restores() {
    let (source, mut home) = (TestHome::new(), TestHome::new());
    let manifest = source.manifest("app.toml", APP);
    home.up(&manifest);
    home.run(["saga", "start", "refund", "--key", "open", "--wait", "0s"]).expect_code(5);
    for key in ["1", "2"] {
        home.run(["saga", "start", "refund", "--key", key, "--wait", "0s"]).expect_code(5);
        home.run(["saga", "approve", &format!("refund.{key}")]).expect_code(0);
        home.run(["saga", "start", "refund", "--key", key]).expect_code(0);
        home.run(["event", "publish", &format!("before-restore-{key}")]).expect_code(0);
        let backup = home.path("backup");
        let backup = backup.to_str().expect("UTF-8 path");
        home.run(["snapshot", "save", backup]).expect_code(0);
        let restored = TestHome::new();
        restored.run(["snapshot", "restore", backup]).expect_code(0);
        restored.up(&manifest);
        home = restored;
    }
    let listed = home.run(["saga", "ls", "--state", "done"]).stdout();
    assert!(listed.contains("refund.1") && listed.contains("refund.2"), "{listed}");
    let link = ConsoleLink::find_in(&home.run(["console", "--viewer"]).stdout());
    let page = link.request("GET /events?app=shop", &[&link.open()]);
    assert!(page.contains("before-restore-1") && page.contains("before-restore-2"), "{page}");
    home.run(["saga", "skip", "refund.open"]).expect_stderr("step boss is skipped");
}

#[test]
fn lag_excludes_restore_gap() {
    let (home, restored) = (TestHome::new(), TestHome::new());
    let manifest = home.manifest("app.toml", &format!("{APP}[subscription.jobs]\non = 'job'"));
    home.up(&manifest);
    for batch in 0..3 {
        let event = |id: String| json!({"specversion": "1.0", "source": "t", "type": "job", "id": id, "subject": id});
        let body = (0..4000).map(|n| event(format!("{batch}-{n}"))).collect::<Value>().to_string();
        let mut socket = UnixStream::connect(home.data_dir().join("api.sock")).unwrap();
        let head = "POST /v1/apps/shop/events HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\
            content-type: application/cloudevents-batch+json";
        write!(socket, "{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len()).unwrap();
        socket.read_to_end(&mut Vec::new()).unwrap();
    }
    let backup = home.path("backup");
    let backup = backup.to_str().expect("UTF-8 path");
    home.run(["snapshot", "save", backup]).expect_code(0);
    restored.run(["snapshot", "restore", backup]).expect_code(0);
    restored.up(&manifest);
    restored.run(["event", "publish", "job"]).expect_code(0);
    let listed = restored.run(["subscription", "ls"]).stdout();
    assert!(listed.contains(" 12001 "), "{listed}");
}
