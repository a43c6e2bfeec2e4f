//! Tests that `synod rehearse` detects duplicated effects, and passes a correct app.

use std::fs;

use serde_json::Value;

use crate::home::{CliOutput, TestHome};

/// An app that charges for orders. The variable `idempotent` controls whether `payment` honours
/// idempotency keys.
const MANIFEST: &str = include_str!("rehearse/app.toml");
const BANK_SCRIPT: &str = include_str!("rehearse/bank.py");

fn bank_app() -> TestHome {
    let home = TestHome::new();
    home.manifest("app.toml", MANIFEST);
    fs::write(home.path("bank.py"), BANK_SCRIPT).expect("a script");
    home
}

fn rehearse(home: &TestHome, args: &[&str]) -> CliOutput {
    home.run([&["rehearse", "app.toml", "--output", "json"], args].concat())
}

const LOAD: [&str; 4] = ["--", "python3", "bank.py", "load"];
const DOUBLE_CHARGE_ARGS: [&str; 4] = ["--var", "idempotent=no", "--faults", "send-twice"];

#[track_caller]
fn report(output: &CliOutput) -> Value {
    serde_json::from_slice(&output.0.stdout).expect("the report is JSON")
}

#[test]
fn detects_double_charge_reproducibly() {
    let home = bank_app();
    let run_case = || {
        let output = rehearse(&home, &[&DOUBLE_CHARGE_ARGS[..], &["--seed", "2"], &LOAD].concat());
        output.expect_code(1);
        let report = report(&output);
        // The gateway records one span per attempt.
        let spans = report["trace"]["spans"].as_array().expect("a trace");
        let payment_spans = spans.iter().filter(|span| span["service"] == "payment").count();
        assert_eq!(payment_spans, 2, "{spans:#?}");
        report["case"].clone()
    };
    let case = run_case();
    let finding = &case["findings"][0];
    assert_eq!((&finding["kind"], &finding["service"]), (&"doubled".into(), &"payment".into()));
    let load =
        case["findings"].as_array().expect("a list").iter().find(|one| one["kind"] == "load");
    let output = load.expect("load finding")["output"].to_string();
    assert!(output.contains("20 orders were charged"), "{output}");
    assert_eq!(run_case(), case);
}

#[test]
fn detects_non_idempotent_saga_step() {
    let output = rehearse(&bank_app(), &[&DOUBLE_CHARGE_ARGS[..], &["--seed", "2"]].concat());
    output.expect_code(1);
    let case = report(&output)["case"].clone();
    let finding = &case["findings"][0];
    assert_eq!(finding["service"], "payment", "{case}");
    let call = finding["call"].as_u64().expect("a number");
    let call = &case["calls"][usize::try_from(call).expect("index fits in usize")];
    assert_eq!(call["from"], "step pay of saga sale", "{call}");
}

#[test]
fn correct_app_passes_on_copied_data() {
    let home = bank_app();
    fs::create_dir(home.path("charges")).expect("a directory");
    fs::write(home.path("charges/kept"), "as it was").expect("a file");
    let faults = "cut,kill-called,kill-caller,kill-daemon,lose-answer,send-twice";
    let output = rehearse(&home, &[&["--faults", faults, "--seed", "6"], &LOAD[..]].concat());
    output.expect_code(0);
    let report = report(&output);
    assert!(report["faults"].as_u64().is_some_and(|faults| faults > 0), "{report}");
    let entries: Vec<_> =
        fs::read_dir(home.path("charges")).expect("list directory").flatten().collect();
    assert_eq!(entries.len(), 1, "the app worked on a copy: {entries:?}");
}

#[test]
fn rejects_app_with_external_address() {
    let home = bank_app();
    let with_bank = MANIFEST.replace("env = {", "env = { BANK = \"https://u:secret@bank.test/\",");
    home.manifest("app.toml", &with_bank);
    let output = rehearse(&home, &["--seed", "1"]);
    output.expect_code(6);
    output.expect_stderr("BANK points outside the app, to https://bank.test\n");
    output.expect_stderr("--allow BANK");
    assert!(!home.data_dir().exists(), "nothing was built or started");
}

#[test]
fn rejects_app_that_opens_real_files() {
    let home = bank_app();
    let script_with_own_db =
        BANK_SCRIPT.replace("os.environ[\"SYNOD_DATA\"] + \"/charges.db\"", "\"own.db\"");
    let script = script_with_own_db.replace(
        "else:\n    HTTPServer",
        "else:\n    kept = open(\"own.db\", \"a\")\n    HTTPServer",
    );
    fs::write(home.path("bank.py"), script).expect("a script");
    let output = rehearse(&home, &[&["--faults", "cut", "--seed", "1"], &LOAD[..]].concat());
    output.expect_code(6);
    output.expect_stderr("own.db, which is outside the rehearsal's copy");
    assert_eq!(fs::metadata(home.path("own.db")).expect("file metadata").len(), 0);
    let allow_args = ["--faults", "cut", "--seed", "1", "--allow", "own.db"];
    rehearse(&home, &[&allow_args, &LOAD[..]].concat()).expect_code(0);
}

/// The saga `sale` pays and then fails to ship, and `mail` subscribes to undone sagas. The service
/// responds with the status in the last path segment.
const SALE_APP: &str = r#"
app = "answers"
[vars]
refund = "200"
mail = "200"
[service.desk]
run = "python3 desk.py"
ports.http = "auto"
[saga.sale]
steps = [
  { name = "pause", sleep = "200ms" },
  { name = "pay", call = "desk:/charges/200", undo = "desk:/refunds/${vars.refund}", retry = "10ms..10ms" },
  { name = "ship", call = "desk:/parcels/409", pivot = true },
]
[subscription.mail]
on = "synod.saga.undone"
to = "desk:/mail/${vars.mail}"
"#;

/// The service. With an argument it acts as the load instead, and starts sagas without waiting for
/// them.
const SALE_SCRIPT: &str = r#"
import os, sys
from http.server import BaseHTTPRequestHandler, HTTPServer
from urllib.request import Request, urlopen

class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        # WRITES
        self.send_response(int(self.path[-3:]))
        self.send_header("Content-Length", "0")
        self.end_headers()

if sys.argv[1:]:
    for number in range(12):
        headers = {"Authorization": "Bearer " + os.environ["SYNOD_TOKEN"], "Idempotency-Key": str(number)}
        urlopen(Request(os.environ["SYNOD_URL"] + "/v1/sagas/sale", b"{}", headers))
else:
    HTTPServer.request_queue_size = 64
    HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"#;

fn sale_app(program: &str) -> TestHome {
    let home = TestHome::new();
    home.manifest("app.toml", SALE_APP);
    fs::write(home.path("desk.py"), program).expect("a script");
    home
}

fn rehearse_sales(home: &TestHome, args: &[&str]) -> CliOutput {
    let rest = ["--faults", "send-twice", "--seed", "2", "--", "python3", "desk.py", "load"];
    rehearse(home, &[args, &rest[..]].concat())
}

#[test]
fn injects_faults_into_sagas_that_outlast_load() {
    let output = rehearse_sales(&sale_app(SALE_SCRIPT), &[]);
    output.expect_code(0);
    // Each saga makes three calls, plus one delivery to `mail`.
    output.expect_stderr("seed 2: 48 calls");
    assert_ne!(report(&output)["faults"], 0);
}

#[test]
fn stuck_sagas_fail_unless_allowed() {
    let home = sale_app(SALE_SCRIPT);
    let output = rehearse_sales(&home, &["--var", "refund=404"]);
    output.expect_code(2);
    for needle in
        ["12 sale sagas are stuck", "does desk accept POST /refunds/404?", "Calls of sale."]
    {
        output.expect_stderr(needle);
    }
    output.expect_stderr("--allow saga.sale");
    rehearse_sales(&home, &["--var", "refund=404", "--allow", "saga.sale"]).expect_code(0);
}

#[test]
fn fails_if_undo_keeps_failing() {
    let output = rehearse_sales(&sale_app(SALE_SCRIPT), &["--var", "refund=500"]);
    output.expect_code(2);
    output.expect_stderr("12 sale sagas are stuck");
}

#[test]
fn fails_on_dead_letters() {
    let output = rehearse_sales(&sale_app(SALE_SCRIPT), &["--var", "mail=422"]);
    output.expect_code(2);
    output.expect_stderr("subscription mail has 12 dead letters");
}

#[test]
fn fails_if_no_fault_was_injected() {
    let home = sale_app(SALE_SCRIPT);
    let output = rehearse(&home, &["--", "true"]);
    output.expect_code(2);
    output.expect_stderr("the load made no calls");
    let inapplicable_fault_args =
        ["--faults", "kill-caller", "--seed", "1", "--", "python3", "desk.py", "load"];
    let output = rehearse(&home, &inapplicable_fault_args);
    output.expect_code(2);
    output.expect_stderr("no fault was injected");
}

#[test]
fn aborts_if_real_file_changes() {
    let home = sale_app(
        &SALE_SCRIPT.replace("# WRITES", "with open('ledger.txt', 'a') as f: f.write('x')"),
    );
    fs::write(home.path("ledger.txt"), "").expect("a file");
    let output = rehearse_sales(&home, &[]);
    output.expect_code(6);
    output.expect_stderr("--allow ledger.txt");
}
