//! The store as its users see it.

use std::collections::{HashMap, HashSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_sys::clock::now_us;

use crate::answer::{self, Plotting, Summing};
use crate::doubles::Doubles;
use crate::files::{Bounds, Files, OpenError};
use crate::intake::Intake;
use crate::names::{self, Names};
use crate::rows::Rows;
use crate::search::{self, Enough, Found, Hit};
use crate::table::Table;
use crate::want::Want;
use crate::writer::{self, Pace, Part};
use crate::{
    Batch, Event, EventQuery, LogPage, LogQuery, MetricQuery, Operation, QueryError, Series,
    Sighting, Source, Span, Status, Taken, Trace, TraceId, TracePage, TraceQuery, survey,
};

/// How much is found when a query does not say, and at most.
const TRACES: (usize, usize) = (20, 500);
const LOGS: (usize, usize) = (200, 5_000);
const METRICS: (usize, usize) = (2_000, 20_000);
const EVENTS: (usize, usize) = (200, 5_000);

/// A page has so many more than its limit when they are of its last microsecond.
const TIES_MAX: usize = 5_000;

/// A trace is given back with so many of its spans, the first ones.
const SPANS_MAX: usize = 10_000;

/// The same of a trace among many.
const SAMPLED_SPANS_MAX: usize = 200;

/// What happened on a node. Clones are the same; what came is written when the last one goes.
#[derive(Clone)]
pub struct Telemetry {
    shared: Arc<Shared>,
}

struct Shared {
    spans: Signal,
    logs: Signal,
    metrics: Signal,
    events: Signal,
    pace: Arc<Pace>,
    writer: Option<JoinHandle<()>>,
}

struct Signal {
    table: Arc<Table>,
    bytes: Arc<AtomicU64>,
}

/// How much is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// Bytes on disk.
    pub bytes_max: u64,
    /// For how long.
    pub age_max: Duration,
    /// What is left to others on the disk. The timeline takes from it: it is small, and tells that the disk is full.
    pub free_bytes_min: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            bytes_max: 1 << 30,
            age_max: Duration::from_secs(7 * 24 * 60 * 60),
            free_bytes_min: 512 << 20,
        }
    }
}

/// One of the things that are kept, each in its share of the space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Share {
    /// The timeline.
    Events,
    /// Log records of SDKs.
    Logs,
    /// Metrics.
    Metrics,
    /// Traces.
    Spans,
}

/// What is kept, and what is not.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "TelemetryKept"))]
pub struct Usage {
    /// Bytes on disk.
    pub bytes: u64,
    /// The time of the oldest that is kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oldest_us: Option<u64>,
    /// How much was dropped for want of room in memory or on disk since the start.
    pub dropped: u64,
}

impl Telemetry {
    /// Opens what is kept in a directory, and makes that if there is none. What is there is read by the thread
    /// that writes; queries wait for it.
    ///
    /// # Errors
    /// When the directory can't be written.
    pub fn open(directory: &Path, options: Options) -> Result<Self, OpenError> {
        let age_us_max = u64::try_from(options.age_max.as_micros()).unwrap_or(u64::MAX);
        let mut parts = Vec::new();
        // Each signal has its share, so that many spans drive no event away.
        let mut signal =
            |name: &str, sixteenths: u64, free_bytes_min: u64| -> Result<Signal, OpenError> {
                let directory = directory.join(name);
                Files::prepare(&directory)?;
                let signal = Signal { table: Arc::default(), bytes: Arc::default() };
                parts.push(Part {
                    table: Arc::clone(&signal.table),
                    directory,
                    bounds: Bounds {
                        bytes_max: options.bytes_max / 16 * sixteenths,
                        age_us_max,
                        free_bytes_min,
                    },
                    bytes: Arc::clone(&signal.bytes),
                });
                Ok(signal)
            };
        let free = options.free_bytes_min;
        let (spans, logs) = (signal("spans", 9, free)?, signal("logs", 4, free)?);
        let (metrics, events) = (signal("metrics", 2, free)?, signal("events", 1, 0)?);
        let pace = Arc::new(Pace::default());
        let paced = Arc::clone(&pace);
        let writer = thread::Builder::new()
            .name("telemetry".to_owned())
            .spawn(move || writer::run(&parts, &paced));
        let writer =
            writer.map_err(|source| OpenError::Io { path: directory.to_owned(), source })?;
        Ok(Self {
            shared: Arc::new(Shared { spans, logs, metrics, events, pace, writer: Some(writer) }),
        })
    }

    /// Keeps a batch. What `from` says replaces what the batch claims. It never waits for the disk: a thread
    /// writes, at least once a second.
    pub fn take(&self, from: Option<&Source>, batch: Batch) -> Taken {
        let shared = &*self.shared;
        let table = match batch {
            Batch::Logs(_) => &shared.logs.table,
            Batch::Metrics(_) => &shared.metrics.table,
            Batch::Traces(_) => &shared.spans.table,
        };
        let mut dropped = 0;
        let mut intake = Intake::new(now_us(), |rows: &Rows| dropped += shared.add(table, rows));
        match batch {
            Batch::Logs(batch) => intake.logs(from, batch),
            Batch::Metrics(batch) => intake.metrics(from, batch),
            Batch::Traces(batch) => intake.spans(from, batch),
        }
        intake.finish();
        let invalid = intake.invalid;
        let reason = match (dropped, invalid) {
            (0, 0) => None,
            (0, _) => Some("ids or names are missing, or a metric is longer than 1 MiB"),
            _ => Some("more comes than the disk takes; errors and slow spans are kept longest"),
        };
        Taken { rejected: dropped + invalid, reason: reason.map(str::to_owned) }
    }

    /// Puts something on the timeline.
    pub fn tell(&self, event: Event) {
        let mut intake = Intake::new(now_us(), |rows: &Rows| {
            self.shared.add(&self.shared.events.table, rows);
        });
        intake.event(event);
        intake.finish();
    }

    /// Waits until all that has come is written.
    pub fn flush(&self) {
        self.shared.pace.flush();
    }

    /// Finds traces. Blocks on the disk, as all that follow do.
    ///
    /// # Errors
    /// When a file can't be read.
    pub fn traces(&self, query: &TraceQuery) -> Result<TracePage, QueryError> {
        let want = spans_of(query);
        let sources = self.sources(&self.shared.spans);
        let enough = Enough { hits: limit(query.limit, TRACES), ties: TIES_MAX, by_trace: true };
        let Found { hits, is_cut, searched_since_us } = search::search(&sources, &want, enough)?;
        let wanted: HashSet<_> = hits.iter().map(|hit| hit.trace).collect();
        let mut summaries: HashMap<[u8; 16], Summing> = HashMap::new();
        let mut doubles = Doubles::default();
        search::traces(&sources, &wanted, |columns, hit| {
            summaries.entry(hit.trace).or_insert_with(Summing::new).add(columns, hit.row);
            doubles.add(columns, hit);
        })?;
        doubles.find(&sources, |columns, hit| {
            summaries.entry(hit.trace).and_modify(|summing| summing.uncount(columns, hit.row));
        })?;
        let summary = |hit: &Hit| Some(summaries.remove(&hit.trace)?.summary(hit.trace));
        let next_until_us = hits.last().filter(|_| is_cut).map(|hit| hit.at_us);
        Ok(TracePage {
            traces: hits.iter().filter_map(summary).collect(),
            next_until_us,
            searched_since_us,
        })
    }

    /// A trace with its spans.
    ///
    /// # Errors
    /// When a file can't be read.
    pub fn trace(&self, id: TraceId) -> Result<Option<Trace>, QueryError> {
        let sources = self.sources(&self.shared.spans);
        let found = search::first_of_trace(&sources, id.0, SPANS_MAX)?;
        let mut spans = Vec::new();
        search::read(&sources, &found.hits, |_, columns, hit, message| {
            spans.extend(answer::span(columns, hit, message));
        })?;
        Ok(Some(whole(id, spans, found.is_cut)).filter(|trace| !trace.spans.is_empty()))
    }

    /// The traces that any of these queries finds, with their spans and in no order. Long ones are cut short.
    ///
    /// # Errors
    /// When a file can't be read.
    pub fn sample(&self, queries: &[TraceQuery]) -> Result<Vec<Trace>, QueryError> {
        let sources = self.sources(&self.shared.spans);
        let mut wanted = HashSet::new();
        for query in queries {
            let enough = Enough { hits: limit(query.limit, TRACES), ties: 0, by_trace: true };
            let found = search::search(&sources, &spans_of(query), enough)?;
            wanted.extend(found.hits.iter().map(|hit| hit.trace));
        }
        let (mut hits, mut counts) = (Vec::new(), HashMap::<_, usize>::new());
        search::traces(&sources, &wanted, |_, hit| {
            let count = counts.entry(hit.trace).or_default();
            *count += 1;
            hits.extend((*count <= SAMPLED_SPANS_MAX).then_some(*hit));
        })?;
        let mut spans: HashMap<_, Vec<_>> = HashMap::new();
        search::read(&sources, &hits, |_, columns, hit, message| {
            spans.entry(hit.trace).or_default().extend(answer::span(columns, hit, message));
        })?;
        let trace = |(id, spans)| whole(TraceId(id), spans, counts[&id] > SAMPLED_SPANS_MAX);
        Ok(spans.into_iter().map(trace).collect())
    }

    /// Spans that a query finds by app, service, operation, status, duration and time: of each trace the longest, and
    /// one for all that began within `step_us` and took about as long.
    ///
    /// # Errors
    /// When a file can't be read.
    pub fn scatter(&self, query: &TraceQuery, step_us: u64) -> Result<Vec<Sighting>, QueryError> {
        survey::scatter(&self.sources(&self.shared.spans), &spans_of(query), step_us)
    }

    /// How the spans went that a query finds by app, service, operation, status and time, by service and name. The time
    /// beside them is set when there were too many to look at older ones.
    ///
    /// # Errors
    /// When a file can't be read.
    pub fn survey(&self, query: &TraceQuery) -> Result<(Vec<Operation>, Option<u64>), QueryError> {
        survey::operations(&self.sources(&self.shared.spans), &spans_of(query))
    }

    /// The names of an app's metrics.
    ///
    /// # Errors
    /// When a file can't be read.
    pub fn instruments(&self, app: &str) -> Result<Vec<String>, QueryError> {
        names::find(&self.sources(&self.shared.metrics), Names::Instruments(app))
    }

    /// The services that have spans.
    ///
    /// # Errors
    /// When a file can't be read.
    pub fn services(&self) -> Result<Vec<String>, QueryError> {
        names::find(&self.sources(&self.shared.spans), Names::Services)
    }

    /// What the spans of a service are called.
    ///
    /// # Errors
    /// When a file can't be read.
    pub fn operations(&self, service: &str) -> Result<Vec<String>, QueryError> {
        names::find(&self.sources(&self.shared.spans), Names::Operations(service))
    }

    /// Finds log records of SDKs.
    ///
    /// # Errors
    /// When a file can't be read.
    pub fn logs(&self, query: &LogQuery) -> Result<LogPage, QueryError> {
        let want = Want {
            app: query.app.as_deref(),
            service: query.service.as_deref(),
            level: query.severity_min.unwrap_or(0)..=u8::MAX,
            trace: query.trace.map(|trace| trace.0),
            at_us: range(query.since_us, query.until_us),
            text: query.text.as_deref(),
            ..Want::default()
        };
        let sources = self.sources(&self.shared.logs);
        let enough = Enough { hits: limit(query.limit, LOGS), ties: TIES_MAX, by_trace: false };
        let Found { hits, is_cut, searched_since_us } = search::search(&sources, &want, enough)?;
        let mut logs = Vec::new();
        search::read(&sources, &hits, |_, columns, hit, message| {
            logs.extend(answer::log(columns, hit, message));
        })?;
        logs.sort_by_key(|log| log.at_us);
        let next_until_us = hits.last().filter(|_| is_cut).map(|hit| hit.at_us);
        Ok(LogPage { logs, next_until_us, searched_since_us })
    }

    /// Finds metrics.
    ///
    /// # Errors
    /// When a file can't be read.
    pub fn metrics(&self, query: &MetricQuery) -> Result<Vec<Series>, QueryError> {
        let want = Want {
            app: query.app.as_deref(),
            service: query.service.as_deref(),
            name: query.name.as_deref(),
            at_us: range(query.since_us, query.until_us),
            ..Want::default()
        };
        let sources = self.sources(&self.shared.metrics);
        let enough = Enough { hits: limit(query.limit, METRICS), ties: 0, by_trace: false };
        let hits = match query.step_us {
            0 => search::search(&sources, &want, enough)?.hits,
            step_us => survey::thinned(&sources, &want, step_us, enough.hits)?,
        };
        let mut plotting = Plotting::default();
        search::read(&sources, &hits, |_, columns, hit, message| {
            plotting.add(columns, hit, message);
        })?;
        Ok(plotting.series())
    }

    /// What stands on the timeline, the oldest first.
    ///
    /// # Errors
    /// When a file can't be read.
    pub fn events(&self, query: &EventQuery) -> Result<Vec<Event>, QueryError> {
        let want = Want {
            app: query.app.as_deref(),
            service: query.service.as_deref(),
            or_none: true,
            name: query.kind.as_deref(),
            at_us: range(query.since_us, query.until_us),
            ..Want::default()
        };
        let sources = self.sources(&self.shared.events);
        let enough = Enough { hits: limit(query.limit, EVENTS), ties: 0, by_trace: false };
        let hits = search::search(&sources, &want, enough)?.hits;
        let mut events = Vec::new();
        search::read(&sources, &hits, |_, _, _, message| {
            events.extend(serde_json::from_slice::<Event>(message));
        })?;
        events.sort_by_key(|event| event.at_us);
        Ok(events)
    }

    /// What is kept, and what is not.
    #[must_use]
    pub fn usage(&self) -> Usage {
        let signals = self.shared.signals();
        Usage {
            bytes: signals.iter().map(|signal| signal.bytes.load(Relaxed)).sum(),
            oldest_us: signals.iter().filter_map(|signal| signal.table.oldest_us()).min(),
            dropped: signals.iter().map(|signal| signal.table.dropped.load(Relaxed)).sum(),
        }
    }

    /// The same with the oldest of one share: events outlast spans by days.
    #[must_use]
    pub fn usage_with_oldest_of(&self, share: Share) -> Usage {
        let signal = match share {
            Share::Events => &self.shared.events,
            Share::Logs => &self.shared.logs,
            Share::Metrics => &self.shared.metrics,
            Share::Spans => &self.shared.spans,
        };
        Usage { oldest_us: signal.table.oldest_us(), ..self.usage() }
    }

    fn sources(&self, signal: &Signal) -> Vec<crate::table::Source> {
        self.shared.pace.loaded();
        signal.table.sources()
    }
}

impl Shared {
    /// Adds rows, and says how many were dropped.
    fn add(&self, table: &Table, rows: &Rows) -> u64 {
        let added = table.add(rows);
        self.pace.has_rows(added.is_full);
        added.dropped
    }

    fn signals(&self) -> [&Signal; 4] {
        [&self.spans, &self.logs, &self.metrics, &self.events]
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.pace.end();
        if let Some(writer) = self.writer.take() {
            // One that panicked has said so.
            let _ = writer.join();
        }
    }
}

fn range(since_us: Option<u64>, until_us: Option<u64>) -> std::ops::Range<u64> {
    since_us.unwrap_or(0)..until_us.unwrap_or(u64::MAX)
}

fn spans_of(query: &TraceQuery) -> Want<'_> {
    let level = match query.status {
        Some(Status::Error) => 1..=u8::MAX,
        Some(Status::Ok) => 0..=0,
        None => 0..=u8::MAX,
    };
    Want {
        app: query.app.as_deref(),
        service: query.service.as_deref(),
        name: query.operation.as_deref(),
        level,
        duration_us: query.duration_us_min.unwrap_or(0)..=query.duration_us_max.unwrap_or(u64::MAX),
        at_us: range(query.since_us, query.until_us),
        attributes: &query.attributes,
        text: query.text.as_deref(),
        ..Want::default()
    }
}

fn whole(trace_id: TraceId, mut spans: Vec<Span>, is_cut: bool) -> Trace {
    spans.sort_by_key(|span| (span.start_us, span.parent_id.is_some()));
    // A sender that had no answer sends again.
    let mut seen = HashSet::new();
    spans.retain(|span| seen.insert((span.span_id, span.kind.clone())));
    Trace { trace_id, spans, is_cut }
}

fn limit(asked: usize, (default, max): (usize, usize)) -> usize {
    if asked == 0 { default } else { asked.min(max) }
}
