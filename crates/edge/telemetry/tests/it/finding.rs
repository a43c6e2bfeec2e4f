//! What is found.

use synod_otlp_proto::common::v1::AnyValue;
use synod_otlp_proto::common::v1::any_value::Value;
use synod_otlp_proto::logs::v1::{LogRecord, ResourceLogs, ScopeLogs};
use synod_otlp_proto::metrics::v1::metric::Data;
use synod_otlp_proto::metrics::v1::number_data_point::Value as Number;
use synod_otlp_proto::metrics::v1::{
    Gauge, Histogram, HistogramDataPoint, Metric, NumberDataPoint, ResourceMetrics, ScopeMetrics,
};
use synod_telemetry::{
    Batch, Event, EventQuery, LogQuery, MetricQuery, Source, Status, Telemetry, TraceQuery,
};

use crate::world::{batch, failed, open, span, take, text, trace};

const SERVICES: [&str; 3] = ["order", "stock", "web"];

/// What a trace is searched by, of one span.
#[derive(Clone, Copy, Debug)]
struct Known {
    trace: u64,
    service: usize,
    operation: u64,
    is_error: bool,
    start_us: u64,
    duration_us: u64,
}

/// The same numbers on every run.
fn random(state: &mut u64) -> u64 {
    *state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
    *state >> 33
}

fn fill(telemetry: &Telemetry, count: u64) -> Vec<Known> {
    let mut state = 7;
    let mut known = Vec::new();
    for number in 0..count {
        let one = Known {
            trace: number / 3,
            service: random(&mut state) as usize % 3,
            operation: random(&mut state) % 40,
            is_error: random(&mut state).is_multiple_of(50),
            // Not quite in the order in which they come.
            start_us: 1_000_000 + number * 10 + random(&mut state) % 5_000,
            duration_us: random(&mut state) % 1_000,
        };
        known.push(one);
    }
    for together in known.chunks(500) {
        for (service, name) in SERVICES.iter().enumerate() {
            let spans = together.iter().enumerate().filter(|(_, one)| one.service == service).map(
                |(number, one)| {
                    let name = format!("op {}", one.operation);
                    let span =
                        span(one.trace, number as u64 + 1, &name, one.start_us, one.duration_us);
                    if one.is_error { failed(span) } else { span }
                },
            );
            take(telemetry, batch("shop", name, spans.collect()));
        }
    }
    known
}

/// The traces that a search by looking at every span finds.
fn expected(known: &[Known], query: &TraceQuery) -> Vec<(u64, u64)> {
    let fits = |one: &&Known| {
        query.service.as_ref().is_none_or(|service| *service == SERVICES[one.service])
            && query.operation.as_ref().is_none_or(|name| *name == format!("op {}", one.operation))
            && query.status.is_none_or(|status| one.is_error == (status == Status::Error))
            && query.duration_us_min.is_none_or(|min| one.duration_us >= min)
            && query.duration_us_max.is_none_or(|max| one.duration_us <= max)
            && query.since_us.is_none_or(|since| one.start_us >= since)
            && query.until_us.is_none_or(|until| one.start_us < until)
    };
    let mut newest: std::collections::BTreeMap<u64, u64> = [].into();
    for one in known.iter().filter(fits) {
        let newest = newest.entry(one.trace).or_default();
        *newest = one.start_us.max(*newest);
    }
    let mut found: Vec<_> = newest.into_iter().map(|(trace, at)| (at, trace)).collect();
    found.sort_unstable_by_key(|one| std::cmp::Reverse(*one));
    found.truncate(query.limit);
    found
}

#[test]
fn services_and_their_operations_are_known_by_name() {
    let directory = tempfile::tempdir().unwrap();
    let telemetry = open(directory.path());
    assert_eq!(telemetry.services().unwrap(), [""; 0]);
    // In blocks on disk, which have more names than a summary tells apart.
    let spans = (0..9_000).map(|one| span(one, 1, &format!("GET /{}", one % 300), one, 1));
    take(&telemetry, batch("shop", "crawler", spans.collect()));
    fill(&telemetry, 9_000);
    for settled in [false, true] {
        if settled {
            telemetry.flush();
        }
        assert_eq!(telemetry.services().unwrap(), ["crawler", "order", "stock", "web"]);
        assert_eq!(telemetry.operations("web").unwrap().len(), 40);
        assert_eq!(telemetry.operations("crawler").unwrap().len(), 300);
        assert_eq!(telemetry.operations("nobody").unwrap(), [""; 0]);
    }
}

#[test]
fn a_search_finds_what_looking_at_every_span_finds() {
    let directory = tempfile::tempdir().unwrap();
    let telemetry = open(directory.path());
    let known = fill(&telemetry, 30_000);
    let some = |text: &str| Some(text.to_owned());
    let queries = [
        TraceQuery::default(),
        TraceQuery { service: some("web"), ..TraceQuery::default() },
        TraceQuery { service: some("nobody"), ..TraceQuery::default() },
        TraceQuery {
            operation: some("op 7"),
            status: Some(Status::Error),
            ..TraceQuery::default()
        },
        TraceQuery {
            status: Some(Status::Ok),
            duration_us_min: Some(999),
            ..TraceQuery::default()
        },
        TraceQuery { service: some("stock"), duration_us_max: Some(0), ..TraceQuery::default() },
        TraceQuery {
            since_us: Some(1_100_000),
            until_us: Some(1_100_500),
            ..TraceQuery::default()
        },
    ];
    for settled in [false, true] {
        if settled {
            telemetry.flush();
        }
        for query in &queries {
            for limit in [1, 20, 500] {
                let query = TraceQuery { limit, app: some("shop"), ..query.clone() };
                let found = telemetry.traces(&query).unwrap().traces;
                // Of two that are as new any may be the last.
                let newest = |id: u64| {
                    expected(&known, &TraceQuery { limit: 100_000, ..query.clone() })
                        .iter()
                        .find(|(_, trace)| *trace == id)
                        .map(|(at, _)| *at)
                };
                let ids: Vec<u64> = found
                    .iter()
                    .map(|one| u64::from_be_bytes(one.trace_id.0[8..].try_into().unwrap()))
                    .collect();
                let times: Vec<_> = ids.iter().take(20).map(|id| newest(*id).unwrap()).collect();
                let wanted = expected(&known, &query);
                assert_eq!(found.len(), wanted.len(), "{query:?}");
                let wanted: Vec<_> = wanted.iter().take(20).map(|(at, _)| *at).collect();
                assert_eq!(times, wanted, "{query:?}");
            }
        }
    }
}

#[test]
fn pages_lead_to_all_traces() {
    let directory = tempfile::tempdir().unwrap();
    let telemetry = open(directory.path());
    let spans = (1..=95).map(|number| span(number, 1, "GET /", number * 1000, 1)).collect();
    take(&telemetry, batch("shop", "web", spans));
    let mut query = TraceQuery { limit: 10, ..TraceQuery::default() };
    let mut found = Vec::new();
    loop {
        let page = telemetry.traces(&query).unwrap();
        found.extend(page.traces.into_iter().map(|one| one.trace_id));
        query.until_us = page.next_until_us;
        if query.until_us.is_none() {
            break;
        }
    }
    assert_eq!(found, (1..=95).rev().map(trace).collect::<Vec<_>>());
}

#[test]
fn a_trace_is_summed_up_over_its_services() {
    let directory = tempfile::tempdir().unwrap();
    let telemetry = open(directory.path());
    let stock = failed(span(1, 2, "reserve", 1_200, 300));
    take(&telemetry, batch("shop", "stock", vec![stock, span(2, 1, "GET /", 900, 1)]));
    take(&telemetry, batch("shop", "web", vec![span(1, 1, "GET /orders", 1_000, 1_000)]));
    let page = telemetry
        .traces(&TraceQuery { status: Some(Status::Error), ..TraceQuery::default() })
        .unwrap();
    let [one] = &*page.traces else { panic!("{page:?}") };
    assert_eq!((one.start_us, one.duration_us, one.spans, one.errors), (1_000, 1_000, 2, 1));
    assert_eq!((&*one.service, &*one.operation, one.has_root), ("web", "GET /orders", true));
    assert_eq!(one.services, ["stock", "web"]);
    // A sender that had no answer sends again.
    take(&telemetry, batch("shop", "web", vec![span(1, 1, "GET /orders", 1_000, 1_000)]));
    let whole = telemetry.trace(trace(1)).unwrap().unwrap();
    let names: Vec<_> = whole.spans.iter().map(|span| (&*span.name, span.is_error)).collect();
    assert_eq!(names, [("GET /orders", false), ("reserve", true)]);
    assert_eq!(whole.spans[1].status_message, "no");
    assert!(telemetry.trace(trace(3)).unwrap().is_none());
}

#[test]
fn attributes_and_texts_are_found_in_spans_and_their_senders() {
    let directory = tempfile::tempdir().unwrap();
    let telemetry = open(directory.path());
    let mut one = span(1, 1, "GET /", 1_000, 1);
    one.attributes.push(text("user", "anna"));
    let number = AnyValue { value: Some(Value::IntValue(503)) };
    let mut status = text("http.response.status_code", "");
    status.value = Some(number);
    one.attributes.push(status);
    take(&telemetry, batch("shop", "web", vec![one, span(2, 1, "GET /", 2_000, 1)]));
    let check = |attributes: &[(&str, &str)], text: Option<&str>, expected: &[u64]| {
        let attributes =
            attributes.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let query = TraceQuery {
            attributes: attributes.collect(),
            text: text.map(str::to_owned),
            ..TraceQuery::default()
        };
        for _ in 0..2 {
            let found = telemetry.traces(&query).unwrap().traces;
            let found: Vec<_> = found.iter().map(|one| one.trace_id).collect();
            assert_eq!(found, expected.iter().copied().map(trace).collect::<Vec<_>>(), "{query:?}");
            telemetry.flush();
        }
    };
    check(&[("user", "anna")], None, &[1]);
    check(&[("user", "ann")], None, &[]);
    check(&[("http.response.status_code", "503")], None, &[1]);
    check(&[("zone", "north")], None, &[2, 1]);
    check(&[("zone", "north"), ("user", "anna")], Some("GET"), &[1]);
    check(&[], Some("anna"), &[1]);
    check(&[], Some("bert"), &[]);
}

#[test]
fn logs_are_found_by_trace_severity_and_text() {
    let directory = tempfile::tempdir().unwrap();
    let telemetry = open(directory.path());
    let log = |at_us: u64, severity_number, body: &str, trace_id: Vec<u8>| LogRecord {
        time_unix_nano: at_us * 1000,
        severity_number,
        body: Some(AnyValue { value: Some(Value::StringValue(body.to_owned())) }),
        trace_id,
        ..LogRecord::default()
    };
    let log_records = vec![
        log(3_000, 17, "no stock", trace(1).0.to_vec()),
        log(2_000, 9, "an order", trace(1).0.to_vec()),
        log(1_000, 9, "hello", Vec::new()),
    ];
    let scope_logs = vec![ScopeLogs { log_records, ..ScopeLogs::default() }];
    let from = Source { app: "shop".into(), service: "web".into(), instance: "web-0-1".into() };
    let taken = telemetry.take(
        Some(&from),
        Batch::Logs(vec![ResourceLogs { scope_logs, ..ResourceLogs::default() }]),
    );
    assert_eq!(taken.rejected, 0);
    let check = |query: LogQuery, expected: &[&str]| {
        let page = telemetry.logs(&query).unwrap();
        let texts: Vec<_> = page.logs.iter().map(|log| &*log.text).collect();
        assert_eq!(texts, expected, "{query:?}");
        assert!(page.logs.iter().all(|log| log.service == "web" && log.instance == "web-0-1"));
    };
    check(LogQuery::default(), &["hello", "an order", "no stock"]);
    check(LogQuery { trace: Some(trace(1)), ..LogQuery::default() }, &["an order", "no stock"]);
    check(LogQuery { severity_min: Some(13), ..LogQuery::default() }, &["no stock"]);
    check(LogQuery { text: Some("order".into()), ..LogQuery::default() }, &["an order"]);
    check(LogQuery { app: Some("bank".into()), ..LogQuery::default() }, &[]);
    check(LogQuery { limit: 1, ..LogQuery::default() }, &["no stock"]);
}

#[test]
fn metrics_are_series_of_points() {
    let directory = tempfile::tempdir().unwrap();
    let telemetry = open(directory.path());
    for at in [2_u64, 1] {
        let queue = |name: &str, value| NumberDataPoint {
            attributes: vec![text("queue", name)],
            time_unix_nano: at * 1_000_000,
            value: Some(Number::AsInt(value)),
            ..NumberDataPoint::default()
        };
        let gauge = Gauge { data_points: vec![queue("a", 5), queue("b", 6)] };
        let timed = HistogramDataPoint {
            time_unix_nano: at * 1_000_000,
            count: 3,
            sum: Some(1.5),
            bucket_counts: vec![1, 2],
            explicit_bounds: vec![0.5],
            ..HistogramDataPoint::default()
        };
        let histogram = Histogram { data_points: vec![timed], aggregation_temporality: 2 };
        let metric =
            |name: &str, data| Metric { name: name.into(), data: Some(data), ..Metric::default() };
        let metrics =
            vec![metric("depth", Data::Gauge(gauge)), metric("time", Data::Histogram(histogram))];
        let scope_metrics = vec![ScopeMetrics { metrics, ..ScopeMetrics::default() }];
        take(
            &telemetry,
            Batch::Metrics(vec![ResourceMetrics { scope_metrics, ..ResourceMetrics::default() }]),
        );
    }
    let depth = telemetry
        .metrics(&MetricQuery { name: Some("depth".into()), ..MetricQuery::default() })
        .unwrap();
    let points = |number: usize| -> Vec<_> {
        depth[number].points.iter().map(|point| (point.at_us, point.value)).collect()
    };
    assert_eq!((depth.len(), &*depth[0].kind), (2, "gauge"));
    let mut all = [points(0), points(1)];
    all.sort_by_key(|points| points[0].1.unwrap() as u64);
    assert_eq!(
        all,
        [
            vec![(1_000, Some(5.0)), (2_000, Some(5.0))],
            vec![(1_000, Some(6.0)), (2_000, Some(6.0))]
        ]
    );
    let all = telemetry.metrics(&MetricQuery::default()).unwrap();
    let time = all.iter().find(|series| series.name == "time").unwrap();
    assert_eq!(
        (time.points.len(), time.points[0].count, &*time.points[0].buckets),
        (2, Some(3), &[1, 2][..])
    );
}

#[test]
fn the_timeline_has_events_of_an_app_and_of_none() {
    let directory = tempfile::tempdir().unwrap();
    let telemetry = open(directory.path());
    let event = |at_us, app: Option<&str>, kind: &str| Event {
        at_us,
        app: app.map(str::to_owned),
        kind: kind.into(),
        text: "it was so".into(),
        ..Event::default()
    };
    let events = [
        event(1, Some("shop"), "deployed"),
        event(2, None, "leader-changed"),
        event(3, Some("bank"), "exited"),
    ];
    events.iter().rev().for_each(|event| telemetry.tell(event.clone()));
    assert_eq!(telemetry.events(&EventQuery::default()).unwrap(), events);
    let of_shop = EventQuery { app: Some("shop".into()), ..EventQuery::default() };
    assert_eq!(telemetry.events(&of_shop).unwrap(), events[..2]);
    let exits = EventQuery { kind: Some("exited".into()), ..EventQuery::default() };
    assert_eq!(telemetry.events(&exits).unwrap(), events[2..]);
}
