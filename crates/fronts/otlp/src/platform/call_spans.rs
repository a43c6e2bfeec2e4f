//! Converts the spans of deliveries, pulls and saga steps to OTLP.

use std::time::Duration;

use synod_caller::{CallSpan, CallTracer, SpanAttributes, SpanValue};
use synod_otlp_proto::common::v1::{InstrumentationScope, KeyValue};
use synod_otlp_proto::resource::v1::Resource;
use synod_otlp_proto::trace::v1::span::{Link, SpanKind};
use synod_otlp_proto::trace::v1::status::StatusCode;
use synod_otlp_proto::trace::v1::{ResourceSpans, ScopeSpans, Span, Status};
use synod_telemetry::OtlpBatch;

use crate::attributes::{int_attribute, string_attribute};
use crate::sink::TelemetrySink;

/// Returns a tracer that stores and forwards its spans.
#[must_use]
pub fn call_tracer(sink: TelemetrySink) -> CallTracer {
    CallTracer::new(move |span| {
        let batch = OtlpBatch::Traces(vec![resource_spans(span)]);
        // The telemetry store counts dropped records itself.
        let _ = sink.ingest(None, batch);
    })
}

fn resource_spans(span: CallSpan) -> ResourceSpans {
    let attributes = vec![
        string_attribute("service.name", "synod"),
        string_attribute("service.namespace", &span.description.app),
    ];
    let scope = InstrumentationScope { name: span.description.scope.into(), ..Default::default() };
    let spans = vec![to_otlp_span(span)];
    ResourceSpans {
        resource: Some(Resource { attributes, ..Default::default() }),
        scope_spans: vec![ScopeSpans { scope: Some(scope), spans, ..Default::default() }],
        ..Default::default()
    }
}

fn to_otlp_span(span: CallSpan) -> Span {
    let nanos = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
    let links = span.links.into_iter().map(|(context, attributes)| Link {
        trace_id: context.trace.into(),
        span_id: context.span.into(),
        attributes: to_otlp_attributes(attributes),
        ..Default::default()
    });
    Span {
        trace_id: span.context.trace.into(),
        span_id: span.context.span.into(),
        parent_span_id: span.parent.map(Vec::from).unwrap_or_default(),
        name: span.description.name,
        kind: SpanKind::Client.into(),
        start_time_unix_nano: nanos(span.started),
        end_time_unix_nano: nanos(span.started + span.elapsed),
        attributes: to_otlp_attributes(span.description.attributes),
        links: links.collect(),
        status: span.error.map(|message| Status { code: StatusCode::Error.into(), message }),
        ..Default::default()
    }
}

fn to_otlp_attributes(attributes: SpanAttributes) -> Vec<KeyValue> {
    let convert = |(key, value)| match value {
        SpanValue::Integer(number) => int_attribute(key, number),
        SpanValue::Text(text) => string_attribute(key, &text),
    };
    attributes.into_iter().map(convert).collect()
}
