//! What is found, in plain words: times in microseconds, ids in hexadecimal, attributes as JSON.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::{SpanId, TraceId, float};

/// Traces, the newest first.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TracePage {
    /// The traces.
    pub traces: Vec<TraceSummary>,
    /// Set when there are more: older ones are found with this as `until_us`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_until_us: Option<u64>,
    /// When set, the search ended early for want of time: nothing older than this was looked at.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub searched_since_us: Option<u64>,
}

/// A trace in one line.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TraceSummary {
    /// Its id.
    pub trace_id: TraceId,
    /// When its first span began.
    pub start_us: u64,
    /// From there to the end of the last span.
    pub duration_us: u64,
    /// The service of its root, or of its first span while the root is missing.
    pub service: String,
    /// The operation of that span.
    pub operation: String,
    /// Whether the root is there.
    pub has_root: bool,
    /// How many spans it has.
    pub spans: usize,
    /// How many of them ended with an error.
    pub errors: usize,
    /// Whose spans they are.
    pub services: Vec<String>,
}

/// A whole trace.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Trace {
    /// Its id.
    pub trace_id: TraceId,
    /// Its spans in the order in which they began.
    pub spans: Vec<Span>,
    /// Whether it has more spans than are given back.
    pub is_cut: bool,
}

/// A span.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Span {
    /// Its id.
    pub span_id: SpanId,
    /// The span that it is a part of.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent_id: Option<SpanId>,
    /// The app.
    pub app: String,
    /// The service.
    pub service: String,
    /// The instance.
    pub instance: String,
    /// What was done.
    pub name: String,
    /// `client`, `consumer`, `internal`, `producer`, `server` or `unknown`.
    pub kind: String,
    /// When it began.
    pub start_us: u64,
    /// How long it took.
    pub duration_us: u64,
    /// Whether it ended with an error.
    pub is_error: bool,
    /// What was said of its end.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub status_message: String,
    /// More about it.
    pub attributes: Map<String, Value>,
    /// What happened meanwhile.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub events: Vec<SpanEvent>,
    /// Spans that led to it beside its parent, such as those that sent the messages of a batch.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub links: Vec<SpanLink>,
}

impl Span {
    /// When it ended.
    #[must_use]
    pub fn end_us(&self) -> u64 {
        self.start_us.saturating_add(self.duration_us)
    }
}

/// A span among many, for a picture of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScatterPoint {
    /// Its trace.
    pub trace_id: TraceId,
    /// Its name.
    pub name: String,
    /// When it began.
    pub start_us: u64,
    /// How long it took.
    pub duration_us: u64,
    /// Whether it, or another span of the trace that came with it, ended with an error.
    pub is_error: bool,
}

/// How the spans of one name went in a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OperationStats {
    /// The service.
    pub service: String,
    /// The name of the spans.
    pub name: String,
    /// How many of them ended with an error.
    pub errors: usize,
    /// How long each took, the shortest first.
    pub durations_us: Vec<u64>,
}

/// A span that another one refers to, of any trace.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SpanLink {
    /// Its trace.
    pub trace_id: TraceId,
    /// Its id.
    pub span_id: SpanId,
    /// More about the link.
    pub attributes: Map<String, Value>,
}

/// Something that happened during a span.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SpanEvent {
    /// When.
    pub at_us: u64,
    /// What.
    pub name: String,
    /// More about it.
    pub attributes: Map<String, Value>,
}

/// Log records of SDKs, the oldest first.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LogPage {
    /// The records.
    pub logs: Vec<Log>,
    /// Set when there are more: older ones are found with this as `until_us`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_until_us: Option<u64>,
    /// When set, the search ended early for want of time: nothing older than this was looked at.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub searched_since_us: Option<u64>,
}

/// A log record.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "LogRecord"))]
pub struct Log {
    /// When.
    pub at_us: u64,
    /// The app.
    pub app: String,
    /// The service.
    pub service: String,
    /// The instance.
    pub instance: String,
    /// How severe, by OTLP's numbers: 9 is INFO, 13 WARN, 17 ERROR, 0 unknown.
    pub severity: u8,
    /// The same as its program has it.
    pub level: String,
    /// What it says.
    pub text: String,
    /// The trace that it belongs to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trace_id: Option<TraceId>,
    /// The span that it belongs to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub span_id: Option<SpanId>,
    /// More about it.
    pub attributes: Map<String, Value>,
}

/// One metric of one instance with one set of attributes, over time.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Series {
    /// The metric's name.
    pub name: String,
    /// What it counts in, in UCUM's words.
    pub unit: String,
    /// `gauge`, `sum`, `histogram`, `exponential-histogram` or `summary`.
    pub kind: String,
    /// Whether it is a sum that only grows.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_monotonic: bool,
    /// Whether each point counts only what the points before it do not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_delta: bool,
    /// The app.
    pub app: String,
    /// The service.
    pub service: String,
    /// The instance.
    pub instance: String,
    /// What tells it from others of that name.
    pub attributes: Map<String, Value>,
    /// Its values, the oldest first.
    pub points: Vec<Point>,
}

/// A value of a series at a time.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Point {
    /// When.
    pub at_us: u64,
    /// Since when it counts, if its sender says so.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since_us: Option<u64>,
    /// The value; for histograms and summaries the sum of all measurements.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "float::option")]
    #[cfg_attr(feature = "schema", schemars(with = "Option<float::Number>"))]
    pub value: Option<f64>,
    /// How many measurements a histogram or summary has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
    /// The upper bounds of a histogram's buckets, but for the last, which has none.
    #[serde(default, skip_serializing_if = "Vec::is_empty", with = "float::list")]
    #[cfg_attr(feature = "schema", schemars(with = "Vec<float::Number>"))]
    pub bounds: Vec<f64>,
    /// How many measurements each bucket has.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub buckets: Vec<u64>,
}
