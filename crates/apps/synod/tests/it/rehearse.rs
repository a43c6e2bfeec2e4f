//! A rehearsal finds what an app does twice, and lets one pass that works.

use std::fs;

use serde_json::Value;

use crate::home::{Home, Ran};

/// Orders are paid for; whether `payment` heeds idempotency keys is a variable.
const MANIFEST: &str = include_str!("rehearse/app.toml");
const PROGRAMS: &str = include_str!("rehearse/bank.py");

fn bank() -> Home {
    let home = Home::new();
    home.manifest("app.toml", MANIFEST);
    fs::write(home.path("bank.py"), PROGRAMS).expect("a script");
    home
}

fn rehearse(home: &Home, args: &[&str]) -> Ran {
    home.run([&["rehearse", "app.toml", "--output", "json"], args].concat())
}

const LOAD: [&str; 4] = ["--", "python3", "bank.py", "load"];
const TWICE: [&str; 4] = ["--var", "heeds=no", "--faults", "send-twice"];

#[track_caller]
fn report(ran: &Ran) -> Value {
    serde_json::from_slice(&ran.0.stdout).expect("the report is JSON")
}

#[test]
fn a_service_that_charges_twice_is_named_and_its_seed_repeats_it() {
    let home = bank();
    let found = || {
        let ran = rehearse(&home, &[&TWICE[..], &["--seed", "2"], &LOAD].concat());
        ran.expect_code(1);
        let report = report(&ran);
        // The gateway has a span of each time that it was sent.
        let spans = report["trace"]["spans"].as_array().expect("a trace");
        let paid = spans.iter().filter(|span| span["service"] == "payment").count();
        assert_eq!(paid, 2, "{spans:#?}");
        report["case"].clone()
    };
    let case = found();
    let finding = &case["findings"][0];
    assert_eq!((&finding["kind"], &finding["service"]), (&"doubled".into(), &"payment".into()));
    let load =
        case["findings"].as_array().expect("a list").iter().find(|one| one["kind"] == "load");
    let output = load.expect("the load counts, too")["output"].to_string();
    assert!(output.contains("20 orders were charged"), "{output}");
    assert_eq!(found(), case);
}

#[test]
fn a_step_of_a_saga_is_named_that_does_harm_when_it_is_repeated() {
    let ran = rehearse(&bank(), &[&TWICE[..], &["--seed", "2"]].concat());
    ran.expect_code(1);
    let case = report(&ran)["case"].clone();
    let finding = &case["findings"][0];
    assert_eq!(finding["service"], "payment", "{case}");
    let call = finding["call"].as_u64().expect("a number");
    let call = &case["calls"][usize::try_from(call).expect("it has a place")];
    assert_eq!(call["from"], "step pay of saga sale", "{call}");
}

#[test]
fn an_app_that_works_passes_and_leaves_nothing() {
    let home = bank();
    fs::create_dir(home.path("charges")).expect("a directory");
    fs::write(home.path("charges/kept"), "as it was").expect("a file");
    let faults = "cut,kill-called,kill-caller,kill-daemon,lose-answer,send-twice";
    let ran = rehearse(&home, &[&["--faults", faults, "--seed", "6"], &LOAD[..]].concat());
    ran.expect_code(0);
    let report = report(&ran);
    assert!(report["faults"].as_u64().is_some_and(|faults| faults > 0), "{report}");
    let left: Vec<_> = fs::read_dir(home.path("charges")).expect("it is there").flatten().collect();
    assert_eq!(left.len(), 1, "the app worked on a copy: {left:?}");
}

#[test]
fn an_app_is_not_started_that_would_reach_the_world() {
    let home = bank();
    let with_bank = MANIFEST.replace("env = {", "env = { BANK = \"https://u:secret@bank.test/\",");
    home.manifest("app.toml", &with_bank);
    let ran = rehearse(&home, &["--seed", "1"]);
    ran.expect_code(6);
    ran.expect_stderr("BANK leads out of the app, to https://bank.test\n");
    ran.expect_stderr("--allow BANK");
    assert!(!home.data_dir().exists(), "nothing was built or started");
}

#[test]
fn an_app_is_not_used_that_writes_files_of_its_user() {
    let home = bank();
    let own = PROGRAMS.replace("os.environ[\"SYNOD_DATA\"] + \"/charges.db\"", "\"own.db\"");
    let opened = own.replace(
        "else:\n    HTTPServer",
        "else:\n    kept = open(\"own.db\", \"a\")\n    HTTPServer",
    );
    fs::write(home.path("bank.py"), opened).expect("a script");
    let ran = rehearse(&home, &[&["--faults", "cut", "--seed", "1"], &LOAD[..]].concat());
    ran.expect_code(6);
    ran.expect_stderr("own.db, which is no copy");
    assert_eq!(fs::metadata(home.path("own.db")).expect("it is there").len(), 0);
    let allowed = ["--faults", "cut", "--seed", "1", "--allow", "own.db"];
    rehearse(&home, &[&allowed, &LOAD[..]].concat()).expect_code(0);
}

/// `sale` pays and can't ship, and `mail` is told of each sale that ends. The service answers a path by its last part.
const ANSWERS: &str = r#"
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

/// As the load it begins sagas and waits for none.
const DESK: &str = r#"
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

fn desk(program: &str) -> Home {
    let home = Home::new();
    home.manifest("app.toml", ANSWERS);
    fs::write(home.path("desk.py"), program).expect("a script");
    home
}

fn sell(home: &Home, args: &[&str]) -> Ran {
    let rest = ["--faults", "send-twice", "--seed", "2", "--", "python3", "desk.py", "load"];
    rehearse(home, &[args, &rest[..]].concat())
}

#[test]
fn sagas_that_outlast_the_load_meet_faults_and_may_be_undone() {
    let ran = sell(&desk(DESK), &[]);
    ran.expect_code(0);
    // Three calls of each saga, and its mail.
    ran.expect_stderr("seed 2: 48 calls");
    assert_ne!(report(&ran)["faults"], 0);
}

#[test]
fn stuck_sagas_do_not_pass_unless_they_are_allowed() {
    let home = desk(DESK);
    let ran = sell(&home, &["--var", "refund=404"]);
    ran.expect_code(2);
    for part in ["12 sagas sale are stuck", "does desk take POST /refunds/404?", "Calls of sale."] {
        ran.expect_stderr(part);
    }
    ran.expect_stderr("--allow saga.sale");
    sell(&home, &["--var", "refund=404", "--allow", "saga.sale"]).expect_code(0);
}

#[test]
fn a_saga_does_not_pass_whose_undo_fails_on() {
    let ran = sell(&desk(DESK), &["--var", "refund=500"]);
    ran.expect_code(2);
    ran.expect_stderr("12 sagas sale are stuck");
}

#[test]
fn dead_letters_do_not_pass() {
    let ran = sell(&desk(DESK), &["--var", "mail=422"]);
    ran.expect_code(2);
    ran.expect_stderr("subscription mail has 12 dead letters");
}

#[test]
fn a_rehearsal_does_not_pass_that_disturbed_nothing() {
    let home = desk(DESK);
    let ran = rehearse(&home, &["--", "true"]);
    ran.expect_code(2);
    ran.expect_stderr("no call was seen");
    let spared = ["--faults", "kill-caller", "--seed", "1", "--", "python3", "desk.py", "load"];
    let ran = rehearse(&home, &spared);
    ran.expect_code(2);
    ran.expect_stderr("no call was disturbed");
}

#[test]
fn a_rehearsal_ends_that_has_changed_a_file_of_its_user() {
    let home = desk(&DESK.replace("# WRITES", "with open('ledger.txt', 'a') as f: f.write('x')"));
    fs::write(home.path("ledger.txt"), "").expect("a file");
    let ran = sell(&home, &[]);
    ran.expect_code(6);
    ran.expect_stderr("--allow ledger.txt");
}
