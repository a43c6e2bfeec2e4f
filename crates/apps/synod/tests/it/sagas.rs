//! Tests the `synod saga` commands and `synod test --saga`.

use std::fs;

use serde_json::{Value, json};

use crate::home::{CliOutput, TestHome};

/// An idempotent service that rejects payments over 100.
const BANK_SCRIPT: &str = r#"
import http.server, json, os, threading

done, one_at_a_time = {}, threading.Lock()

class Bank(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["content-length"])))
        saga, step = self.headers["synod-saga"], self.headers["synod-step"]
        print(f"{self.path} for {saga}", flush=True)
        status = 200
        with one_at_a_time:
            if self.path == "/undo":
                done[saga, step] = "undone"
            elif body["input"]["total"] > 100 and step == "pay":
                status = 402
            else:
                done.setdefault((saga, step), "done")
            answer = json.dumps({"state": done.get((saga, step))}).encode()
        self.send_response(status)
        self.send_header("content-length", str(len(answer)))
        self.end_headers()
        self.wfile.write(answer)

    def log_message(self, *_):
        pass

http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Bank).serve_forever()
"#;

const APP: &str = r#"
app = "shop"

[service.bank]
run = "python3 bank.py"
ports.http = "auto"

[saga.checkout]
steps = [
  { name = "reserve", call = "bank:/do", undo = "bank:/undo" },
  { name = "pay", call = "bank:/do", undo = "bank:/undo" },
]

[saga.refund]
steps = [{ name = "boss", approval = "Refund it?" }]
"#;

const PAYMENT_APP: &str = r#"
app = "shop"

[service.payment]
run = "python3 payment.py"
ports.http = "auto"
data = "payment"

[saga.checkout]
steps = [{ name = "pay", call = "payment:/charges", undo = "payment:/refunds" }]
"#;

fn shop() -> TestHome {
    let home = TestHome::new();
    fs::write(home.path("bank.py"), BANK_SCRIPT).expect("a script");
    home.up(&home.manifest("app.toml", APP));
    home
}

/// Calls the docs' example service with each possible ordering of a step and its undo.
const ANY_ORDER_SCRIPT: &str = r#"
import json, os, sqlite3, urllib.request

def post(path, saga):
    body = json.dumps({"input": {"account": "ann", "cents": 500}, "steps": {}}).encode()
    headers = {"Synod-Saga": saga, "Synod-Step": "pay"}
    urllib.request.urlopen(urllib.request.Request(os.environ["PAYMENT_URL"] + path, body, headers))

for saga, paths in {
    "once": ["/charges"],
    "twice": ["/charges", "/charges"],
    "undone": ["/charges", "/refunds", "/refunds"],
    "undone-first": ["/refunds", "/charges"],
    "late": ["/charges", "/refunds", "/charges"],
}.items():
    for path in paths:
        post(path, saga)
print(sqlite3.connect(os.environ["SYNOD_DATA"] + "/payment.db").execute("SELECT sum(cents) FROM charges").fetchone()[0])
"#;

#[test]
fn documented_service_handles_any_order() {
    let manual = include_str!("../../../../../docs/apps/sagas.md");
    let (_, program) = manual.split_once("```python\n").expect("a service in Python");
    let (program, _) = program.split_once("```").expect("end of code block");
    let home = TestHome::new();
    fs::write(home.path("payment.py"), program).expect("a script");
    fs::write(home.path("any_order.py"), ANY_ORDER_SCRIPT).expect("a script");
    home.up(&home.manifest("app.toml", PAYMENT_APP));
    let order = r#"{"account":"ann","cents":100001}"#;
    let refused = run_json(&home, &["saga", "start", "checkout", "--input", order], 1);
    assert_eq!(refused["steps"][0]["state"], "refused");
    let output = home.run(["exec", "payment", "python3", "any_order.py"]);
    output.expect_code(0);
    assert_eq!(output.stdout().trim(), "1000", "exactly two charges remain");
}

fn run_json(home: &TestHome, args: &[&str], code: i32) -> Value {
    let output = home.run(args.iter().chain(&["--output", "json"]));
    output.expect_code(code);
    serde_json::from_str(&output.stdout()).expect("parse JSON output")
}

#[test]
fn starts_shows_and_undoes_saga() {
    let home = shop();
    let start = ["saga", "start", "checkout", "--key", "7", "--input", r#"{"total":9}"#];
    let done = run_json(&home, &start, 0);
    assert_eq!((&done["id"], &done["state"]), (&json!("checkout.7"), &json!("done")));
    assert_eq!(run_json(&home, &start, 0), done, "the same key is one saga");
    let too_expensive = ["saga", "start", "checkout", "--key", "8", "--input", r#"{"total":900}"#];
    let output = home.run(too_expensive);
    output.expect_code(1);
    let out = output.stdout();
    assert!(out.contains("undone: pay was refused: answered 402"), "{out}");
    assert!(out.contains("/undo for checkout.8"), "service logs are shown: {out}");

    home.run(["saga", "undo", "checkout.7"]).expect_code(0);
    let show = ["saga", "start", "checkout", "--key", "7", "--input", r#"{"total":9}"#];
    assert_eq!(run_json(&home, &show, 1)["state"], "undone");
    let all = run_json(&home, &["saga", "ls", "--state", "undone"], 0);
    let ids: Vec<_> = all.as_array().unwrap().iter().map(|saga| saga["id"].clone()).collect();
    assert_eq!(ids, ["checkout.7", "checkout.8"]);
    home.run(["saga", "show", "checkout.9"]).expect_code(3);
    home.run(["saga", "start", "checkot"]).expect_code(3);
}

#[test]
fn approves_while_app_is_down() {
    let home = shop();
    let waiting_saga =
        run_json(&home, &["saga", "start", "refund", "--key", "1", "--wait", "0s"], 5);
    assert_eq!(waiting_saga["state"], "running");
    home.run(["saga", "undo", "refund.2"]).expect_code(3);
    home.run(["down", "shop"]).expect_code(0);
    home.run(["saga", "--app", "shop", "approve", "refund.1", "--answer", r#""yes""#])
        .expect_code(0);
    home.up(&home.manifest("app.toml", APP));
    let done = run_json(&home, &["saga", "start", "refund", "--key", "1"], 0);
    assert_eq!(done["steps"][0]["answer"], "yes");
}

#[test]
fn reports_non_idempotent_steps() {
    let home = TestHome::new();
    let manifest = home.manifest("app.toml", APP).display().to_string();
    let test = |bank: &str, saga: &str| {
        fs::write(home.path("bank.py"), bank).expect("a script");
        let mut test = home.command(["test", &manifest, "--saga", saga]);
        CliOutput(test.env("TMPDIR", home.path("")).output().unwrap())
    };
    let safe = test(BANK_SCRIPT, r#"checkout={"total":9}"#);
    safe.expect_code(0);
    assert!(safe.stdout().contains("each step took effect once"), "{}", safe.stdout());
    assert!(safe.stdout().contains("reserve and pay contain no id"), "{}", safe.stdout());
    let refused = test(BANK_SCRIPT, r#"checkout={"total":900}"#);
    refused.expect_code(1);
    assert!(
        refused.stdout().contains("pay cannot be tested: answered 402"),
        "{}",
        refused.stdout()
    );

    let non_idempotent_script = BANK_SCRIPT.replace(
        "{\"state\": done.get((saga, step))}",
        "{\"box\": int.from_bytes(os.urandom(3), 'big')}",
    );
    let output = test(&non_idempotent_script, r#"checkout={"total":9}"#);
    output.expect_code(1);
    assert!(output.stdout().contains("reserve was done twice: `box` was"), "{}", output.stdout());
    home.run(["test", &manifest, "--saga", "checkot"]).expect_code(3);
}

#[test]
fn unattempted_pivot_is_undone_at_deadline() {
    let app = r#"
app = "shop"
service.post = { run = "sleep 600", ports.http = "auto", health.ready = "exec:true" }
saga.send = { deadline = "1s", steps = [{ name = "ship", call = "post:/", pivot = true }] }
"#;
    let home = TestHome::new();
    home.up(&home.manifest("app.toml", app));
    let undone = run_json(&home, &["saga", "start", "send", "--wait", "8s"], 1);
    assert_eq!(undone["why"], "the saga did not finish within 1s");
    assert_eq!(undone["steps"][0]["attempts"], 0);
}

#[test]
fn numbers_keep_all_their_digits() {
    const LONG_NUMBER: &str = "123456789012345678901234";
    let home = shop();
    let start = ["saga", "start", "refund", "--key", "1", "--input", "0.1234567890123456789012"];
    home.run(start.iter().chain(&["--wait", "0s"])).expect_code(5);
    // Approval is rejected until the step has started.
    let approve = ["saga", "approve", "refund.1", "--answer", LONG_NUMBER, "--output", "json"];
    let approved = (0..100).map(|_| home.run(approve).stdout()).find(|out| !out.is_empty());
    assert!(approved.expect("approval succeeds").contains(LONG_NUMBER));
    for args in [&start[..], &["saga", "show", "refund.1"], &["saga", "ls", "--output", "json"]] {
        let out = home.run(args).stdout();
        assert!(out.contains(LONG_NUMBER) && out.contains(start[6]), "{args:?}: {out}");
    }
}

#[test]
fn why_reports_stuck_saga_with_healthy_services() {
    let steps = r#"{ name = "ship", call = "bank:/do", pivot = true }, { name = "pay", call = "bank:/do" }"#;
    let home = TestHome::new();
    fs::write(home.path("bank.py"), BANK_SCRIPT).expect("a script");
    home.up(&home.manifest("app.toml", &format!("{APP}[saga.late]\nsteps = [{steps}]\n")));
    assert_eq!(run_json(&home, &["why"], 0), json!([]));
    let start = ["saga", "start", "late", "--key", "1", "--input", r#"{"total":900}"#];
    assert!(home.run(start).stdout().contains("stuck"));
    let causes = run_json(&home, &["why", "shop"], 0);
    let cause = causes.as_array().unwrap().last().expect("a cause");
    assert_eq!(cause["wrong"], "shop has a saga that is stuck");
    assert_eq!(cause["why"][0]["command"], "synod saga --app shop show late.1");
}
