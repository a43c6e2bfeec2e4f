//! Tests skipping a bad event that blocks a subscription or a rebuild.

use std::fs;
use std::time::Instant;

use serde_json::Value;

use crate::home::{TestHome, WAIT_TIMEOUT};

const REPORT_SCRIPT: &str = r#"
import http.server, os

class Report(http.server.BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["content-length"] or 0))
        self.send_response(500 if self.headers["ce-type"] == "bad" else 204)
        self.end_headers()

http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Report).serve_forever()
"#;

const APP: &str = r#"
app = "shop"

[service.report]
run = "python3 report.py"
ports.http = "auto"
data = "rows"

[subscription.report]
on = "*"
to = "report:/events"
"#;

#[track_caller]
fn wait_for_output(home: &TestHome, args: &[&str], needle: &str) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        let output = home.run(args).stdout();
        if output.contains(needle) {
            return;
        }
        assert!(Instant::now() < deadline, "no {needle:?} in:\n{output}");
    }
}

#[test]
fn skips_blocking_event_as_hinted() {
    let home = TestHome::new();
    fs::write(home.path("report.py"), REPORT_SCRIPT).expect("a script");
    fs::write(home.path("app.toml"), APP).expect("a manifest");
    home.up(&home.path("app.toml"));
    for kind in ["bad", "good"] {
        home.run(["event", "publish", kind]).expect_code(0);
    }
    let hint = "`synod subscription skip report --app shop`";
    wait_for_output(&home, &["subscription", "show", "report"], hint);
    home.run(["subscription", "ls"]).expect_stderr(hint);
    let none = home.run(["subscription", "dead", "report", "--skip", "all"]);
    none.expect_code(0);
    none.expect_stderr("report has no dead letters");
    none.expect_stderr(hint);

    home.run(["subscription", "skip", "report", "--position", "2"]).expect_code(4);
    home.run(["subscription", "skip", "report"]).expect_stderr("skipped event 1");
    wait_for_output(&home, &["subscription", "show", "report"], "2, 0 behind");

    home.run(["projection", "rebuild", "report"]).expect_code(0);
    wait_for_output(
        &home,
        &["projection", "ls"],
        "`synod subscription skip report --rebuild --app shop`",
    );
    home.run(["subscription", "skip", "report", "--rebuild"]).expect_code(0);
    wait_for_output(&home, &["projection", "ls"], "rows.1");
    let dead = home.run(["subscription", "dead", "report", "--output", "json"]).stdout();
    assert_eq!(serde_json::from_str::<Value>(&dead).expect("JSON")[0]["event"]["type"], "bad");
}
