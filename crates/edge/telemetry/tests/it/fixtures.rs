//! Builders for OTLP test data.

use std::path::Path;
use std::time::Duration;

use synod_otlp_proto::common::v1::any_value::Value;
use synod_otlp_proto::common::v1::{AnyValue, KeyValue};
use synod_otlp_proto::logs::v1::{LogRecord, ResourceLogs, ScopeLogs};
use synod_otlp_proto::resource::v1::Resource;
use synod_otlp_proto::trace::v1::{ResourceSpans, ScopeSpans, Span, Status};
use synod_telemetry::{OtlpBatch, Telemetry, TelemetryOptions, TraceId};

/// Opens a store whose retention exceeds the age of any golden file.
pub(crate) fn open(directory: &Path) -> Telemetry {
    let options = TelemetryOptions {
        age_max: Duration::from_secs(u32::MAX.into()),
        ..TelemetryOptions::default()
    };
    Telemetry::open(directory, options).unwrap()
}

pub(crate) fn string_attribute(name: &str, value: &str) -> KeyValue {
    let value = Some(AnyValue { value: Some(Value::StringValue(value.to_owned())) });
    KeyValue { key: name.to_owned(), value, ..KeyValue::default() }
}

pub(crate) fn trace_id(number: u64) -> TraceId {
    let mut id = [1; 16];
    id[8..].copy_from_slice(&number.to_be_bytes());
    TraceId(id)
}

/// Builds a span. Span number 1 is the root of its trace.
pub(crate) fn span(
    trace_number: u64,
    number: u64,
    name: &str,
    start_us: u64,
    duration_us: u64,
) -> Span {
    Span {
        trace_id: trace_id(trace_number).0.to_vec(),
        span_id: number.to_be_bytes().to_vec(),
        parent_span_id: if number == 1 { Vec::new() } else { 1_u64.to_be_bytes().to_vec() },
        name: name.to_owned(),
        kind: 2,
        start_time_unix_nano: start_us * 1000,
        end_time_unix_nano: (start_us + duration_us) * 1000,
        ..Span::default()
    }
}

pub(crate) fn failed(mut span: Span) -> Span {
    span.status = Some(Status { message: "no".into(), code: 2 });
    span
}

pub(crate) fn batch(app: &str, service: &str, spans: Vec<Span>) -> OtlpBatch {
    let attributes = vec![
        string_attribute("service.namespace", app),
        string_attribute("service.name", service),
        string_attribute("zone", "north"),
    ];
    let resource = Some(Resource { attributes, ..Resource::default() });
    let scope_spans = vec![ScopeSpans { spans, ..ScopeSpans::default() }];
    OtlpBatch::Traces(vec![ResourceSpans { resource, scope_spans, ..ResourceSpans::default() }])
}

pub(crate) fn logs(log_records: Vec<LogRecord>) -> OtlpBatch {
    let scope_logs = vec![ScopeLogs { log_records, ..ScopeLogs::default() }];
    OtlpBatch::Logs(vec![ResourceLogs { scope_logs, ..ResourceLogs::default() }])
}

/// Ingests `batch` and asserts that nothing is rejected.
#[track_caller]
pub(crate) fn ingest(telemetry: &Telemetry, batch: OtlpBatch) {
    let result = telemetry.ingest(None, batch);
    assert_eq!((result.rejected, result.reason), (0, None));
}
