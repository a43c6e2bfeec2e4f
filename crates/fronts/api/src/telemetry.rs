//! Logs, traces, metrics and the timeline.

use serde::{Deserialize, Serialize};
use synod_logs::LogLine;
use synod_telemetry::{Log, Series, TelemetryUsage, TimelineEvent, Trace};

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct LogLineParams {
    /// Only these services, separated by commas.
    pub service: Option<String>,
    /// Only this instance.
    pub instance: Option<String>,
    /// From this time on, in milliseconds since the Unix epoch.
    pub since_ms: Option<u64>,
    /// The lowest level: `trace`, `debug`, `info`, `warn` or `error`.
    pub level: Option<String>,
    /// Only lines that contain this text.
    pub text: Option<String>,
    /// Only lines with this trace id.
    pub trace: Option<String>,
    /// Only this many lines from the end.
    pub tail: Option<usize>,
    /// Keeps the response open for new lines.
    #[serde(default)]
    pub follow: bool,
}

/// A query result with the state of telemetry storage: `kept` distinguishes dropped data from data
/// that never existed.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "{T}Result"))]
pub struct TelemetryResult<T> {
    #[serde(flatten)]
    pub data: T,
    #[serde(rename = "kept")]
    pub retained: TelemetryUsage,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct TraceParams {
    /// Only this app.
    pub app: Option<String>,
    /// Only this service.
    pub service: Option<String>,
    /// The name of the span.
    pub operation: Option<String>,
    /// `error` or `ok`.
    pub status: Option<String>,
    /// The shortest duration of the span.
    pub min_us: Option<u64>,
    /// The longest duration of the span.
    pub max_us: Option<u64>,
    /// `name=value` of the span, of one of its events or of its service.
    pub attribute: Option<String>,
    /// A text to search for.
    pub text: Option<String>,
    /// From this time on, in microseconds since the Unix epoch.
    pub since_us: Option<u64>,
    /// Up to this time, in microseconds since the Unix epoch.
    pub until_us: Option<u64>,
    /// The maximum number of traces: 0 means 20, and the limit is 500.
    #[serde(default)]
    pub limit: usize,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Trace"))]
pub struct TraceDetails {
    #[serde(flatten)]
    pub trace: Trace,
    /// The trace's log records from SDKs.
    pub logs: Vec<Log>,
    /// The output lines of instances that contain the trace's id.
    pub printed: Vec<LogLine>,
    /// A sentence about each node of a cluster that did not respond, by name.
    #[serde(default, skip_serializing_if = "crate::MissingNodes::is_empty")]
    pub missing_nodes: crate::MissingNodes,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct LogRecordParams {
    /// Only this app.
    pub app: Option<String>,
    /// Only this service.
    pub service: Option<String>,
    /// Only records of this trace.
    pub trace: Option<String>,
    /// The lowest severity, as OTLP's number: 9 is INFO, 13 WARN, 17 ERROR.
    pub severity: Option<u8>,
    /// Only records of this logger or library (`otel.scope.name`).
    pub scope: Option<String>,
    /// Only records that contain this text.
    pub text: Option<String>,
    /// From this time on, in microseconds since the Unix epoch.
    pub since_us: Option<u64>,
    /// Up to this time, in microseconds since the Unix epoch.
    pub until_us: Option<u64>,
    /// The maximum number of records: 0 means 200, and the limit is 5000.
    #[serde(default)]
    pub limit: usize,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct MetricParams {
    /// Only this app.
    pub app: Option<String>,
    /// Only this service.
    pub service: Option<String>,
    /// Only this metric.
    pub name: Option<String>,
    /// From this time on, in microseconds since the Unix epoch.
    pub since_us: Option<u64>,
    /// Up to this time, in microseconds since the Unix epoch.
    pub until_us: Option<u64>,
    /// Limits the response; 0 stands for the default.
    #[serde(default)]
    pub limit: usize,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Metrics"))]
pub struct MetricList {
    pub series: Vec<Series>,
    /// Set if the query reached a limit. Points up to this time may be missing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub searched_since_us: Option<u64>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct TimelineParams {
    /// Only this app.
    pub app: Option<String>,
    /// Only this service.
    pub service: Option<String>,
    /// Only this kind, such as `deployed`.
    pub kind: Option<String>,
    /// From this time on, in microseconds since the Unix epoch.
    pub since_us: Option<u64>,
    /// Up to this time, in microseconds since the Unix epoch.
    pub until_us: Option<u64>,
    /// The maximum number of events; 0 means the default.
    #[serde(default)]
    pub limit: usize,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Timeline"))]
pub struct TimelineResponse {
    pub events: Vec<TimelineEvent>,
}
