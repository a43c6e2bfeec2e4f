//! Slow writes to the store, as OTLP traces.

use synod_otlp_proto::trace::v1::span::SpanKind;
use synod_otlp_proto::trace::v1::{ResourceSpans, ScopeSpans, Span};
use synod_telemetry::{OtlpBatch, Telemetry, TelemetrySource};

use crate::attributes::string_attribute;

/// Shorter phases get no span.
const PHASE_US_MIN: u64 = 1000;

/// The duration of each phase of a write.
#[derive(Clone, Copy, Debug)]
pub struct WriteTimings {
    /// The Unix time at which the write finished.
    pub ended_us: u64,
    /// Time spent queued behind other writes.
    pub queued_us: u64,
    pub disk_us: u64,
    /// Time spent waiting for the other members.
    pub members_us: u64,
}

/// Records one trace for each write. `member` is empty for a store in the same process.
pub fn record_slow_writes(telemetry: &Telemetry, member: &str, writes: &[WriteTimings]) {
    let spans: Vec<_> = writes.iter().filter_map(|write| write_spans(member, write)).collect();
    if !spans.is_empty() {
        store_spans(telemetry, spans.concat());
    }
}

fn store_spans(telemetry: &Telemetry, spans: Vec<Span>) {
    let source = TelemetrySource { service: "store".to_owned(), ..TelemetrySource::default() };
    let scope_spans = vec![ScopeSpans { spans, ..Default::default() }];
    let batch = vec![ResourceSpans { scope_spans, ..Default::default() }];
    // The telemetry store counts dropped records itself.
    let _ = telemetry.ingest(Some(&source), OtlpBatch::Traces(batch));
}

/// Builds a root span for the write and consecutive child spans for its phases. Returns `None` if
/// random ids are unavailable.
fn write_spans(member: &str, write: &WriteTimings) -> Option<Vec<Span>> {
    let WriteTimings { ended_us, queued_us, disk_us, members_us } = *write;
    let trace = synod_sys::random::bytes::<16>().ok()?;
    let root = synod_sys::random::bytes::<8>().ok()?;
    let mut at_us = ended_us.saturating_sub(queued_us + disk_us + members_us);
    let span = |id: [u8; 8], name: &str, start_us: u64, end_us: u64| Span {
        trace_id: trace.into(),
        span_id: id.into(),
        name: name.to_owned(),
        kind: SpanKind::Internal.into(),
        start_time_unix_nano: start_us * 1000,
        end_time_unix_nano: end_us * 1000,
        ..Default::default()
    };
    let mut spans = vec![span(root, "write", at_us, ended_us)];
    if !member.is_empty() {
        spans[0].attributes.push(string_attribute("synod.member", member));
    }
    for (name, duration_us) in
        [("wait for its turn", queued_us), ("disk", disk_us), ("other members", members_us)]
    {
        if duration_us >= PHASE_US_MIN {
            let id = synod_sys::random::bytes::<8>().ok()?;
            let child = span(id, name, at_us, at_us + duration_us);
            spans.push(Span { parent_span_id: root.into(), ..child });
        }
        at_us += duration_us;
    }
    Some(spans)
}

#[cfg(test)]
mod tests {
    use synod_telemetry::{TelemetryOptions, TraceQuery};

    use super::*;

    #[test]
    fn records_slow_write_phases_as_spans() {
        let dir = tempfile::tempdir().expect("create temp dir");
        let telemetry =
            Telemetry::open(dir.path(), TelemetryOptions::default()).expect("open telemetry store");
        let write = WriteTimings {
            ended_us: 900_000,
            queued_us: 10,
            disk_us: 200_000,
            members_us: 300_000,
        };
        store_spans(&telemetry, write_spans("7f", &write).expect("randomness"));
        let query = TraceQuery { service: Some("store".into()), ..TraceQuery::default() };
        let found = telemetry.traces(&query).expect("query telemetry").traces;
        assert_eq!((found[0].operation.as_str(), found[0].duration_us), ("write", 500_010));
        let trace = telemetry.trace(found[0].trace_id).expect("query telemetry").expect("a trace");
        let parts = trace.spans.iter().map(|span| (&*span.name, span.start_us, span.duration_us));
        let expected = [
            ("write", 399_990, 500_010),
            ("disk", 400_000, 200_000),
            ("other members", 600_000, 300_000),
        ];
        assert_eq!(parts.collect::<Vec<_>>(), expected);
    }
}
