//! The store as its users see it.

use std::collections::{HashMap, HashSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_sys::clock::now_us;

use crate::decode::{self, SeriesBuilder, TraceSummaryBuilder};
use crate::duplicates::DuplicateFinder;
use crate::files::{RetentionLimits, SignalFiles, TelemetryOpenError};
use crate::ingest::Ingester;
use crate::names::{self, NameQuery};
use crate::row_filter::RowFilter;
use crate::rows::RowBuffer;
use crate::search::{self, SearchHit, SearchLimit, SearchResult};
use crate::table::SignalTable;
use crate::writer::{self, WriteTarget, WriterControl};
use crate::{
    EventQuery, IngestResult, LogPage, LogQuery, MetricQuery, OperationStats, OtlpBatch,
    QueryError, ScatterPoint, Series, Span, SpanStatus, TelemetrySource, TimelineEvent, Trace,
    TraceId, TracePage, TraceQuery, aggregate,
};

/// How much is found when a query does not say, and at most.
const TRACE_LIMITS: (usize, usize) = (20, 500);
const LOG_LIMITS: (usize, usize) = (200, 5_000);
const METRIC_LIMITS: (usize, usize) = (2_000, 20_000);
const EVENT_LIMITS: (usize, usize) = (200, 5_000);

/// A page has so many more than its limit when they are of its last microsecond.
const TIES_MAX: usize = 5_000;

/// A trace is given back with so many of its spans, the first ones.
const SPANS_MAX: usize = 10_000;

/// The same of a trace among many.
const SAMPLED_SPANS_MAX: usize = 200;

/// What happened on a node. Clones are the same; what came is written when the last one goes.
#[derive(Clone)]
pub struct Telemetry {
    shared: Arc<TelemetryInner>,
}

struct TelemetryInner {
    spans: SignalHandle,
    logs: SignalHandle,
    metrics: SignalHandle,
    events: SignalHandle,
    control: Arc<WriterControl>,
    writer: Option<JoinHandle<()>>,
}

struct SignalHandle {
    table: Arc<SignalTable>,
    bytes: Arc<AtomicU64>,
}

/// How much is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TelemetryOptions {
    /// Bytes on disk.
    pub bytes_max: u64,
    /// For how long.
    pub age_max: Duration,
    /// What is left to others on the disk. The timeline takes from it: it is small, and tells that the disk is full.
    pub free_bytes_min: u64,
}

impl Default for TelemetryOptions {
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
pub enum SignalKind {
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
pub struct TelemetryUsage {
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
    pub fn open(directory: &Path, options: TelemetryOptions) -> Result<Self, TelemetryOpenError> {
        let age_us_max = u64::try_from(options.age_max.as_micros()).unwrap_or(u64::MAX);
        let mut targets = Vec::new();
        // Each signal has its share, so that many spans drive no event away.
        let mut signal = |name: &str,
                          sixteenths: u64,
                          free_bytes_min: u64|
         -> Result<SignalHandle, TelemetryOpenError> {
            let directory = directory.join(name);
            SignalFiles::prepare(&directory)?;
            let signal = SignalHandle { table: Arc::default(), bytes: Arc::default() };
            targets.push(WriteTarget {
                table: Arc::clone(&signal.table),
                directory,
                retention: RetentionLimits {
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
        let control = Arc::new(WriterControl::default());
        let writer_control = Arc::clone(&control);
        let writer = thread::Builder::new()
            .name("telemetry".to_owned())
            .spawn(move || writer::run(&targets, &writer_control));
        let writer = writer
            .map_err(|source| TelemetryOpenError::Io { path: directory.to_owned(), source })?;
        Ok(Self {
            shared: Arc::new(TelemetryInner {
                spans,
                logs,
                metrics,
                events,
                control,
                writer: Some(writer),
            }),
        })
    }

    /// Keeps a batch. What `from` says replaces what the batch claims. It never waits for the disk: a thread
    /// writes, at least once a second.
    pub fn ingest(&self, from: Option<&TelemetrySource>, batch: OtlpBatch) -> IngestResult {
        let shared = &*self.shared;
        let table = match batch {
            OtlpBatch::Logs(_) => &shared.logs.table,
            OtlpBatch::Metrics(_) => &shared.metrics.table,
            OtlpBatch::Traces(_) => &shared.spans.table,
        };
        let mut dropped = 0;
        let mut ingester =
            Ingester::new(now_us(), |rows: &RowBuffer| dropped += shared.add(table, rows));
        match batch {
            OtlpBatch::Logs(batch) => ingester.logs(from, batch),
            OtlpBatch::Metrics(batch) => ingester.metrics(from, batch),
            OtlpBatch::Traces(batch) => ingester.spans(from, batch),
        }
        ingester.flush();
        let invalid = ingester.invalid;
        let reason = match (dropped, invalid) {
            (0, 0) => None,
            (0, _) => Some("ids or names are missing, or a metric is longer than 1 MiB"),
            _ => Some("more comes than the disk takes; errors and slow spans are kept longest"),
        };
        IngestResult { rejected: dropped + invalid, reason: reason.map(str::to_owned) }
    }

    /// Puts something on the timeline.
    pub fn record_event(&self, event: TimelineEvent) {
        let mut ingester = Ingester::new(now_us(), |rows: &RowBuffer| {
            self.shared.add(&self.shared.events.table, rows);
        });
        ingester.event(event);
        ingester.flush();
    }

    /// Waits until all that has come is written.
    pub fn flush(&self) {
        self.shared.control.flush();
    }

    /// Finds traces. Blocks on the disk, as all that follow do.
    ///
    /// # Errors
    /// When a file can't be read.
    pub fn traces(&self, query: &TraceQuery) -> Result<TracePage, QueryError> {
        let filter = span_filter(query);
        let sources = self.sources(&self.shared.spans);
        let search_limit =
            SearchLimit { hits: limit(query.limit, TRACE_LIMITS), ties: TIES_MAX, by_trace: true };
        let SearchResult { hits, is_truncated: is_cut, searched_since_us } =
            search::search(&sources, &filter, search_limit)?;
        let wanted: HashSet<_> = hits.iter().map(|hit| hit.trace).collect();
        let mut summaries: HashMap<[u8; 16], TraceSummaryBuilder> = HashMap::new();
        let mut duplicates = DuplicateFinder::default();
        search::for_each_trace_row(&sources, &wanted, |columns, hit| {
            summaries
                .entry(hit.trace)
                .or_insert_with(TraceSummaryBuilder::new)
                .add(columns, hit.row);
            duplicates.add(columns, hit);
        })?;
        duplicates.find(&sources, |columns, hit| {
            summaries
                .entry(hit.trace)
                .and_modify(|builder| builder.remove_duplicate(columns, hit.row));
        })?;
        let summary = |hit: &SearchHit| Some(summaries.remove(&hit.trace)?.finish(hit.trace));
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
            spans.extend(decode::span(columns, hit, message));
        })?;
        Ok(Some(assemble_trace(id, spans, found.is_truncated))
            .filter(|trace| !trace.spans.is_empty()))
    }

    /// The traces that any of these queries finds, with their spans and in no order. Long ones are cut short.
    ///
    /// # Errors
    /// When a file can't be read.
    pub fn sample(&self, queries: &[TraceQuery]) -> Result<Vec<Trace>, QueryError> {
        let sources = self.sources(&self.shared.spans);
        let mut wanted = HashSet::new();
        for query in queries {
            let search_limit =
                SearchLimit { hits: limit(query.limit, TRACE_LIMITS), ties: 0, by_trace: true };
            let found = search::search(&sources, &span_filter(query), search_limit)?;
            wanted.extend(found.hits.iter().map(|hit| hit.trace));
        }
        let (mut hits, mut counts) = (Vec::new(), HashMap::<_, usize>::new());
        search::for_each_trace_row(&sources, &wanted, |_, hit| {
            let count = counts.entry(hit.trace).or_default();
            *count += 1;
            hits.extend((*count <= SAMPLED_SPANS_MAX).then_some(*hit));
        })?;
        let mut spans: HashMap<_, Vec<_>> = HashMap::new();
        search::read(&sources, &hits, |_, columns, hit, message| {
            spans.entry(hit.trace).or_default().extend(decode::span(columns, hit, message));
        })?;
        let trace =
            |(id, spans)| assemble_trace(TraceId(id), spans, counts[&id] > SAMPLED_SPANS_MAX);
        Ok(spans.into_iter().map(trace).collect())
    }

    /// Spans that a query finds by app, service, operation, status, duration and time: of each trace the longest, and
    /// one for all that began within `step_us` and took about as long.
    ///
    /// # Errors
    /// When a file can't be read.
    pub fn scatter(
        &self,
        query: &TraceQuery,
        step_us: u64,
    ) -> Result<Vec<ScatterPoint>, QueryError> {
        aggregate::scatter(&self.sources(&self.shared.spans), &span_filter(query), step_us)
    }

    /// How the spans went that a query finds by app, service, operation, status and time, by service and name. The time
    /// beside them is set when there were too many to look at older ones.
    ///
    /// # Errors
    /// When a file can't be read.
    pub fn operation_stats(
        &self,
        query: &TraceQuery,
    ) -> Result<(Vec<OperationStats>, Option<u64>), QueryError> {
        aggregate::operations(&self.sources(&self.shared.spans), &span_filter(query))
    }

    /// The names of an app's metrics.
    ///
    /// # Errors
    /// When a file can't be read.
    pub fn instruments(&self, app: &str) -> Result<Vec<String>, QueryError> {
        names::find(&self.sources(&self.shared.metrics), NameQuery::Instruments(app))
    }

    /// The services that have spans.
    ///
    /// # Errors
    /// When a file can't be read.
    pub fn services(&self) -> Result<Vec<String>, QueryError> {
        names::find(&self.sources(&self.shared.spans), NameQuery::Services)
    }

    /// What the spans of a service are called.
    ///
    /// # Errors
    /// When a file can't be read.
    pub fn operations(&self, service: &str) -> Result<Vec<String>, QueryError> {
        names::find(&self.sources(&self.shared.spans), NameQuery::Operations(service))
    }

    /// Finds log records of SDKs.
    ///
    /// # Errors
    /// When a file can't be read.
    pub fn logs(&self, query: &LogQuery) -> Result<LogPage, QueryError> {
        let filter = RowFilter {
            app: query.app.as_deref(),
            service: query.service.as_deref(),
            level: query.severity_min.unwrap_or(0)..=u8::MAX,
            trace: query.trace.map(|trace| trace.0),
            at_us: range(query.since_us, query.until_us),
            text: query.text.as_deref(),
            ..RowFilter::default()
        };
        let sources = self.sources(&self.shared.logs);
        let search_limit =
            SearchLimit { hits: limit(query.limit, LOG_LIMITS), ties: TIES_MAX, by_trace: false };
        let SearchResult { hits, is_truncated: is_cut, searched_since_us } =
            search::search(&sources, &filter, search_limit)?;
        let mut logs = Vec::new();
        search::read(&sources, &hits, |_, columns, hit, message| {
            logs.extend(decode::log(columns, hit, message));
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
        let filter = RowFilter {
            app: query.app.as_deref(),
            service: query.service.as_deref(),
            name: query.name.as_deref(),
            at_us: range(query.since_us, query.until_us),
            ..RowFilter::default()
        };
        let sources = self.sources(&self.shared.metrics);
        let search_limit =
            SearchLimit { hits: limit(query.limit, METRIC_LIMITS), ties: 0, by_trace: false };
        let hits = match query.step_us {
            0 => search::search(&sources, &filter, search_limit)?.hits,
            step_us => aggregate::downsample(&sources, &filter, step_us, search_limit.hits)?,
        };
        let mut builder = SeriesBuilder::default();
        search::read(&sources, &hits, |_, columns, hit, message| {
            builder.add(columns, hit, message);
        })?;
        Ok(builder.finish())
    }

    /// What stands on the timeline, the oldest first.
    ///
    /// # Errors
    /// When a file can't be read.
    pub fn events(&self, query: &EventQuery) -> Result<Vec<TimelineEvent>, QueryError> {
        let filter = RowFilter {
            app: query.app.as_deref(),
            service: query.service.as_deref(),
            include_unscoped: true,
            name: query.kind.as_deref(),
            at_us: range(query.since_us, query.until_us),
            ..RowFilter::default()
        };
        let sources = self.sources(&self.shared.events);
        let search_limit =
            SearchLimit { hits: limit(query.limit, EVENT_LIMITS), ties: 0, by_trace: false };
        let hits = search::search(&sources, &filter, search_limit)?.hits;
        let mut events = Vec::new();
        search::read(&sources, &hits, |_, _, _, message| {
            events.extend(serde_json::from_slice::<TimelineEvent>(message));
        })?;
        events.sort_by_key(|event| event.at_us);
        Ok(events)
    }

    /// What is kept, and what is not.
    #[must_use]
    pub fn usage(&self) -> TelemetryUsage {
        let signals = self.shared.signals();
        TelemetryUsage {
            bytes: signals.iter().map(|signal| signal.bytes.load(Relaxed)).sum(),
            oldest_us: signals.iter().filter_map(|signal| signal.table.oldest_us()).min(),
            dropped: signals.iter().map(|signal| signal.table.dropped.load(Relaxed)).sum(),
        }
    }

    /// The same with the oldest of one share: events outlast spans by days.
    #[must_use]
    pub fn usage_with_oldest_of(&self, kind: SignalKind) -> TelemetryUsage {
        let signal = match kind {
            SignalKind::Events => &self.shared.events,
            SignalKind::Logs => &self.shared.logs,
            SignalKind::Metrics => &self.shared.metrics,
            SignalKind::Spans => &self.shared.spans,
        };
        TelemetryUsage { oldest_us: signal.table.oldest_us(), ..self.usage() }
    }

    fn sources(&self, signal: &SignalHandle) -> Vec<crate::table::RowSource> {
        self.shared.control.wait_until_loaded();
        signal.table.sources()
    }
}

impl TelemetryInner {
    /// Adds rows, and says how many were dropped.
    fn add(&self, table: &SignalTable, rows: &RowBuffer) -> u64 {
        let added = table.add(rows);
        self.control.notify_rows(added.is_full);
        added.dropped
    }

    fn signals(&self) -> [&SignalHandle; 4] {
        [&self.spans, &self.logs, &self.metrics, &self.events]
    }
}

impl Drop for TelemetryInner {
    fn drop(&mut self) {
        self.control.stop();
        if let Some(writer) = self.writer.take() {
            // One that panicked has said so.
            let _ = writer.join();
        }
    }
}

fn range(since_us: Option<u64>, until_us: Option<u64>) -> std::ops::Range<u64> {
    since_us.unwrap_or(0)..until_us.unwrap_or(u64::MAX)
}

fn span_filter(query: &TraceQuery) -> RowFilter<'_> {
    let level = match query.status {
        Some(SpanStatus::Error) => 1..=u8::MAX,
        Some(SpanStatus::Ok) => 0..=0,
        None => 0..=u8::MAX,
    };
    RowFilter {
        app: query.app.as_deref(),
        service: query.service.as_deref(),
        name: query.operation.as_deref(),
        level,
        duration_us: query.duration_us_min.unwrap_or(0)..=query.duration_us_max.unwrap_or(u64::MAX),
        at_us: range(query.since_us, query.until_us),
        attributes: &query.attributes,
        text: query.text.as_deref(),
        ..RowFilter::default()
    }
}

fn assemble_trace(trace_id: TraceId, mut spans: Vec<Span>, is_cut: bool) -> Trace {
    spans.sort_by_key(|span| (span.start_us, span.parent_id.is_some()));
    // A sender that had no answer sends again.
    let mut seen = HashSet::new();
    spans.retain(|span| seen.insert((span.span_id, span.kind.clone())));
    Trace { trace_id, spans, is_cut }
}

fn limit(requested: usize, (default, max): (usize, usize)) -> usize {
    if requested == 0 { default } else { requested.min(max) }
}
