//! Tests `synod trace`, trace logs and the timeline.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::time::Instant;

use serde_json::{Value, json};
use synod_telemetry::{OtlpBatch, Telemetry, TelemetryOptions, TelemetrySource};

use crate::home::{TestHome, WAIT_TIMEOUT};

const APP: &str = r#"
app = "shop"
[service.web]
run = "$TEST_SERVICE"
ports.http = "auto"
"#;

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

/// Stores a trace as an earlier daemon would have: a slow request that failed in another service.
fn store_trace(home: &TestHome) {
    let directory = home.data_dir().join("telemetry");
    let telemetry = Telemetry::open(&directory, TelemetryOptions::default()).expect("a directory");
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).expect("a clock");
    let start = now.as_nanos() as u64 - 2_000_000_000;
    let span = |id: &str, parent: &str, name: &str, code: u8| {
        json!([{ "scopeSpans": [{ "spans": [{
            "traceId": TRACE, "spanId": id, "parentSpanId": parent, "name": name, "kind": 2,
            "startTimeUnixNano": start.to_string(), "endTimeUnixNano": (start + 700_000_000).to_string(),
            "status": { "code": code },
        }] }] }])
    };
    let spans = [
        ("web", span("00f067aa0ba902b7", "", "GET /orders", 0)),
        ("stock", span("00f067aa0ba902b8", "00f067aa0ba902b7", "reserve\u{1b}[2J", 2)),
    ];
    for (service, spans) in spans {
        let from = TelemetrySource {
            app: "shop".into(),
            service: service.into(),
            instance: String::new(),
        };
        let spans = serde_json::from_value(spans).expect("OTLP");
        assert_eq!(telemetry.ingest(Some(&from), OtlpBatch::Traces(spans)).rejected, 0);
    }
}

fn timeline(home: &TestHome) -> Vec<Value> {
    let mut stream =
        UnixStream::connect(home.data_dir().join("api.sock")).expect("the daemon runs");
    let request =
        "GET /v1/timeline?app=shop HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
    stream.write_all(request.as_bytes()).expect("written");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("read response");
    let (_, body) = response.split_once("\r\n\r\n").expect("a body");
    let response: Value = serde_json::from_str(body).expect("JSON");
    response["events"].as_array().expect("a list").clone()
}

#[test]
fn lists_and_shows_slow_failed_request() {
    let home = TestHome::new();
    store_trace(&home);
    home.up(&home.manifest("app.toml", APP));
    for conditions in
        [&["--status", "error"][..], &["--min", "500ms", "--since", "1h"], &["--service", "stock"]]
    {
        let found = home.run([&["trace", "ls", "--app", "shop"][..], conditions].concat());
        found.expect_code(0);
        let stdout = found.stdout();
        assert!(stdout.contains(TRACE) && stdout.contains("GET /orders"), "{stdout}");
    }
    let none = home.run(["trace", "ls", "--min", "10s"]);
    none.expect_code(0);
    none.expect_stderr("no matching traces");
    let output = home.run(["trace", "show", TRACE]);
    output.expect_code(0);
    let stdout = output.stdout();
    assert!(
        stdout.contains("  reserve\\u{1b}[2J failed") && !stdout.contains('\u{1b}'),
        "{stdout}"
    );
    home.run(["trace", "show", "7"]).expect_code(2);
    home.run(["trace", "show", &TRACE.replace('4', "5")]).expect_code(3);

    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        let events = timeline(&home);
        if events.iter().any(|event| event["kind"] == "ready" && event["service"] == "web") {
            break;
        }
        assert!(Instant::now() < deadline, "{events:?}");
    }
}

#[test]
fn validates_app_and_service_filters() {
    let home = TestHome::new();
    store_trace(&home);
    home.up(&home.manifest("app.toml", APP));
    let list = |conditions: &[&str]| home.run([&["trace", "ls"][..], conditions].concat());
    assert!(list(&["--service", "shop/web"]).stdout().contains(TRACE));
    for (conditions, code, message) in [
        (&["--app", "nope"][..], 3, "app nope not found"),
        (&["--service", "nope/web"], 3, "app nope not found"),
        (&["--service", "shop/wbe"], 3, "shop has no service wbe; it has web"),
        (&["--service", "wbe"], 3, "service wbe"),
        (&["--app", "shop", "--service", "store"], 3, "pass --app ''"),
        (&["--app", "other", "--service", "shop/web"], 2, "not a service of the app other"),
        (&["--app", "", "--service", "store", "--min", "1h"], 0, "no matching traces"),
        (&["--service", "shop/stock", "--min", "1h"], 0, "no matching traces"),
    ] {
        let listed = list(conditions);
        listed.expect_code(code);
        listed.expect_stderr(message);
    }
}

#[test]
fn trace_logs_include_stack_lines() {
    let home = TestHome::new();
    let printed = format!("ERROR one {TRACE}\n  at first\nERROR other\n  at second\nend\n");
    let printed = home.manifest("printed.txt", &printed);
    let app = format!(
        "app = 'shop'\n[service.job]\nkind = 'task'\nrun = ['cat', '{}']",
        printed.display()
    );
    home.up(&home.manifest("app.toml", &app));
    let logs = |extra: &[&str]| home.run([&["logs", "--app", "shop"][..], extra].concat()).stdout();
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !logs(&[]).contains("job/0 end") {
        assert!(Instant::now() < deadline, "{}", logs(&[]));
    }
    for extra in [&[][..], &["--tail", "1"], &["--level", "error"], &["--text", "ONE"]] {
        let output = logs(&[&["--trace", TRACE][..], extra].concat());
        let texts: Vec<_> = output.lines().filter_map(|line| line.split("job/0 ").nth(1)).collect();
        assert_eq!(texts, [&*format!("ERROR one {TRACE}"), "  at first"], "{extra:?}");
    }
    assert_eq!(logs(&["--trace", TRACE, "--text", "other"]), "");
}

#[test]
fn tail_counts_lines_with_equal_timestamps() {
    let home = TestHome::new();
    let lines: Vec<_> =
        (1..=5).flat_map(|n| [format!("step {n} {TRACE}"), format!("  at {n}")]).collect();
    let printed = home.manifest("printed.txt", &format!("{}\nend\n", lines.join("\n")));
    let app = format!(
        "app = 'shop'\n[service.job]\nkind = 'task'\nrun = ['cat', '{}']",
        printed.display()
    );
    home.up(&home.manifest("app.toml", &app));
    let logs = |extra: &[&str]| home.run([&["logs", "--app", "shop"][..], extra].concat()).stdout();
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !logs(&[]).contains("job/0 end") {
        assert!(Instant::now() < deadline, "{}", logs(&[]));
    }
    for (tail, first) in [("1", 8), ("2", 6), ("9", 0)] {
        let output = logs(&["--trace", TRACE, "--tail", tail]);
        let texts: Vec<_> = output.lines().filter_map(|line| line.split("job/0 ").nth(1)).collect();
        assert_eq!(texts, lines[first..], "{tail}");
    }
}

#[test]
fn merges_sdk_logs_without_duplicates() {
    let home = TestHome::new();
    let job = "[service.job]\nkind = 'task'\nrun = 'echo INFO printed too'";
    let manifest = home.manifest("app.toml", &format!("{APP}{job}"));
    home.up(&manifest);
    let logs = |extra: &[&str]| home.run([&["logs", "job"][..], extra].concat()).stdout();
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !logs(&[]).contains("printed too") {
        assert!(Instant::now() < deadline, "{}", logs(&[]));
    }
    let printed = logs(&["--output", "json", "--text", "printed too"]);
    let printed: Value = serde_json::from_str(&printed).expect("one line");
    let at_us = printed["at_us"].as_u64().expect("a time");

    home.run(["daemon", "stop"]).expect_code(0);
    let record = |at_us: u64, severity: u8, text: &str| {
        json!({
            "timeUnixNano": (at_us * 1000).to_string(), "severityNumber": severity,
            "body": { "stringValue": text },
        })
    };
    let mut failed = record(at_us + 1, 17, "no price");
    failed["traceId"] = TRACE.into();
    failed["attributes"] = json!([
        { "key": "exception.type", "value": { "stringValue": "FileNotFoundError" } },
        { "key": "exception.stacktrace", "value": { "stringValue": "  open prices.csv" } },
    ]);
    let records = [record(at_us - 2, 9, "before"), record(at_us - 1, 9, "printed too"), failed];
    let records = serde_json::from_value(json!([{ "scopeLogs": [{ "logRecords": records }] }]));
    let from =
        TelemetrySource { app: "shop".into(), service: "job".into(), instance: "job-0-1".into() };
    let telemetry =
        Telemetry::open(&home.data_dir().join("telemetry"), TelemetryOptions::default());
    let ingested = telemetry
        .expect("a directory")
        .ingest(Some(&from), OtlpBatch::Logs(records.expect("OTLP")));
    assert_eq!(ingested.rejected, 0);
    home.up(&manifest);

    let failure = format!("ERROR no price: FileNotFoundError trace_id=\"{TRACE}\"");
    let all = ["before", "INFO printed too", &failure, "  open prices.csv"];
    for (extra, first) in [
        (&[][..], 0),
        (&["--tail", "1"], 2),
        (&["--tail", "2"], 1),
        (&["--tail", "3"], 0),
        (&["--level", "error"], 2),
        (&["--text", "prices.csv"], 2),
        (&["--trace", TRACE], 2),
    ] {
        let output = logs(extra);
        let texts: Vec<_> = output.lines().filter_map(|line| line.split("job/0 ").nth(1)).collect();
        assert_eq!(texts, all[first..], "{extra:?}");
    }
}

#[test]
fn timeline_records_removal_of_last_app() {
    let home = TestHome::new();
    let manifest = home.manifest("app.toml", APP);
    home.up(&manifest);
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !timeline(&home).iter().any(|event| event["kind"] == "ready") {
        assert!(Instant::now() < deadline, "{:?}", timeline(&home));
    }
    home.run(["down", "--all"]).expect_code(0);
    home.up(&manifest);
    let events = timeline(&home);
    assert!(events.iter().any(|event| event["kind"] == "removed"), "{events:?}");
}
