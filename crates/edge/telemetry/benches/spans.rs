//! Measures the speed and resource use of span ingestion and queries.
//!
//! ```text
//! cargo bench -p synod-telemetry                 a million spans
//! cargo bench -p synod-telemetry -- 10000000     ten million spans
//! ```
//!
//! This uses no sampling harness, because the store must be filled before it is queried.
//! `SYNOD_BENCH_DIR` sets the directory, which should not be in memory; the default is the system's
//! temporary directory. Generating the spans is not timed.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use synod_otlp_proto::common::v1::any_value::Value;
use synod_otlp_proto::common::v1::{AnyValue, KeyValue};
use synod_otlp_proto::resource::v1::Resource;
use synod_otlp_proto::trace::v1::{ResourceSpans, ScopeSpans, Span, Status};
use synod_telemetry::{OtlpBatch, Telemetry, TelemetryOptions, TraceId, TraceQuery};

const SPANS: u64 = 1_000_000;
const SPANS_PER_TRACE: u64 = 8;
/// The batch size that SDKs use.
const BATCH: u64 = 512;
const SERVICES: u64 = 20;
const OPERATIONS: u64 = 10;
const RUNS_PER_QUERY: u64 = 200;
/// Interval between span start times.
const STEP_US: u64 = 10;

fn main() {
    let count = std::env::args().skip(1).find_map(|arg| arg.parse().ok()).unwrap_or(SPANS);
    let parent = std::env::var_os("SYNOD_BENCH_DIR").map_or_else(std::env::temp_dir, PathBuf::from);
    let directory = tempfile::tempdir_in(parent).expect("create temp dir");
    let options = TelemetryOptions { bytes_max: 64 << 30, ..TelemetryOptions::default() };
    let telemetry = Telemetry::open(directory.path(), options).expect("open store");
    let base_us = now_us() - count * STEP_US;

    let mut ingest_time = Duration::ZERO;
    let mut rejected = 0;
    let before = cpu_time();
    let mut generate_time = Duration::ZERO;
    for first in (0..count).step_by(BATCH as usize) {
        let generate_start = cpu_time();
        let batch = batch(first, base_us);
        generate_time += cpu_time() - generate_start;
        let started = Instant::now();
        rejected += telemetry.ingest(None, batch).rejected;
        ingest_time += started.elapsed();
        // Flush regularly, or spans would be dropped when the sender outruns the disk.
        if first / BATCH % 64 == 63 {
            telemetry.flush();
        }
    }
    telemetry.flush();
    let cost = cpu_time() - before - generate_time;
    let bytes = telemetry.usage().bytes;
    println!(
        "ingested: {count} spans, {rejected} dropped, {:.0} a second of CPU time, of which {:.0} \
         ms are the sender's; {} bytes each on disk, {} MB in memory",
        count as f64 / cost.as_secs_f64(),
        ingest_time.as_secs_f64() * 1e3,
        bytes / count,
        resident_mb(),
    );

    drop(telemetry);
    let opened = Instant::now();
    let telemetry = Telemetry::open(directory.path(), options).expect("reopen store");
    telemetry.traces(&TraceQuery::default()).expect("readable");
    println!("opened in {:.0} ms", opened.elapsed().as_secs_f64() * 1e3);

    let mut rng_state = 1;
    let traces = count / SPANS_PER_TRACE;
    report("trace by id", || {
        let found = telemetry.trace(trace_id(random(&mut rng_state) % traces)).expect("readable");
        assert_eq!(found.expect("trace exists").spans.len() as u64, SPANS_PER_TRACE);
    });
    let service = |number: u64| Some(format!("service-{}", number % SERVICES));
    let mut rng_state = 2;
    report("newest of a service", || {
        let query =
            TraceQuery { service: service(random(&mut rng_state)), ..TraceQuery::default() };
        assert_eq!(telemetry.traces(&query).expect("readable").traces.len(), 20);
    });
    report("errors of an operation", || {
        let number = random(&mut rng_state);
        let operation = Some(format!("GET /things/{}", number / 7 % OPERATIONS));
        let status = Some(synod_telemetry::SpanStatus::Error);
        let query =
            TraceQuery { service: service(number), operation, status, ..TraceQuery::default() };
        telemetry.traces(&query).expect("readable");
    });
    report("slow spans in a range", || {
        let since_us = base_us + random(&mut rng_state) % count * STEP_US;
        let query = TraceQuery {
            service: service(random(&mut rng_state)),
            duration_us_min: Some(990_000),
            since_us: Some(since_us),
            until_us: Some(since_us + count * STEP_US / 10),
            ..TraceQuery::default()
        };
        telemetry.traces(&query).expect("readable");
    });
    report("no match", || {
        let query = TraceQuery { duration_us_min: Some(5_000_000), ..TraceQuery::default() };
        assert!(telemetry.traces(&query).expect("readable").traces.is_empty());
    });
    println!("{} MB in memory", resident_mb());
}

/// Runs `query` repeatedly and prints latency percentiles.
fn report(label: &str, mut query: impl FnMut()) {
    let mut times: Vec<f64> = (0..RUNS_PER_QUERY)
        .map(|_| {
            let started = Instant::now();
            query();
            started.elapsed().as_secs_f64() * 1e3
        })
        .collect();
    times.sort_by(f64::total_cmp);
    let percentile = |fraction: f64| times[(times.len() as f64 * fraction) as usize];
    println!(
        "{label}: median {:.1} ms, p95 {:.1} ms, p99 {:.1} ms",
        percentile(0.5),
        percentile(0.95),
        percentile(0.99)
    );
}

fn batch(first: u64, base_us: u64) -> OtlpBatch {
    let service = format!("service-{}", first / BATCH % SERVICES);
    let attributes = [
        ("service.namespace", "shop"),
        ("service.name", &*service),
        ("telemetry.sdk.language", "python"),
        ("telemetry.sdk.name", "opentelemetry"),
        ("telemetry.sdk.version", "1.39.1"),
    ];
    let attributes = attributes.iter().map(|(name, value)| string_attribute(name, value)).collect();
    let resource = Some(Resource { attributes, ..Resource::default() });
    let spans = (first..first + BATCH).map(|number| span(number, base_us)).collect();
    let scope_spans = vec![ScopeSpans { spans, ..ScopeSpans::default() }];
    OtlpBatch::Traces(vec![ResourceSpans { resource, scope_spans, ..ResourceSpans::default() }])
}

fn span(number: u64, base_us: u64) -> Span {
    let mut rng_state = number;
    let operation = random(&mut rng_state) % OPERATIONS;
    let is_error = random(&mut rng_state).is_multiple_of(100);
    let start_us = base_us + number * STEP_US;
    let parent = number / SPANS_PER_TRACE * SPANS_PER_TRACE;
    Span {
        trace_id: trace_id(number / SPANS_PER_TRACE).0.to_vec(),
        span_id: scramble(number + 1).to_be_bytes().to_vec(),
        parent_span_id: if number == parent {
            Vec::new()
        } else {
            scramble(parent + 1).to_be_bytes().to_vec()
        },
        name: format!("GET /things/{operation}"),
        kind: 2,
        start_time_unix_nano: start_us * 1000,
        end_time_unix_nano: (start_us + random(&mut rng_state) % 1_000_000) * 1000,
        attributes: vec![
            string_attribute("http.request.method", "GET"),
            string_attribute(
                "url.path",
                &format!("/things/{operation}/{}", random(&mut rng_state)),
            ),
            string_attribute("http.route", &format!("/things/{operation}/{{id}}")),
            string_attribute("server.address", "shop.localhost"),
            string_attribute("http.response.status_code", if is_error { "500" } else { "200" }),
            string_attribute("user_agent.original", "python-requests/2.32.5"),
        ],
        status: is_error.then(|| Status { message: "it failed".into(), code: 2 }),
        ..Span::default()
    }
}

fn string_attribute(name: &str, value: &str) -> KeyValue {
    let value = Some(AnyValue { value: Some(Value::StringValue(value.to_owned())) });
    KeyValue { key: name.to_owned(), value, ..KeyValue::default() }
}

fn trace_id(trace: u64) -> TraceId {
    let mut bytes = [0; 16];
    bytes[..8].copy_from_slice(&scramble(trace).to_be_bytes());
    bytes[8..].copy_from_slice(&(trace + 1).to_be_bytes());
    TraceId(bytes)
}

/// Scrambles `number`, so that ids look random.
fn scramble(number: u64) -> u64 {
    let mut rng_state = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (random(&mut rng_state) << 32 | random(&mut rng_state)) | 1
}

fn random(rng_state: &mut u64) -> u64 {
    *rng_state =
        rng_state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
    *rng_state >> 33
}

/// CPU time of all threads, in steps of 10 ms.
fn cpu_time() -> Duration {
    let stat = fs::read_to_string("/proc/self/stat").expect("Linux");
    let fields: Vec<_> =
        stat[stat.rfind(')').expect("a name in brackets") + 2..].split(' ').collect();
    let ticks: u64 =
        fields[11].parse::<u64>().expect("a number") + fields[12].parse::<u64>().expect("a number");
    Duration::from_millis(ticks * 10)
}

fn resident_mb() -> u64 {
    let status = fs::read_to_string("/proc/self/status").expect("Linux");
    let line = status.lines().find(|line| line.starts_with("VmRSS:")).expect("status has VmRSS");
    line.split_whitespace().nth(1).expect("a number").parse::<u64>().expect("a number") >> 10
}

fn now_us() -> u64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since.expect("clock is after 1970").as_micros() as u64
}
