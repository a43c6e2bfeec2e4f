//! Tests that this build reads the data of release 0.2.0 and gives compatible responses. The golden
//! files are in `testdata/released/0.2.0`.

use std::fs;
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serde::Deserialize;
use serde_json::{Value, json};
use synod_telemetry::{MetricQuery, Telemetry, TelemetryOptions};

use crate::console::ConsoleLink;
use crate::home::{TestHome, WAIT_TIMEOUT};
use crate::process_cluster::ProcessCluster;

/// Fields with human-readable text, which may be reworded.
const TEXT_FIELDS: [&str; 5] = ["action", "detail", "reason", "title", "why"];
/// Fields whose values programs match on.
const CODE_FIELDS: [&str; 4] = ["code", "duplicate", "state", "type"];

/// One line of `transcript.jsonl`: a command or a request, and its result. `key` is the idempotency
/// key. If `stored` is set, the response comes from the golden data, so its values must match as
/// well as its types.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct TranscriptEntry {
    command: String,
    request: String,
    key: String,
    body: String,
    stored: bool,
    status: Option<i32>,
    response: Value,
}

fn golden(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../testdata/released/0.2.0").join(name)
}

/// Copies a golden directory, and pads each log segment to its full size. The trailing zeros are
/// not checked into git.
pub(crate) fn copy_golden(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().flatten() {
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_golden(&entry.path(), &target);
            continue;
        }
        fs::copy(entry.path(), &target).unwrap();
        if entry.file_name().to_string_lossy().starts_with("wal-") {
            fs::File::options().write(true).open(target).unwrap().set_len(64 << 20).unwrap();
        }
    }
}

/// Returns whether `actual` has every field of `golden` with the same type, and with `exact` the
/// same value.
fn is_compatible(golden: &Value, actual: &Value, exact: bool) -> bool {
    match (golden, actual) {
        (Value::Object(golden), Value::Object(actual)) => golden.iter().all(|(name, value)| {
            // A page's position is the end of the log, which the daemon's own events move.
            let varies = TEXT_FIELDS.contains(&&**name)
                || name == "position" && golden.contains_key("events");
            let exact = CODE_FIELDS.contains(&&**name) || exact && !varies;
            actual.get(name).is_some_and(|actual| is_compatible(value, actual, exact))
        }),
        (Value::Array(golden), Value::Array(actual)) if exact => {
            golden.len() == actual.len()
                && golden.iter().zip(actual).all(|(one, other)| is_compatible(one, other, true))
        }
        (Value::Array(golden), Value::Array(actual)) => {
            golden.iter().all(|one| actual.iter().any(|other| is_compatible(one, other, false)))
        }
        _ if exact => golden == actual,
        (Value::Null, _) => true,
        _ => std::mem::discriminant(golden) == std::mem::discriminant(actual),
    }
}

fn replay(home: &TestHome, entry: &TranscriptEntry) -> (i32, Value) {
    let TranscriptEntry { command, request, key, body, .. } = entry;
    if !command.is_empty() {
        let output = home.run(command.split(' ')).0;
        let values = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>();
        return (output.status.code().unwrap(), values.map_while(Result::ok).collect());
    }
    let mut stream = UnixStream::connect(home.data_dir().join("api.sock")).unwrap();
    let key = if key.is_empty() { String::new() } else { format!("idempotency-key: {key}\r\n") };
    let head = format!("{request} HTTP/1.0\r\nhost: localhost\r\ncontent-type: application/json");
    let message = format!("{head}\r\n{key}content-length: {}\r\n\r\n{body}", body.len());
    stream.write_all(message.as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    (head[9..12].parse().unwrap(), serde_json::from_str(body).unwrap_or_default())
}

fn start_on_golden_data() -> TestHome {
    let home = TestHome::new();
    copy_golden(&golden("data"), &home.data_dir());
    home.run(["daemon", "start"]).expect_code(0);
    home
}

#[test]
fn replays_transcript_with_compatible_responses() {
    let home = start_on_golden_data();
    for name in ["app.toml", "service.py"] {
        fs::copy(golden(name), home.path(name)).unwrap();
    }
    for line in fs::read_to_string(golden("transcript.jsonl")).unwrap().lines() {
        let entry: TranscriptEntry = serde_json::from_str(line).unwrap();
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            let (status, response) = replay(&home, &entry);
            if entry.status.is_none_or(|golden| golden == status)
                && is_compatible(&entry.response, &response, entry.stored)
            {
                break;
            }
            let may_retry = entry.request.starts_with("GET") && Instant::now() < deadline;
            assert!(may_retry, "expected {line}\nfound {status} {response}");
        }
    }
}

#[test]
fn console_keeps_sessions_and_versions() {
    let home = start_on_golden_data();
    let link = ConsoleLink::find_in(&home.run(["console"]).stdout());
    let cookie = format!("cookie: {}", fs::read_to_string(golden("cookie.txt")).unwrap().trim());
    let page = link.request("GET /diff?app=shop&from=1&to=2", &[&cookie]);
    assert!(page.starts_with("HTTP/1.1 200") && page.contains("MARK"), "{page}");
}

#[test]
fn reads_all_telemetry() {
    let directory = tempfile::tempdir().unwrap();
    copy_golden(&golden("data/telemetry"), directory.path());
    // Disable retention, which would delete the golden files because of their age.
    let options = TelemetryOptions {
        age_max: Duration::MAX,
        free_bytes_min: 0,
        ..TelemetryOptions::default()
    };
    let telemetry = Telemetry::open(directory.path(), options).unwrap();
    let expected: Value =
        serde_json::from_slice(&fs::read(golden("telemetry.json")).unwrap()).unwrap();
    let trace = expected["logs"][0]["trace_id"].as_str().unwrap().parse().unwrap();
    let orders = MetricQuery { name: Some("orders".into()), ..MetricQuery::default() };
    let actual = json!({
        "spans": telemetry.trace(trace).unwrap().unwrap().spans,
        "logs": telemetry.logs(&Default::default()).unwrap().logs,
        "series": telemetry.metrics(&orders).unwrap(),
        "events": telemetry.events(&Default::default()).unwrap(),
    });
    assert!(is_compatible(&expected, &actual, true), "expected {expected}\nfound {actual}");
}

#[test]
fn pbft_member_recovers_same_state() {
    let mut cluster = ProcessCluster::empty();
    copy_golden(&golden("pbft/n2"), &cluster.data_dir("n2"));
    let (roster, key) = (golden("pbft/roster.toml"), cluster.path("n2.key"));
    fs::copy(golden("pbft/n2.key"), &key).unwrap();
    fs::set_permissions(&key, std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
    let (roster, key) = (roster.to_str().unwrap(), key.to_str().unwrap());
    cluster.start("n2", &["--consensus", "pbft", "--roster", roster, "--signing-key", key]);
    let expected: Value =
        serde_json::from_slice(&fs::read(golden("pbft/status.json")).unwrap()).unwrap();
    let recovered =
        || cluster.status("n2").filter(|status| status["applied"] == expected["applied"]);
    let status = cluster.eventually("n2", "the journal is replayed", recovered);
    for field in ["cluster_id", "id", "digest"] {
        assert_eq!(status[field], expected[field], "{field}");
    }
}

#[test]
fn only_new_fields_and_new_wording_are_compatible() {
    let golden = json!({"code": "gone", "detail": "old", "count": 1});
    let check = |actual: Value, exact| is_compatible(&golden, &actual, exact);
    assert!(check(json!({"code": "gone", "detail": "new", "count": 1, "more": 1}), true));
    assert!(check(json!({"code": "gone", "detail": "old", "count": 2}), false));
    assert!(!check(json!({"code": "gone", "detail": "old", "count": 2}), true));
    assert!(!check(json!({"code": "lost", "detail": "old", "count": 1}), false));
    assert!(!check(json!({"code": "gone", "detail": "old", "count": "1"}), false));
    assert!(!check(json!({"code": "gone", "count": 1}), false));
}
