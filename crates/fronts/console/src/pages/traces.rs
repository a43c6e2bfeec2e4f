//! The trace search page and the hot spots page.

use std::collections::BTreeSet;

use askama::Template;
use synod_telemetry::{
    OperationStats, ScatterPoint, SignalKind, SpanStatus, TraceQuery, TraceSummary,
};

use super::changes;
use crate::chart::{EventMarker, time_ticks};
use crate::console::Console;
use crate::display::{Count, DisplayUnit, LocalTime, Quantity};
use crate::error::PageError;
use crate::frame::{PageFrame, PageResult, render};
use crate::link::PageUrl;
use crate::window::SECOND_US;

const PAGE_SIZE: usize = 50;
/// Number of time buckets in the scatter plot, each with a few dots.
const SCATTER_BUCKETS: u64 = 60;

#[derive(Template)]
#[template(path = "traces.html")]
struct TracesPage {
    frame: PageFrame,
    services: BTreeSet<String>,
    operations: Vec<String>,
    dots: Vec<ScatterDot>,
    /// The durations at the top, the middle and the bottom of the scatter.
    y_ticks: [Quantity; 3],
    x_ticks: [String; 3],
    marks: Vec<EventMarker>,
    traces: Vec<TraceSummary>,
    longest_us: u64,
    older: Option<PageUrl>,
    /// Notes on data that was not searched or is no longer stored.
    notices: Vec<String>,
}

struct ScatterDot {
    left: String,
    top: String,
    duration: Quantity,
    span: ScatterPoint,
}

#[derive(Template)]
#[template(path = "hot.html")]
struct HotSpotsPage {
    frame: PageFrame,
    services: BTreeSet<String>,
    spots: Vec<HotSpot>,
    /// Set if only the spans since this time were analyzed.
    since: Option<LocalTime>,
}

struct HotSpot {
    service: String,
    name: String,
    /// Total span time per second of the window, in seconds.
    impact: f64,
    /// Bar width, in percent of the highest impact.
    width: u8,
    spans: Count,
    rate: Quantity,
    failed: Quantity,
    p50: Quantity,
    p99: Quantity,
}

pub(super) async fn list(console: Console, frame: PageFrame) -> PageResult {
    let (query, window) = (query(&frame)?, frame.window);
    let before_us = frame.number_param("before")?;
    let result = console.query_telemetry(move |telemetry| {
        let page = telemetry
            .traces(&TraceQuery { until_us: before_us.or(query.until_us), ..query.clone() })?;
        // Text and attribute filters would have to read every message, so plot only this page's
        // traces.
        let sample = match query.text.is_none() && query.attributes.is_empty() {
            true => telemetry.scatter(&query, window.length_us() / SCATTER_BUCKETS)?,
            false => page.traces.iter().map(scatter_point).collect(),
        };
        let operations = query.service.as_deref().map(|service| telemetry.operations(service));
        Ok((
            page,
            sample,
            operations.transpose()?,
            telemetry.usage_with_oldest_of(SignalKind::Spans),
        ))
    });
    let (page, mut sample, operations, usage) = result.await?;
    let mut notices = Vec::new();
    notices.extend(page.searched_since_us.map(|us| {
        format!("The search timed out; spans before {} were not searched.", LocalTime(us))
    }));
    let oldest_us = usage.oldest_us.filter(|us| *us > window.since_us);
    notices
        .extend(oldest_us.map(|us| format!("The oldest stored span is from {}.", LocalTime(us))));
    notices.extend((usage.dropped > 0).then(|| {
        format!("{} records were dropped for lack of memory or disk space.", Count(usage.dropped))
    }));
    // Failed traces are drawn on top.
    sample.sort_by_key(|trace| (trace.is_error, trace.start_us));
    let (dots, y_ticks) = scatter(sample, &frame);
    render(&TracesPage {
        services: services(&frame),
        operations: operations.unwrap_or_default().into_iter().take(200).collect(),
        x_ticks: time_ticks(window),
        marks: changes::marks(&console, &frame, None).await?,
        longest_us: page
            .traces
            .iter()
            .map(|trace| trace.duration_us)
            .max()
            .unwrap_or_default()
            .max(1),
        older: page
            .next_until_us
            .map(|us| frame.url().with("before", us).with("until", window.until_us / 1000)),
        traces: page.traces,
        frame,
        dots,
        y_ticks,
        notices,
    })
}

pub(super) async fn hot_spots(console: Console, frame: PageFrame) -> PageResult {
    let query = TraceQuery { status: None, ..query(&frame)? };
    let result = console.query_telemetry(move |telemetry| {
        Ok((telemetry.operation_stats(&query)?, telemetry.usage_with_oldest_of(SignalKind::Spans)))
    });
    let ((operations, since_us), usage) = result.await?;
    let start_us = since_us.max(usage.oldest_us).unwrap_or_default().max(frame.window.since_us);
    let seconds = frame.window.until_us.saturating_sub(start_us).max(SECOND_US) as f64 / 1e6;
    let mut spots: Vec<_> =
        operations.into_iter().map(|operation| HotSpot::new(operation, seconds)).collect();
    spots.sort_by(|a, b| b.impact.total_cmp(&a.impact));
    spots.truncate(100);
    let greatest = spots.first().map_or(1.0, |spot| spot.impact);
    spots.iter_mut().for_each(|spot| spot.width = (spot.impact * 100.0 / greatest) as u8);
    render(&HotSpotsPage {
        services: services(&frame),
        frame,
        spots,
        since: since_us.map(LocalTime),
    })
}

/// Returns the services for the filter menu.
pub(super) fn services(frame: &PageFrame) -> BTreeSet<String> {
    let running = frame.overview().into_iter().flat_map(|app| &app.services);
    running.map(|summary| summary.service.clone()).chain(frame.owned_param("service")).collect()
}

fn query(frame: &PageFrame) -> Result<TraceQuery, PageError> {
    let micros = |name| {
        let invalid = |text| {
            PageError::bad_request(format!(
                "`{text}` is not a valid duration. Use a value such as `250ms` or `2s`."
            ))
        };
        let read = frame
            .param(name)
            .map(|text| humantime::parse_duration(text).map_err(|_| invalid(text)));
        Ok::<_, PageError>(
            read.transpose()?
                .map(|duration| u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)),
        )
    };
    // Words with `=` filter by attribute, and the rest is search text.
    let words = frame.param_or_empty("q").split_whitespace();
    let (attributes, text): (Vec<_>, Vec<_>) =
        words.partition(|word| word.find('=').is_some_and(|at| at > 0));
    let attributes = attributes.into_iter().filter_map(|word| word.split_once('='));
    // The gateway's and the store's own spans belong to no app.
    let is_platform =
        frame.param("service").is_some_and(|name| matches!(name, "gateway" | "store"))
            && frame.overview().is_none_or(|app| {
                app.services.iter().all(|summary| !frame.param_is("service", &summary.service))
            });
    Ok(TraceQuery {
        app: Some(if is_platform { String::new() } else { frame.app.clone() }),
        service: frame.owned_param("service"),
        operation: frame.owned_param("operation"),
        status: match frame.param_or_empty("status") {
            "error" => Some(SpanStatus::Error),
            "ok" => Some(SpanStatus::Ok),
            _ => None,
        },
        duration_us_min: micros("min")?,
        duration_us_max: micros("max")?,
        attributes: attributes.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
        text: Some(text.join(" ")).filter(|text| !text.is_empty()),
        since_us: Some(frame.window.since_us),
        until_us: Some(frame.window.until_us),
        limit: PAGE_SIZE,
    })
}

fn scatter_point(trace: &TraceSummary) -> ScatterPoint {
    let TraceSummary { trace_id, start_us, duration_us, .. } = *trace;
    ScatterPoint {
        trace_id,
        name: trace.operation.clone(),
        start_us,
        duration_us,
        is_error: trace.errors > 0,
    }
}

/// Positions the dots on a logarithmic scale with an even number of decades.
fn scatter(traces: Vec<ScatterPoint>, frame: &PageFrame) -> (Vec<ScatterDot>, [Quantity; 3]) {
    let decade = |trace: &ScatterPoint| (trace.duration_us.max(1) as f64).log10();
    let high = traces.iter().map(decade).fold(3.0, f64::max).ceil();
    let decades =
        ((high - traces.iter().map(decade).fold(high - 1.0, f64::min)) / 2.0).ceil() * 2.0;
    let dot = |trace: ScatterPoint| ScatterDot {
        left: format!("{:.2}", frame.window.percent(trace.start_us)),
        top: format!("{:.1}", (high - decade(&trace)) * 100.0 / decades),
        duration: Quantity::micros(trace.duration_us),
        span: trace,
    };
    let level = |part: f64| Quantity(Some(10_f64.powf(high - decades * part)), DisplayUnit::Micros);
    (traces.into_iter().map(dot).collect(), [0.0, 0.5, 1.0].map(level))
}

impl HotSpot {
    fn new(
        OperationStats { service, name, errors, durations_us }: OperationStats,
        seconds: f64,
    ) -> Self {
        let count = durations_us.len();
        let percentile = |percent: usize| Quantity::micros(durations_us[count * percent / 100]);
        Self {
            impact: durations_us.iter().map(|us| *us as f64).sum::<f64>() / 1e6 / seconds,
            width: 0,
            spans: Count(count as u64),
            rate: Quantity(Some(count as f64 / seconds), DisplayUnit::PerSecond),
            failed: Quantity(Some(errors as f64 / count as f64), DisplayUnit::Ratio),
            p50: percentile(50),
            p99: percentile(99),
            service,
            name,
        }
    }

    fn time(&self) -> Quantity {
        Quantity(Some(self.impact * 1e6), DisplayUnit::Micros)
    }
}

impl TracesPage {
    fn link(&self, trace: &TraceSummary) -> PageUrl {
        self.frame.link("/trace").with("id", trace.trace_id)
    }

    fn duration(&self, trace: &TraceSummary) -> Quantity {
        Quantity::micros(trace.duration_us)
    }

    fn started(&self, trace: &TraceSummary) -> LocalTime {
        LocalTime(trace.start_us)
    }

    fn width(&self, trace: &TraceSummary) -> u64 {
        (trace.duration_us as f64 * 100.0 / self.longest_us as f64) as u64
    }

    fn left(&self, mark: &EventMarker) -> String {
        format!("{:.2}", self.frame.window.percent(mark.at.0))
    }
}
