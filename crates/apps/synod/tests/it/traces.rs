//! `synod trace`, and the timeline.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::time::Instant;

use serde_json::{Value, json};
use synod_telemetry::{OtlpBatch, Telemetry, TelemetryOptions, TelemetrySource};

use crate::home::{Home, PATIENCE};

const APP: &str = r#"
app = "shop"
[service.web]
run = "$OBEDIENT"
ports.http = "auto"
"#;

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

/// What an earlier daemon has kept: a slow request that failed in another service.
fn fill(home: &Home) {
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

fn timeline(home: &Home) -> Vec<Value> {
    let mut stream =
        UnixStream::connect(home.data_dir().join("api.sock")).expect("the daemon runs");
    let request =
        "GET /v1/timeline?app=shop HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
    stream.write_all(request.as_bytes()).expect("written");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("an answer");
    let (_, body) = answer.split_once("\r\n\r\n").expect("a body");
    let answer: Value = serde_json::from_str(body).expect("JSON");
    answer["events"].as_array().expect("a list").clone()
}

#[test]
fn slow_and_failed_requests_are_found_and_shown() {
    let home = Home::new();
    fill(&home);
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
    none.expect_stderr("no trace is like that");
    let shown = home.run(["trace", "show", TRACE]);
    shown.expect_code(0);
    let stdout = shown.stdout();
    assert!(
        stdout.contains("  reserve\\u{1b}[2J failed") && !stdout.contains('\u{1b}'),
        "{stdout}"
    );
    home.run(["trace", "show", "7"]).expect_code(2);
    home.run(["trace", "show", &TRACE.replace('4', "5")]).expect_code(3);

    let give_up = Instant::now() + PATIENCE;
    loop {
        let events = timeline(&home);
        if events.iter().any(|event| event["kind"] == "ready" && event["service"] == "web") {
            break;
        }
        assert!(Instant::now() < give_up, "{events:?}");
    }
}

#[test]
fn a_name_that_nothing_has_is_refused_and_one_that_only_traces_have_is_not() {
    let home = Home::new();
    fill(&home);
    home.up(&home.manifest("app.toml", APP));
    let list = |conditions: &[&str]| home.run([&["trace", "ls"][..], conditions].concat());
    assert!(list(&["--service", "shop/web"]).stdout().contains(TRACE));
    for (conditions, code, said) in [
        (&["--app", "nope"][..], 3, "there is no app nope"),
        (&["--service", "nope/web"], 3, "there is no app nope"),
        (&["--service", "shop/wbe"], 3, "shop has no service wbe; it has web"),
        (&["--service", "wbe"], 3, "service wbe"),
        (&["--app", "shop", "--service", "store"], 3, "write --app ''"),
        (&["--app", "other", "--service", "shop/web"], 2, "no service of the app other"),
        (&["--app", "", "--service", "store", "--min", "1h"], 0, "no trace is like that"),
        (&["--service", "shop/stock", "--min", "1h"], 0, "no trace is like that"),
    ] {
        let listed = list(conditions);
        listed.expect_code(code);
        listed.expect_stderr(said);
    }
}

#[test]
fn the_lines_of_a_trace_come_with_their_stacks() {
    let home = Home::new();
    let printed = format!("ERROR one {TRACE}\n  at first\nERROR other\n  at second\nend\n");
    let printed = home.manifest("printed.txt", &printed);
    let app = format!(
        "app = 'shop'\n[service.job]\nkind = 'task'\nrun = ['cat', '{}']",
        printed.display()
    );
    home.up(&home.manifest("app.toml", &app));
    let logs = |more: &[&str]| home.run([&["logs", "--app", "shop"][..], more].concat()).stdout();
    let give_up = Instant::now() + PATIENCE;
    while !logs(&[]).contains("job/0 end") {
        assert!(Instant::now() < give_up, "{}", logs(&[]));
    }
    for more in [&[][..], &["--tail", "1"], &["--level", "error"], &["--text", "ONE"]] {
        let shown = logs(&[&["--trace", TRACE][..], more].concat());
        let texts: Vec<_> = shown.lines().filter_map(|line| line.split("job/0 ").nth(1)).collect();
        assert_eq!(texts, [&*format!("ERROR one {TRACE}"), "  at first"], "{more:?}");
    }
    assert_eq!(logs(&["--trace", TRACE, "--text", "other"]), "");
}

#[test]
fn the_tail_of_a_trace_counts_lines_that_share_a_time() {
    let home = Home::new();
    let lines: Vec<_> =
        (1..=5).flat_map(|n| [format!("step {n} {TRACE}"), format!("  at {n}")]).collect();
    let printed = home.manifest("printed.txt", &format!("{}\nend\n", lines.join("\n")));
    let app = format!(
        "app = 'shop'\n[service.job]\nkind = 'task'\nrun = ['cat', '{}']",
        printed.display()
    );
    home.up(&home.manifest("app.toml", &app));
    let logs = |more: &[&str]| home.run([&["logs", "--app", "shop"][..], more].concat()).stdout();
    let give_up = Instant::now() + PATIENCE;
    while !logs(&[]).contains("job/0 end") {
        assert!(Instant::now() < give_up, "{}", logs(&[]));
    }
    for (tail, first) in [("1", 8), ("2", 6), ("9", 0)] {
        let shown = logs(&["--trace", TRACE, "--tail", tail]);
        let texts: Vec<_> = shown.lines().filter_map(|line| line.split("job/0 ").nth(1)).collect();
        assert_eq!(texts, lines[first..], "{tail}");
    }
}

#[test]
fn what_sdks_logged_is_among_the_printed_lines_and_nothing_twice() {
    let home = Home::new();
    let job = "[service.job]\nkind = 'task'\nrun = 'echo INFO printed too'";
    let manifest = home.manifest("app.toml", &format!("{APP}{job}"));
    home.up(&manifest);
    let logs = |more: &[&str]| home.run([&["logs", "job"][..], more].concat()).stdout();
    let give_up = Instant::now() + PATIENCE;
    while !logs(&[]).contains("printed too") {
        assert!(Instant::now() < give_up, "{}", logs(&[]));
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
    let taken = telemetry
        .expect("a directory")
        .ingest(Some(&from), OtlpBatch::Logs(records.expect("OTLP")));
    assert_eq!(taken.rejected, 0);
    home.up(&manifest);

    let failure = format!("ERROR no price: FileNotFoundError trace_id=\"{TRACE}\"");
    let all = ["before", "INFO printed too", &failure, "  open prices.csv"];
    for (more, first) in [
        (&[][..], 0),
        (&["--tail", "1"], 2),
        (&["--tail", "2"], 1),
        (&["--tail", "3"], 0),
        (&["--level", "error"], 2),
        (&["--text", "prices.csv"], 2),
        (&["--trace", TRACE], 2),
    ] {
        let shown = logs(more);
        let texts: Vec<_> = shown.lines().filter_map(|line| line.split("job/0 ").nth(1)).collect();
        assert_eq!(texts, all[first..], "{more:?}");
    }
}

#[test]
fn the_removal_of_the_last_app_is_on_the_timeline() {
    let home = Home::new();
    let manifest = home.manifest("app.toml", APP);
    home.up(&manifest);
    let give_up = Instant::now() + PATIENCE;
    while !timeline(&home).iter().any(|event| event["kind"] == "ready") {
        assert!(Instant::now() < give_up, "{:?}", timeline(&home));
    }
    home.run(["down", "--all"]).expect_code(0);
    home.up(&manifest);
    let events = timeline(&home);
    assert!(events.iter().any(|event| event["kind"] == "removed"), "{events:?}");
}
