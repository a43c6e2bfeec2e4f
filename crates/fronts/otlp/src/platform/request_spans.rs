//! Converts the requests that the data plane reports to OTLP spans.

use synod_otlp_proto::common::v1::InstrumentationScope;
use synod_otlp_proto::resource::v1::Resource;
use synod_otlp_proto::trace::v1::span::SpanKind;
use synod_otlp_proto::trace::v1::status::StatusCode;
use synod_otlp_proto::trace::v1::{ResourceSpans, ScopeSpans, Span, Status};
use synod_proxy::{NO_RESPONSE, RequestSpan};
use synod_telemetry::OtlpBatch;

use crate::attributes::{app_and_service, int_attribute, string_attribute};
use crate::sink::TelemetrySink;

/// Maximum number of path segments in an operation name.
const SEGMENTS_MAX: usize = 4;

/// Records the spans of proxied requests. They are forwarded too, as the parents of the apps' spans.
pub fn record_requests(sink: &TelemetrySink, spans: Vec<RequestSpan>) {
    let batch = OtlpBatch::Traces(spans.into_iter().map(resource_spans).collect());
    // The telemetry store counts dropped records itself.
    let _ = sink.ingest(None, batch);
}

/// Attributes the request's span to the target service, so that a search for that service finds it.
fn resource_spans(span: RequestSpan) -> ResourceSpans {
    let (app, service) = app_and_service(&span.service);
    let mut resource = vec![string_attribute("service.name", service)];
    if !app.is_empty() {
        resource.push(string_attribute("service.namespace", app));
    }
    resource.extend(
        span.instance.as_ref().map(|instance| string_attribute("service.instance.id", instance)),
    );
    let scope = InstrumentationScope { name: "synod.gateway".into(), ..Default::default() };
    ResourceSpans {
        resource: Some(Resource { attributes: resource, ..Default::default() }),
        scope_spans: vec![ScopeSpans {
            scope: Some(scope),
            spans: vec![to_otlp_span(span)],
            ..Default::default()
        }],
        ..Default::default()
    }
}

fn to_otlp_span(span: RequestSpan) -> Span {
    // The names follow OpenTelemetry's semantic conventions.
    let mut attributes = vec![
        string_attribute("http.request.method", &span.method),
        string_attribute("url.path", &span.path),
    ];
    if span.status != NO_RESPONSE {
        attributes.push(int_attribute("http.response.status_code", span.status.into()));
    }
    if !span.route.is_empty() {
        attributes.push(string_attribute("synod.route", &span.route));
    }
    if span.held_us > 0 {
        attributes.push(int_attribute("synod.held_ms", span.held_us / 1000));
    }
    if span.retries > 0 {
        attributes.push(int_attribute("http.request.resend_count", span.retries.into()));
    }
    if span.ejections > 0 {
        attributes.push(int_attribute("synod.ejections", span.ejections.into()));
    }
    let has_failed = span.has_failed();
    let (cause, message) = span.cause.unwrap_or_default();
    if !cause.is_empty() {
        attributes.push(string_attribute("synod.cause", &cause));
        attributes.push(string_attribute("synod.reason", &message));
    }
    let error_status = || Status { code: StatusCode::Error.into(), message };
    let start_ns = span.started_us * 1000;
    Span {
        trace_id: span.trace.into(),
        span_id: span.span.into(),
        parent_span_id: span.parent.map(Vec::from).unwrap_or_default(),
        name: format!("{} {}", span.method, path_template(&span.path)),
        kind: SpanKind::Server.into(),
        start_time_unix_nano: start_ns,
        end_time_unix_nano: start_ns + span.took_us * 1000,
        attributes,
        status: has_failed.then(error_status),
        ..Default::default()
    }
}

/// Returns the path with probable ids replaced by `*`.
fn path_template(path: &str) -> String {
    let segment =
        |segment: &str| if is_id(segment) { "/*".to_owned() } else { format!("/{segment}") };
    path.split('/').skip(1).take(SEGMENTS_MAX).map(segment).collect()
}

/// Treats a segment with digits as an id, except for words with one digit (`s3`, `oauth2`) and
/// versions (`v10`, `v1beta1`).
fn is_id(segment: &str) -> bool {
    let letters: String = segment.chars().filter(|one| !one.is_ascii_digit()).collect();
    let is_word = !letters.is_empty() && letters.bytes().all(|byte| byte.is_ascii_lowercase());
    let is_version = segment.starts_with('v') && matches!(&*letters, "v" | "valpha" | "vbeta");
    match segment.len() - letters.len() {
        0 => false,
        1 => !is_word,
        _ => !is_version,
    }
}

#[cfg(test)]
mod tests {
    use synod_telemetry::{Telemetry, TraceQuery};

    use super::*;

    fn failed_request() -> RequestSpan {
        RequestSpan {
            trace: [1; 16],
            span: [2; 8],
            parent: Some([3; 8]),
            service: "shop/order".into(),
            instance: Some("order-0-1".into()),
            method: "GET".into(),
            path: "/v1/orders/7/items".into(),
            status: 503,
            started_us: 5,
            took_us: 2000,
            held_us: 1500,
            cause: Some(("connect_failed".into(), "it took no connection".into())),
            ..RequestSpan::default()
        }
    }

    #[test]
    fn attributes_failed_request_to_target_service() {
        let sent = resource_spans(failed_request());
        let resource = sent.resource.expect("resource is set").attributes;
        let instance = string_attribute("service.instance.id", "order-0-1");
        assert_eq!(
            resource,
            [
                string_attribute("service.name", "order"),
                string_attribute("service.namespace", "shop"),
                instance
            ]
        );
        let span = &sent.scope_spans[0].spans[0];
        assert_eq!((&*span.name, span.parent_span_id.len()), ("GET /v1/orders/*/items", 8));
        assert_eq!((span.start_time_unix_nano, span.end_time_unix_nano), (5_000, 2_005_000));
        assert!(span.attributes.contains(&int_attribute("synod.held_ms", 1)));
        assert_eq!(span.status.as_ref().expect("status is set").message, "it took no connection");
    }

    #[test]
    fn missing_response_is_error_without_status_code() {
        let span = to_otlp_span(RequestSpan { status: NO_RESPONSE, ..failed_request() });
        assert!(span.status.is_some());
        assert!(span.attributes.iter().all(|one| one.key != "http.response.status_code"));
        assert_eq!(to_otlp_span(RequestSpan { status: 499, ..failed_request() }).status, None);
    }

    #[test]
    fn distinguishes_words_from_ids() {
        for path in ["/n1", "/s3/oauth2/2fa", "/v1", "/v10/k8s", "/apis/v1beta1", "/"] {
            assert_eq!(path_template(path), path);
        }
        for id in ["7", "42", "user42", "a1b2c3", "aB3xYz", "2026-12-25", "main.f3a.js"] {
            assert_eq!(path_template(&format!("/of/{id}")), "/of/*");
        }
    }

    #[test]
    fn records_request_as_trace() {
        let dir = tempfile::tempdir().expect("create temp dir");
        let telemetry = Telemetry::open(dir.path(), synod_telemetry::TelemetryOptions::default());
        let telemetry = telemetry.expect("open telemetry store");
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        let start_us = now.expect("after 1970").as_micros().try_into().expect("time fits in u64");
        record_requests(
            &TelemetrySink::Local(telemetry.clone(), None),
            vec![RequestSpan { started_us: start_us, ..failed_request() }],
        );
        let query = TraceQuery { service: Some("order".into()), ..TraceQuery::default() };
        let found = telemetry.traces(&query).expect("query telemetry").traces;
        assert_eq!(found.len(), 1, "{found:?}");
    }
}
