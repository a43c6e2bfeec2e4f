//! Decodes stored rows into query results.

use std::collections::HashMap;

use prost::Message;
use synod_otlp_proto::common::v1::KeyValue;
use synod_otlp_proto::logs::v1::LogRecord;
use synod_otlp_proto::metrics::v1::metric::Data;
use synod_otlp_proto::metrics::v1::number_data_point::Value as Number;
use synod_otlp_proto::metrics::v1::{AggregationTemporality, Metric, NumberDataPoint};
use synod_otlp_proto::resource::v1::Resource;
use synod_otlp_proto::trace::v1::Span as OtlpSpan;
use synod_otlp_proto::trace::v1::span::{Event, Link};

use crate::attributes::{to_map, to_map_with_dropped, to_text};
use crate::ingest::STATUS_ERROR;
use crate::resource::source_of;
use crate::rows::Columns;
use crate::search::SearchHit;
use crate::view::{Log, Point, Series, Span, SpanEvent, SpanLink, TraceSummary};
use crate::{SpanId, TelemetrySource, TraceId};

/// OTLP span kinds, indexed by their number.
const SPAN_KINDS: [&str; 6] = ["unknown", "internal", "server", "client", "producer", "consumer"];

fn source(columns: &Columns, hit: &SearchHit) -> TelemetrySource {
    let resource = &columns.resources[usize::from(columns.resource_index[hit.row])];
    source_of(&Resource::decode(&**resource).unwrap_or_default())
}

/// Decodes a span, or returns `None` if the message is invalid.
pub(crate) fn span(columns: &Columns, hit: &SearchHit, message: &[u8]) -> Option<Span> {
    let span = OtlpSpan::decode(message).ok()?;
    let TelemetrySource { app, service, instance } = source(columns, hit);
    let event = |event: &Event| SpanEvent {
        at_us: event.time_unix_nano / 1000,
        name: event.name.clone(),
        attributes: to_map_with_dropped(
            &event.attributes,
            &[("attributes", event.dropped_attributes_count)],
        ),
    };
    let link = |link: &Link| {
        Some(SpanLink {
            trace_id: TraceId::from_bytes(&link.trace_id)?,
            span_id: SpanId::from_bytes(&link.span_id)?,
            attributes: to_map_with_dropped(
                &link.attributes,
                &[("attributes", link.dropped_attributes_count)],
            ),
        })
    };
    let dropped = [
        ("attributes", span.dropped_attributes_count),
        ("events", span.dropped_events_count),
        ("links", span.dropped_links_count),
    ];
    let kind = usize::try_from(span.kind).ok().and_then(|kind| SPAN_KINDS.get(kind));
    Some(Span {
        span_id: SpanId::from_bytes(&span.span_id)?,
        parent_id: SpanId::from_bytes(&span.parent_span_id),
        app,
        service,
        instance,
        kind: kind.unwrap_or(&SPAN_KINDS[0]).to_string(),
        start_us: span.start_time_unix_nano / 1000,
        duration_us: columns.duration_us[hit.row],
        is_error: span.status.as_ref().is_some_and(|status| status.code == STATUS_ERROR),
        status_message: span.status.map(|status| status.message).unwrap_or_default(),
        attributes: to_map_with_dropped(&span.attributes, &dropped),
        events: span.events.iter().map(event).collect(),
        links: span.links.iter().filter_map(link).collect(),
        name: span.name,
    })
}

pub(crate) fn log(columns: &Columns, hit: &SearchHit, message: &[u8]) -> Option<Log> {
    let log = LogRecord::decode(message).ok()?;
    let TelemetrySource { app, service, instance } = source(columns, hit);
    Some(Log {
        at_us: hit.at_us,
        app,
        service,
        instance,
        severity: columns.keys[usize::from(columns.key_index[hit.row])].level,
        text: log.body.as_ref().map(|body| to_text(Some(body))).unwrap_or_default(),
        trace_id: TraceId::from_bytes(&hit.trace),
        span_id: SpanId::from_bytes(&log.span_id),
        attributes: to_map_with_dropped(
            &log.attributes,
            &[("attributes", log.dropped_attributes_count)],
        ),
        level: log.severity_text,
    })
}

/// Builds a [`TraceSummary`] one span at a time.
pub(crate) struct TraceSummaryBuilder {
    start_us: u64,
    end_us: u64,
    /// Root flag and start time of the span that names the trace: the earliest root, or else the
    /// earliest span.
    naming_span: (bool, u64),
    service: String,
    operation: String,
    spans: usize,
    errors: usize,
    services: Vec<String>,
}

impl TraceSummaryBuilder {
    pub(crate) fn new() -> Self {
        Self {
            start_us: u64::MAX,
            end_us: 0,
            naming_span: (false, u64::MAX),
            service: String::new(),
            operation: String::new(),
            spans: 0,
            errors: 0,
            services: Vec::new(),
        }
    }

    pub(crate) fn add(&mut self, columns: &Columns, row: usize) {
        let key = &columns.keys[usize::from(columns.key_index[row])];
        let at_us = columns.at_us[row];
        let (has_root, first_us) = self.naming_span;
        if (key.is_root && !has_root) || (key.is_root == has_root && at_us < first_us) {
            self.naming_span = (key.is_root, at_us);
            self.service.clone_from(&key.service);
            self.operation.clone_from(&key.name);
        }
        self.start_us = self.start_us.min(at_us);
        self.end_us = self.end_us.max(at_us.saturating_add(columns.duration_us[row]));
        self.spans += 1;
        self.errors += usize::from(key.level > 0);
        if !self.services.contains(&key.service) {
            self.services.push(key.service.clone());
        }
    }

    /// Subtracts an added row that turned out to be a duplicate.
    pub(crate) fn remove_duplicate(&mut self, columns: &Columns, row: usize) {
        self.spans -= 1;
        self.errors -= usize::from(columns.keys[usize::from(columns.key_index[row])].level > 0);
    }

    pub(crate) fn finish(mut self, trace: [u8; 16]) -> TraceSummary {
        self.services.sort_unstable();
        TraceSummary {
            trace_id: TraceId(trace),
            start_us: self.start_us,
            duration_us: self.end_us.saturating_sub(self.start_us),
            service: self.service,
            operation: self.operation,
            has_root: self.naming_span.0,
            spans: self.spans,
            errors: self.errors,
            services: self.services,
        }
    }
}

/// Groups metric points into [`Series`].
#[derive(Default)]
pub(crate) struct SeriesBuilder {
    series: Vec<Series>,
    /// Maps a series' name, kind, source and attributes to its index in `series`.
    index_by_key: HashMap<String, usize>,
}

impl SeriesBuilder {
    pub(crate) fn add(&mut self, columns: &Columns, hit: &SearchHit, message: &[u8]) {
        let Ok(metric) = Metric::decode(message) else { return };
        let source = source(columns, hit);
        let Metric { name, unit, data, .. } = metric;
        let is_monotonic = matches!(&data, Some(Data::Sum(sum)) if sum.is_monotonic);
        let temporality = match &data {
            Some(Data::ExponentialHistogram(data)) => data.aggregation_temporality,
            Some(Data::Histogram(data)) => data.aggregation_temporality,
            Some(Data::Sum(data)) => data.aggregation_temporality,
            Some(Data::Gauge(_) | Data::Summary(_)) | None => 0,
        };
        let is_delta = temporality == i32::from(AggregationTemporality::Delta);
        let mut add = |kind: &str, attributes: &[KeyValue], start_ns: u64, point: Point| {
            let point = Point { since_us: (start_ns > 0).then_some(start_ns / 1000), ..point };
            self.add_point(
                &source,
                (&*name, &*unit, kind, is_monotonic, is_delta),
                attributes,
                point,
            );
        };
        match data {
            Some(Data::Gauge(data)) => {
                data.data_points.iter().for_each(|data_point| {
                    add("gauge", &data_point.attributes, 0, number_point(data_point));
                });
            }
            Some(Data::Sum(data)) => {
                for data_point in &data.data_points {
                    add(
                        "sum",
                        &data_point.attributes,
                        data_point.start_time_unix_nano,
                        number_point(data_point),
                    );
                }
            }
            Some(Data::Histogram(data)) => {
                for data_point in data.data_points {
                    let point = Point {
                        bounds: data_point.explicit_bounds,
                        buckets: data_point.bucket_counts,
                        ..aggregate_point(
                            data_point.time_unix_nano,
                            data_point.count,
                            data_point.sum,
                        )
                    };
                    add(
                        "histogram",
                        &data_point.attributes,
                        data_point.start_time_unix_nano,
                        point,
                    );
                }
            }
            Some(Data::ExponentialHistogram(data)) => {
                for data_point in data.data_points {
                    let point = aggregate_point(
                        data_point.time_unix_nano,
                        data_point.count,
                        data_point.sum,
                    );
                    add(
                        "exponential-histogram",
                        &data_point.attributes,
                        data_point.start_time_unix_nano,
                        point,
                    );
                }
            }
            Some(Data::Summary(data)) => {
                for data_point in data.data_points {
                    let point = aggregate_point(
                        data_point.time_unix_nano,
                        data_point.count,
                        Some(data_point.sum),
                    );
                    add("summary", &data_point.attributes, data_point.start_time_unix_nano, point);
                }
            }
            None => {}
        }
    }

    fn add_point(
        &mut self,
        source: &TelemetrySource,
        (name, unit, kind, is_monotonic, is_delta): (&str, &str, &str, bool, bool),
        attributes: &[KeyValue],
        point: Point,
    ) {
        let attributes = to_map(attributes);
        let TelemetrySource { app, service, instance } = source;
        let key = serde_json::json!([name, kind, app, service, instance, attributes]).to_string();
        let index = *self.index_by_key.entry(key).or_insert_with(|| {
            self.series.push(Series {
                name: name.to_owned(),
                unit: unit.to_owned(),
                kind: kind.to_owned(),
                is_monotonic,
                is_delta,
                app: app.clone(),
                service: service.clone(),
                instance: instance.clone(),
                attributes,
                points: Vec::new(),
            });
            self.series.len() - 1
        });
        self.series[index].points.push(point);
    }

    pub(crate) fn finish(mut self) -> Vec<Series> {
        for series in &mut self.series {
            series.points.sort_by_key(|point| point.at_us);
            // A sender that got no response retries, which creates duplicates.
            series.points.dedup();
        }
        let order = |series: &Series| {
            (
                series.name.clone(),
                series.app.clone(),
                series.service.clone(),
                series.instance.clone(),
            )
        };
        self.series.sort_by_cached_key(order);
        self.series
    }
}

fn number_point(point: &NumberDataPoint) -> Point {
    let value = point.value.as_ref().map(|value| match value {
        Number::AsDouble(number) => *number,
        Number::AsInt(number) => *number as f64,
    });
    Point {
        at_us: point.time_unix_nano / 1000,
        since_us: None,
        value,
        count: None,
        bounds: Vec::new(),
        buckets: Vec::new(),
    }
}

fn aggregate_point(at_ns: u64, count: u64, sum: Option<f64>) -> Point {
    Point {
        at_us: at_ns / 1000,
        since_us: None,
        value: sum,
        count: Some(count),
        bounds: Vec::new(),
        buckets: Vec::new(),
    }
}
