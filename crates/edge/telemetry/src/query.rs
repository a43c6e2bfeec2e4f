//! What can be asked.
//!
//! Times are in microseconds since 1970; `since_us` is part of the range, `until_us` is not. Every answer is
//! the newest `limit` of what matches. A page of traces or logs also has the rest of its last microsecond.

use crate::TraceId;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpanStatus {
    Error,
    /// Without one.
    Ok,
}

/// Which traces: those with a span that meets all conditions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TraceQuery {
    /// Of this app alone.
    pub app: Option<String>,
    pub service: Option<String>,
    pub operation: Option<String>,
    pub status: Option<SpanStatus>,
    /// The span took at least so long.
    pub duration_us_min: Option<u64>,
    /// The span took at most so long.
    pub duration_us_max: Option<u64>,
    /// Attributes of the span or its resource, by name and value.
    pub attributes: Vec<(String, String)>,
    /// What stands anywhere in the span, in this case of letters.
    pub text: Option<String>,
    /// The span began no earlier.
    pub since_us: Option<u64>,
    /// The span began before.
    pub until_us: Option<u64>,
    /// At most so many; 0 for the default.
    pub limit: usize,
}

/// Which log records of SDKs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogQuery {
    /// Of this app alone.
    pub app: Option<String>,
    pub service: Option<String>,
    pub trace: Option<TraceId>,
    /// At least this severe, by OTLP's numbers: 9 is INFO, 13 WARN, 17 ERROR.
    pub severity_min: Option<u8>,
    /// What stands anywhere in the record, in this case of letters.
    pub text: Option<String>,
    /// No earlier.
    pub since_us: Option<u64>,
    /// Before.
    pub until_us: Option<u64>,
    /// At most so many; 0 for the default.
    pub limit: usize,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MetricQuery {
    /// Of this app alone.
    pub app: Option<String>,
    pub service: Option<String>,
    /// The metric's name.
    pub name: Option<String>,
    /// No earlier.
    pub since_us: Option<u64>,
    /// Before.
    pub until_us: Option<u64>,
    /// Of each step of time only the newest points; 0 for all.
    pub step_us: u64,
    /// At most so many points in all; 0 for the default.
    pub limit: usize,
}

/// Which events of the timeline.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventQuery {
    /// Of this app, and those that are of none.
    pub app: Option<String>,
    /// Of this service, and those that are of none.
    pub service: Option<String>,
    pub kind: Option<String>,
    /// No earlier.
    pub since_us: Option<u64>,
    /// Before.
    pub until_us: Option<u64>,
    /// At most so many; 0 for the default.
    pub limit: usize,
}

/// Why a query has no answer.
#[derive(Debug, thiserror::Error)]
pub enum QueryError {
    /// The files can't be read.
    #[error("telemetry cannot be read")]
    Unreadable(#[from] std::io::Error),
}
