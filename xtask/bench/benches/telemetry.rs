//! Measures the daemon's telemetry overhead: `cargo xtask bench-daemon telemetry [DAYS]`.
//!
//! - `idle`: the share of one core that daemon and gateway use with an idle app.
//! - `day`: a soak test. One day's data is 200 spans and 25 log records per second, sent over
//!   OTLP/HTTP as fast as the daemon accepts it. Each quarter day reports spans per CPU-second,
//!   memory and disk use, which must level off.
//! - `trace by id`, `errors of an operation`: query latencies after the soak.

mod client;
mod harness;

use std::io::{BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use std::{env, fs, thread};

use prost::Message;
use synod_base::checksum;
use synod_otlp_proto::collector::logs::v1::ExportLogsServiceRequest;
use synod_otlp_proto::collector::trace::v1::{
    ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use synod_otlp_proto::common::v1::any_value::Value;
use synod_otlp_proto::common::v1::{AnyValue, KeyValue};
use synod_otlp_proto::logs::v1::{LogRecord, ResourceLogs, ScopeLogs};
use synod_otlp_proto::trace::v1::{ResourceSpans, ScopeSpans, Span, Status};

use client::{cpu_time, read_message};
use harness::{BenchHarness, path, report};

const DAYS: u64 = 2;
const SPANS_PER_DAY: u64 = 200 * 24 * 60 * 60;
/// A trace has one log record.
const SPANS_PER_TRACE: u64 = 8;
/// The default batch size of OpenTelemetry SDKs.
const BATCH_SIZE: u64 = 512;
const OPERATIONS: u64 = 10;
const IDLE_PERIOD: Duration = Duration::from_secs(30);
const QUERIES: u64 = 200;

fn main() {
    let days = env::args().skip(1).find_map(|arg| arg.parse().ok()).unwrap_or(DAYS);
    let harness = BenchHarness::new();
    let (dir, manifest) = (harness.path().join("state"), harness.path().join("app.toml"));
    let text = "app = \"bench\"\n[service.a]\nrun = \"sleep 1000000\"\n";
    fs::write(&manifest, text).expect("write manifest");
    harness.run(&dir, &["up", path(&manifest), "--detach"]);
    measure_idle(&harness, &dir);
    let spans_sent = soak(&harness, &dir, days);
    measure_queries(&dir, spans_sent);
}

fn measure_idle(harness: &BenchHarness, dir: &Path) {
    let pids = harness.pids(dir);
    let before = cpu_time(pids);
    thread::sleep(IDLE_PERIOD);
    let share = (cpu_time(pids) - before).div_duration_f64(IDLE_PERIOD);
    println!("{:32} {:.2} % of a core", "idle", share * 100.0);
}

/// Runs the soak test and returns the number of spans sent.
fn soak(harness: &BenchHarness, dir: &Path, days: u64) -> u64 {
    let (pids, mut exporter, mut spans_sent) =
        (harness.pids(dir), BenchExporter::connect(harness, dir), 0);
    for quarter in 1..=4 * days {
        let (first, before, mut dropped) = (spans_sent, cpu_time(pids), 0);
        while spans_sent < quarter * SPANS_PER_DAY / 4 {
            let response = exporter.export("traces", &spans(spans_sent));
            let response =
                ExportTraceServiceResponse::decode(&*response).expect("decode OTLP response");
            dropped += response.partial_success.map_or(0, |part| part.rejected_spans);
            exporter.export("logs", &logs(spans_sent));
            spans_sent += BATCH_SIZE;
        }
        let rate = (spans_sent - first) as f64 / (cpu_time(pids) - before).as_secs_f64();
        println!(
            "{:32} {rate:.0} spans a second of CPU time, {dropped} dropped, {:.0} MiB of memory, {} MiB on disk",
            format!("day {:.2}", quarter as f64 / 4.0),
            harness.resident_mib(dir),
            disk_usage(&dir.join("telemetry")) >> 20,
        );
    }
    spans_sent
}

/// Times queries over the newest million spans, which are still retained.
fn measure_queries(dir: &Path, spans_sent: u64) {
    let mut api =
        BufReader::new(UnixStream::connect(dir.join("api.sock")).expect("connect to daemon"));
    let mut measure = |label: &str, target: &dyn Fn(u64) -> String| {
        let query = |index| {
            let started = Instant::now();
            let response = exchange(&mut api, &format!("GET {} HTTP/1.1", target(index)), &[]);
            assert!(String::from_utf8_lossy(&response).contains("trace_id"), "trace not found");
            started.elapsed()
        };
        report(label, &mut (0..QUERIES).map(query).collect::<Vec<_>>());
    };
    measure("trace by id", &|index| {
        let id = trace_id(spans_sent - 1 - random(index) % 1_000_000);
        format!("/v1/traces/{:032x}", u128::from_be_bytes(id))
    });
    measure("errors of an operation", &|index| {
        format!("/v1/traces?status=error&operation=things-{}", index % OPERATIONS)
    });
}

/// Exports telemetry with a service's token, as an SDK would.
struct BenchExporter {
    stream: BufReader<TcpStream>,
    token: String,
}

impl BenchExporter {
    fn connect(harness: &BenchHarness, dir: &Path) -> Self {
        let output =
            harness.run(dir, &["exec", "a", "--", "sh", "-c", "echo $SYNOD_URL $SYNOD_TOKEN"]);
        let (url, token) = output.trim().split_once(' ').expect("URL and token");
        let stream =
            TcpStream::connect(url.trim_start_matches("http://")).expect("connect to daemon");
        stream.set_nodelay(true).expect("a connection");
        Self { stream: BufReader::new(stream), token: token.to_owned() }
    }

    fn export(&mut self, signal: &str, request: &impl Message) -> Vec<u8> {
        let head = format!(
            "POST /v1/{signal} HTTP/1.1\r\nauthorization: Bearer {}\r\ncontent-type: application/x-protobuf",
            self.token
        );
        exchange(&mut self.stream, &head, &request.encode_to_vec())
    }
}

/// Sends a request and returns the response body.
fn exchange(stream: &mut BufReader<impl Read + Write>, head: &str, body: &[u8]) -> Vec<u8> {
    let head = format!("{head}\r\nhost: localhost\r\ncontent-length: {}\r\n\r\n", body.len());
    stream.get_mut().write_all(&[head.as_bytes(), body].concat()).expect("send request");
    let (head, body) = read_message(stream).expect("read response");
    assert!(head.contains(" 200 "), "{head}{}", String::from_utf8_lossy(&body));
    body
}

fn spans(first: u64) -> ExportTraceServiceRequest {
    let now_ns = now_ns();
    let spans = (first..first + BATCH_SIZE).map(|number| span(number, now_ns)).collect();
    let scope_spans = vec![ScopeSpans { spans, ..ScopeSpans::default() }];
    let resource_spans = vec![ResourceSpans { scope_spans, ..ResourceSpans::default() }];
    ExportTraceServiceRequest { resource_spans }
}

fn span(number: u64, now_ns: u64) -> Span {
    let (root, bits) = (number / SPANS_PER_TRACE * SPANS_PER_TRACE, random(number));
    let (operation, is_error) = (bits % OPERATIONS, (bits >> 8).is_multiple_of(100));
    let span_id = |number| (random(number) | 1).to_be_bytes().to_vec();
    Span {
        trace_id: trace_id(number).to_vec(),
        span_id: span_id(number),
        parent_span_id: if number == root { Vec::new() } else { span_id(root) },
        name: format!("things-{operation}"),
        kind: 2,
        start_time_unix_nano: now_ns - (bits >> 16) % 500_000_000,
        end_time_unix_nano: now_ns,
        attributes: vec![
            attribute("http.request.method", "GET".into()),
            attribute("url.path", format!("/things/{operation}/{}", bits >> 32)),
            attribute("http.route", format!("/things/{operation}/{{id}}")),
            attribute("server.address", "shop.localhost".into()),
            attribute("http.response.status_code", if is_error { "500" } else { "200" }.into()),
            attribute("user_agent.original", "python-requests/2.32.5".into()),
        ],
        status: is_error.then(|| Status { message: "it failed".into(), code: 2 }),
        ..Span::default()
    }
}

fn logs(first: u64) -> ExportLogsServiceRequest {
    let record = |number| LogRecord {
        time_unix_nano: now_ns(),
        severity_number: 9,
        trace_id: trace_id(number).to_vec(),
        body: text(format!("order {} was placed", random(number))),
        ..LogRecord::default()
    };
    let log_records =
        (first..first + BATCH_SIZE).step_by(SPANS_PER_TRACE as usize).map(record).collect();
    let scope_logs = vec![ScopeLogs { log_records, ..ScopeLogs::default() }];
    let resource_logs = vec![ResourceLogs { scope_logs, ..ResourceLogs::default() }];
    ExportLogsServiceRequest { resource_logs }
}

fn attribute(name: &str, value: String) -> KeyValue {
    KeyValue { key: name.to_owned(), value: text(value), ..KeyValue::default() }
}

fn text(value: String) -> Option<AnyValue> {
    Some(AnyValue { value: Some(Value::StringValue(value)) })
}

/// Returns the trace id of span number `span`.
fn trace_id(span: u64) -> [u8; 16] {
    let trace = span / SPANS_PER_TRACE;
    (u128::from(random(trace)) << 64 | u128::from(random(!trace))).to_be_bytes()
}

fn random(number: u64) -> u64 {
    checksum(0, &number.to_le_bytes())
}

fn now_ns() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("clock is after 1970").as_nanos() as u64
}

fn disk_usage(path: &Path) -> u64 {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| disk_usage(&entry.path())).sum(),
        // The path is a file, or a directory that was just deleted.
        Err(_) => fs::metadata(path).map_or(0, |file| file.len()),
    }
}
