//! Tests that `synod why` traces symptoms to their causes.

use std::time::Instant;

use serde_json::Value;

use crate::home::{TestHome, WAIT_TIMEOUT};

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

/// A service that lacks a file, one that depends on it, and one that fails requests in several
/// ways.
const SHOP_APP: &str = r#"
app = "shop"

[service.api]
run = ["python3", "-c", "open('config.yaml')"]
ports.http = "auto"
# Without it `page` would be started in the moment before `api` ends.
health.ready = "http:/"

[service.page]
run = "sleep 1000"
needs = ["api"]

[service.site]
run = ["python3", "-c", '''
import http.server, json, os
class Site(http.server.BaseHTTPRequestHandler):
    def log_message(self, *words): pass
    def do_GET(self):
        if self.path == "/boom":
            print("KeyError: 'card'", flush=True)
            return self.send_error(500)
        if self.path == "/paid":
            for level, text in ("info", "asked"), ("error", "no such card"):
                print(json.dumps({"level": level, "msg": text, "trace_id": "4bf92f3577b34da6a3ce929d0e0e4736"}), flush=True)
        redirect = {"/a": "/b", "/b": "/a"}.get(self.path)
        self.send_response(302 if redirect else 200)
        if redirect: self.send_header("location", redirect)
        self.send_header("content-length", "0")
        self.end_headers()
http.server.HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Site).serve_forever()
''']
ports.http = "auto"
health.ready = "http:/"
"#;

/// Runs `synod why` and returns its JSON output.
fn why(home: &TestHome, args: &[&str]) -> Vec<Value> {
    let output = home.run([&["why", "--output", "json"], args].concat());
    output.expect_code(0);
    serde_json::from_slice(&output.0.stdout).expect("why prints JSON")
}

#[test]
fn reports_no_health_when_nothing_runs() {
    let home = TestHome::new();
    let check = || {
        let output = home.run(["why"]);
        output.expect_stderr("nothing is running");
        assert_eq!(output.stdout(), "");
        assert!(why(&home, &[]).is_empty());
    };
    check();
    home.run(["daemon", "start"]).expect_code(0);
    check();
}

#[test]
fn diagnoses_services_urls_and_traces() {
    let home = TestHome::new();
    let manifest = home.manifest("app.toml", SHOP_APP);
    home.run(["up", &manifest.display().to_string(), "--detach"]).expect_code(1);

    let missing = "shop/api fails: the file config.yaml is missing";
    let all = why(&home, &[]);
    assert_eq!((all.len(), &all[0]["wrong"]), (1, &missing.into()), "{all:#?}");
    assert_eq!(all[0]["rule"], "file-missing");
    let page = why(&home, &["page"]).remove(0);
    assert_eq!(page["wrong"], format!("shop/page is not started, because {missing}"));
    let text = home.run(["why", "shop/page"]).stdout();
    assert!(
        text.contains("$ synod logs shop/api") && text.contains("\n  → put the file"),
        "{text}"
    );
    assert!(home.run(["why", "site"]).stdout().contains("site is healthy"));
    home.run(["why", "nosuch"]).expect_code(3);

    let port = home.gateway_port();
    let url = |path: &str| format!("http://site.shop.localhost:{port}{path}");
    for (path, rule, symptom) in [
        ("/a", "endless-redirect", " redirects in a loop"),
        ("/boom", "failed", " gets 500: KeyError: 'card'"),
    ] {
        let found = why(&home, &[&url(path)]).remove(0);
        assert_eq!(
            (&found["rule"], &found["wrong"]),
            (&rule.into(), &format!("{}{symptom}", url(path)).into())
        );
    }
    assert_eq!(why(&home, &[&url("/paid")]), Vec::<Value>::new());
    let unknown_url = format!("http://nosuch.localhost:{port}/");
    assert_eq!(why(&home, &[&unknown_url])[0]["rule"], "no-route");
    home.run(["why", "http://example.org/"]).expect_code(2);

    let trace_cause = why(&home, &[TRACE]).remove(0);
    assert_eq!(trace_cause["wrong"], format!("{TRACE} failed in shop/site: no such card"));
    let logs = |args: &[&str]| home.run([&["logs", "site"], args].concat()).stdout();
    assert_eq!(logs(&["--trace", TRACE]).lines().count(), 2);
    let errors = logs(&["--trace", TRACE, "--level", "error", "-n", "1"]);
    assert!(errors.contains("no such card") && errors.lines().count() == 1, "{errors}");
    assert_eq!(logs(&["--text", "KEYERROR"]).lines().count(), 1);
    home.run(["logs", "--level", "loud"]).expect_code(2);

    home.run(["daemon", "stop"]).expect_code(0);
    assert_eq!(why(&home, &[])[0]["rule"], "no-daemon");
    // The daemon may have restarted `api` just before it stopped.
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !why(&home, &[]).iter().any(|cause| cause["rule"] == "file-missing") {
        assert!(Instant::now() < deadline, "{:#?}", why(&home, &[]));
    }
}

/// Two services without an SDK. `web` forwards requests to `stock`.
const PAIR_APP: &str = r#"
app = "pair"

[service.stock]
run = ["python3", "serve.py"]
ports.http = "auto"
health.ready = "http:/"

[service.web]
run = ["python3", "serve.py", "${service.stock.url}"]
ports.http = "auto"
health.ready = "http:/"
"#;

const SERVE_SCRIPT: &str = r#"
import http.server, json, os, sys, time, urllib.request
call = urllib.request.build_opener(urllib.request.ProxyHandler({})).open
class Site(http.server.BaseHTTPRequestHandler):
    def log_message(self, *words): pass
    def do_POST(self):
        self.rfile.read(int(self.headers["content-length"]))
        self.do_GET()
    def do_GET(self):
        status = 200
        if self.path != "/" and sys.argv[1:]:
            url = sys.argv[1] + self.path
            try: call(url)
            except Exception as error:
                print(f"{type(error).__name__}: {error} for url: {url}", flush=True)
                status = 500
        elif self.path == "/boom":
            print("IndexError: list index out of range", flush=True)
            status = 500
        elif self.path == "/logged":
            attributes = {"exception.type": "FileNotFoundError", "exception.message": "No such file or directory: 'prices.csv'"}
            record = {"timeUnixNano": str(time.time_ns()), "severityNumber": 17, "body": {"stringValue": "Exception"},
                      "traceId": self.headers["traceparent"].split("-")[1],
                      "attributes": [{"key": key, "value": {"stringValue": text}} for key, text in attributes.items()]}
            logs = json.dumps({"resourceLogs": [{"scopeLogs": [{"logRecords": [record]}]}]}).encode()
            headers = {"content-type": "application/json", "authorization": "Bearer " + os.environ["SYNOD_TOKEN"]}
            call(urllib.request.Request(os.environ["SYNOD_URL"] + "/v1/logs", logs, headers))
            status = 500
        elif self.path == "/wrapped":
            print("╰" + "─" * 33 + '╯\nValueError: relation "orders" does \nnot exist', flush=True)
            status = 500
        elif self.path == "/silent":
            print('INFO: "GET /silent HTTP/1.1" 500 Internal Server Error', flush=True)
            status = 500
        elif self.path == "/crash":
            print("SyntaxError: no JSON", flush=True)
            os._exit(1)
        self.send_response(status)
        self.send_header("content-length", "0")
        self.end_headers()
http.server.HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Site).serve_forever()
"#;

fn start_pair_app() -> TestHome {
    let home = TestHome::new();
    std::fs::write(home.path("serve.py"), SERVE_SCRIPT).expect("written");
    home.up(&home.manifest("app.toml", PAIR_APP));
    home
}

/// Waits for a cause of `target` that contains `needle`. Spans and counters reach the daemon a
/// second late.
fn wait_for_cause(home: &TestHome, target: &str, needle: &str) -> Value {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        let found = why(home, &[target]);
        if let Some(cause) = found.iter().find(|cause| cause.to_string().contains(needle)) {
            return cause.clone();
        }
        assert!(Instant::now() < deadline, "{needle} was not reported for {target}: {found:#?}");
    }
}

#[test]
fn reports_ready_service_that_fails_requests() {
    let home = start_pair_app();
    assert_eq!(home.get("stock.pair.localhost", "/boom").0, 500);
    let cause = wait_for_cause(&home, "stock", "has failed 1 of 1 requests");
    let error = "IndexError: list index out of range";
    assert_eq!(cause["wrong"], format!("pair/stock is running with errors: {error}"));
    let command = cause["why"][0]["command"].as_str().expect("suggested command");
    let trace = command.strip_prefix("synod why ").expect("a `synod why` command");
    assert_eq!(why(&home, &[trace])[0]["wrong"], format!("{trace} failed in pair/stock: {error}"));
    assert_eq!(why(&home, &["web"]), Vec::<Value>::new());
    assert!(!cause.to_string().contains("last change"), "a first deployment is no change: {cause}");
}

#[test]
fn reports_recent_crash() {
    let home = start_pair_app();
    let (before, _) = home.instance("stock");
    assert!(home.get("stock.pair.localhost", "/crash").0 >= 500);
    home.wait_for("stock", "another instance", |rows| {
        rows.iter().any(|row| row["ready"] == true && row["id"] != *before)
    });
    wait_for_cause(
        &home,
        "stock",
        "is running with errors: stock/0 exited with code 1: SyntaxError: no JSON",
    );
}

#[test]
fn follows_url_to_called_service() {
    let home = start_pair_app();
    let url = format!("http://web.pair.localhost:{}/boom", home.gateway_port());
    wait_for_cause(&home, &url, "gets 500: it failed in pair/stock: IndexError");
    home.run(["stop", "stock"]).expect_code(0);
    assert_eq!(wait_for_cause(&home, &url, "gets 500: pair/stock is stopped")["rule"], "stopped");
}

#[test]
fn reports_error_logged_only_by_sdk() {
    let home = start_pair_app();
    let url = format!("http://stock.pair.localhost:{}/logged", home.gateway_port());
    wait_for_cause(&home, &url, "gets 500: the file prices.csv is missing");
    wait_for_cause(&home, "stock", "is running with errors: the file prices.csv is missing");
}

#[test]
fn ignores_logs_of_earlier_version() {
    let home = TestHome::new();
    let up = |run: &str| {
        let service =
            format!("run = ['sh', '-c', '{run}']\nports.http = 'auto'\nhealth.ready = 'http:/'");
        let manifest = home.manifest("app.toml", &format!("app = 'old'\n[service.api]\n{service}"));
        home.run(["up", &manifest.display().to_string(), "--detach"]).expect_code(1);
    };
    up("echo no space left on device; exit 1");
    wait_for_cause(&home, "api", "the disk is full");
    up("exit 7");
    wait_for_cause(&home, "api", "exited with code 7, and printed nothing");
}

#[test]
fn missing_daemon_is_fine_without_apps() {
    let home = TestHome::new();
    home.up(&home.manifest("app.toml", "app = \"one\"\n[service.a]\nrun = \"sleep 1000\"\n"));
    home.run(["down"]).expect_code(0);
    assert!(why(&home, &[]).is_empty());
}

#[test]
fn reports_wrapped_exception_unknown_cause_and_suspended_process() {
    let home = start_pair_app();
    let url = |path| format!("http://stock.pair.localhost:{}{path}", home.gateway_port());
    wait_for_cause(&home, &url("/wrapped"), "gets 500: the table orders does not exist");
    let silent = wait_for_cause(&home, &url("/silent"), "stock printed: INFO");
    assert_eq!(silent["wrong"], format!("{} gets 500; the cause is unknown", url("/silent")));

    let pid = home.instance("web").1.to_string();
    let signal = |name| home.run(["exec", "stock", "--", "sh", "-c", "kill $0 $1", name, &pid]);
    signal("-STOP").expect_code(0);
    assert_eq!(wait_for_cause(&home, "web", &format!("kill -CONT {pid}"))["rule"], "suspended");
    signal("-CONT").expect_code(0);
}

const FAILING_WORK: &str = r#"
[subscription.mail]
on = "paid"
to = "stock:/boom"

[saga.checkout]
steps = [{ name = "pay", call = "bank:/wrapped" }]

[service.bank]
run = ["python3", "serve.py"]
ports.http = "auto"
health.ready = "http:/"
"#;

const START_WORK_SCRIPT: &str = r#"
import os, sys, urllib.request
call = urllib.request.build_opener(urllib.request.ProxyHandler({})).open
headers = {"content-type": "application/json", "authorization": "Bearer " + os.environ["SYNOD_TOKEN"],
           "ce-specversion": "1.0", "ce-type": "paid", "ce-source": "web", "ce-id": "1",
           "idempotency-key": "o5", "traceparent": f"00-{sys.argv[1]}-00f067aa0ba902b7-01"}
for path in "events", "sagas/checkout":
    call(urllib.request.Request(os.environ["SYNOD_URL"] + "/v1/" + path, b"{}", headers))
"#;

#[test]
fn descends_from_saga_and_subscription_into_failed_attempt() {
    let home = TestHome::new();
    std::fs::write(home.path("serve.py"), SERVE_SCRIPT).expect("written");
    home.up(&home.manifest("app.toml", &format!("{PAIR_APP}{FAILING_WORK}")));
    assert_eq!(home.run(["why", "mail"]).stdout().trim(), "mail is healthy");
    home.run(["exec", "web", "--", "python3", "-c", START_WORK_SCRIPT, TRACE]).expect_code(0);

    let mail = wait_for_cause(&home, "mail", "failed in pair/stock: IndexError");
    assert_eq!(mail["rule"], "subscription-blocked");
    for saga in ["checkout.o5", "pair/checkout.o5"] {
        wait_for_cause(&home, saga, "step pay failed in pair/bank: the table orders does not");
    }
    wait_for_cause(&home, TRACE, "of subscription mail, which failed in pair/stock: IndexError");
    for unknown in ["checkout.o6", "other/mail"] {
        home.run(["why", unknown]).expect_code(3);
    }
}
