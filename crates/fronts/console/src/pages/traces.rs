//! Searches among traces, and where the time of an app goes.

use std::collections::BTreeSet;

use askama::Template;
use synod_telemetry::{
    OperationStats, ScatterPoint, SignalKind, SpanStatus, TraceQuery, TraceSummary,
};

use super::changes;
use crate::chart::{Mark, times};
use crate::console::Console;
use crate::figure::{At, Count, Figure, Unit};
use crate::frame::{Frame, Page, render};
use crate::link::Link;
use crate::trouble::Trouble;
use crate::window::SECOND_US;

const LISTED: usize = 50;
/// The scatter has a few dots in each of so many parts of the window.
const PARTS: u64 = 60;

#[derive(Template)]
#[template(path = "traces.html")]
struct Traces {
    frame: Frame,
    services: BTreeSet<String>,
    operations: Vec<String>,
    dots: Vec<Dot>,
    /// The durations at the top, the middle and the bottom of the scatter.
    levels: [Figure; 3],
    times: [String; 3],
    marks: Vec<Mark>,
    traces: Vec<TraceSummary>,
    longest_us: u64,
    older: Option<Link>,
    /// What was not looked at, or is not kept.
    limits: Vec<String>,
}

struct Dot {
    left: String,
    top: String,
    took: Figure,
    span: ScatterPoint,
}

#[derive(Template)]
#[template(path = "hot.html")]
struct HotSpots {
    frame: Frame,
    services: BTreeSet<String>,
    spots: Vec<Spot>,
    /// Set when only the spans since then were looked at.
    since: Option<At>,
}

struct Spot {
    service: String,
    name: String,
    /// Seconds that its spans take in each second.
    impact: f64,
    /// In percent of the greatest.
    width: u8,
    spans: Count,
    rate: Figure,
    failed: Figure,
    p50: Figure,
    p99: Figure,
}

pub(super) async fn list(console: Console, frame: Frame) -> Page {
    let (query, window) = (query(&frame)?, frame.window);
    let before_us = frame.number("before")?;
    let asked = console.ask(move |telemetry| {
        let page = telemetry
            .traces(&TraceQuery { until_us: before_us.or(query.until_us), ..query.clone() })?;
        // Words stand in messages, which are too many to read them all.
        let sample = match query.text.is_none() && query.attributes.is_empty() {
            true => telemetry.scatter(&query, window.length_us() / PARTS)?,
            false => page.traces.iter().map(sighting).collect(),
        };
        let operations = query.service.as_deref().map(|service| telemetry.operations(service));
        Ok((
            page,
            sample,
            operations.transpose()?,
            telemetry.usage_with_oldest_of(SignalKind::Spans),
        ))
    });
    let (page, mut sample, operations, kept) = asked.await?;
    let mut limits = Vec::new();
    limits.extend(page.searched_since_us.map(|us| {
        format!("The search ran out of time at {}; nothing older was looked at.", At(us))
    }));
    let oldest_us = kept.oldest_us.filter(|us| *us > window.since_us);
    limits.extend(oldest_us.map(|us| format!("The oldest span that is kept is from {}.", At(us))));
    limits.extend(
        (kept.dropped > 0)
            .then(|| format!("{} records were dropped for want of room.", Count(kept.dropped))),
    );
    // Failed ones are drawn over the others.
    sample.sort_by_key(|trace| (trace.is_error, trace.start_us));
    let (dots, levels) = scatter(sample, &frame);
    render(&Traces {
        services: services(&frame),
        operations: operations.unwrap_or_default().into_iter().take(200).collect(),
        times: times(window),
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
            .map(|us| frame.here().with("before", us).with("until", window.until_us / 1000)),
        traces: page.traces,
        frame,
        dots,
        levels,
        limits,
    })
}

pub(super) async fn hot(console: Console, frame: Frame) -> Page {
    let query = TraceQuery { status: None, ..query(&frame)? };
    let asked = console.ask(move |telemetry| {
        Ok((telemetry.operation_stats(&query)?, telemetry.usage_with_oldest_of(SignalKind::Spans)))
    });
    let ((operations, since_us), kept) = asked.await?;
    let begin_us = since_us.max(kept.oldest_us).unwrap_or_default().max(frame.window.since_us);
    let seconds = frame.window.until_us.saturating_sub(begin_us).max(SECOND_US) as f64 / 1e6;
    let mut spots: Vec<_> =
        operations.into_iter().map(|operation| Spot::new(operation, seconds)).collect();
    spots.sort_by(|one, other| other.impact.total_cmp(&one.impact));
    spots.truncate(100);
    let greatest = spots.first().map_or(1.0, |spot| spot.impact);
    spots.iter_mut().for_each(|spot| spot.width = (spot.impact * 100.0 / greatest) as u8);
    render(&HotSpots { services: services(&frame), frame, spots, since: since_us.map(At) })
}

/// Those that can be chosen.
pub(super) fn services(frame: &Frame) -> BTreeSet<String> {
    let running = frame.overview().into_iter().flat_map(|app| &app.services);
    running.map(|summary| summary.service.clone()).chain(frame.owned("service")).collect()
}

fn query(frame: &Frame) -> Result<TraceQuery, Trouble> {
    let micros = |name| {
        let bad = |text| Trouble::bad(format!("`{text}` is no duration, such as `250ms` or `2s`."));
        let read =
            frame.get(name).map(|text| humantime::parse_duration(text).map_err(|_| bad(text)));
        Ok::<_, Trouble>(
            read.transpose()?.map(|took| u64::try_from(took.as_micros()).unwrap_or(u64::MAX)),
        )
    };
    // Words with `=` are attributes, and the rest is a text.
    let words = frame.text("q").split_whitespace();
    let (attributes, text): (Vec<_>, Vec<_>) =
        words.partition(|word| word.find('=').is_some_and(|at| at > 0));
    let attributes = attributes.into_iter().filter_map(|word| word.split_once('='));
    // The gateway and the store have spans of their own, which are of no app.
    let is_synods = frame.get("service").is_some_and(|name| matches!(name, "gateway" | "store"))
        && frame
            .overview()
            .is_none_or(|app| app.services.iter().all(|one| !frame.is("service", &one.service)));
    Ok(TraceQuery {
        app: Some(if is_synods { String::new() } else { frame.app.clone() }),
        service: frame.owned("service"),
        operation: frame.owned("operation"),
        status: match frame.text("status") {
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
        limit: LISTED,
    })
}

fn sighting(trace: &TraceSummary) -> ScatterPoint {
    let TraceSummary { trace_id, start_us, duration_us, .. } = *trace;
    ScatterPoint {
        trace_id,
        name: trace.operation.clone(),
        start_us,
        duration_us,
        is_error: trace.errors > 0,
    }
}

/// Dots on a logarithmic scale of an even number of decades.
fn scatter(traces: Vec<ScatterPoint>, frame: &Frame) -> (Vec<Dot>, [Figure; 3]) {
    let decade = |trace: &ScatterPoint| (trace.duration_us.max(1) as f64).log10();
    let high = traces.iter().map(decade).fold(3.0, f64::max).ceil();
    let decades =
        ((high - traces.iter().map(decade).fold(high - 1.0, f64::min)) / 2.0).ceil() * 2.0;
    let dot = |trace: ScatterPoint| Dot {
        left: format!("{:.2}", frame.window.percent(trace.start_us)),
        top: format!("{:.1}", (high - decade(&trace)) * 100.0 / decades),
        took: Figure::took(trace.duration_us),
        span: trace,
    };
    let level = |part: f64| Figure(Some(10_f64.powf(high - decades * part)), Unit::Micros);
    (traces.into_iter().map(dot).collect(), [0.0, 0.5, 1.0].map(level))
}

impl Spot {
    fn new(
        OperationStats { service, name, errors, durations_us }: OperationStats,
        seconds: f64,
    ) -> Self {
        let count = durations_us.len();
        let at = |percent: usize| Figure::took(durations_us[count * percent / 100]);
        Self {
            impact: durations_us.iter().map(|us| *us as f64).sum::<f64>() / 1e6 / seconds,
            width: 0,
            spans: Count(count as u64),
            rate: Figure(Some(count as f64 / seconds), Unit::PerSecond),
            failed: Figure(Some(errors as f64 / count as f64), Unit::Share),
            p50: at(50),
            p99: at(99),
            service,
            name,
        }
    }

    fn time(&self) -> Figure {
        Figure(Some(self.impact * 1e6), Unit::Micros)
    }
}

impl Traces {
    fn link(&self, trace: &TraceSummary) -> Link {
        self.frame.link("/trace").with("id", trace.trace_id)
    }

    fn took(&self, trace: &TraceSummary) -> Figure {
        Figure::took(trace.duration_us)
    }

    fn at(&self, trace: &TraceSummary) -> At {
        At(trace.start_us)
    }

    fn width(&self, trace: &TraceSummary) -> u64 {
        (trace.duration_us as f64 * 100.0 / self.longest_us as f64) as u64
    }

    fn left(&self, mark: &Mark) -> String {
        format!("{:.2}", self.frame.window.percent(mark.at.0))
    }
}
