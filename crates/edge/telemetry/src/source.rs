//! What is taken, and from whom.

use synod_otlp_proto::logs::v1::ResourceLogs;
use synod_otlp_proto::metrics::v1::ResourceMetrics;
use synod_otlp_proto::trace::v1::ResourceSpans;

/// Who sent something.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TelemetrySource {
    /// Its app; empty when it belongs to none.
    pub app: String,
    pub service: String,
    /// Its instance; empty when it is unknown.
    pub instance: String,
}

/// Something to keep, as OTLP has it.
#[derive(Clone, Debug)]
pub enum OtlpBatch {
    Logs(Vec<ResourceLogs>),
    Metrics(Vec<ResourceMetrics>),
    Traces(Vec<ResourceSpans>),
}

/// How much of a batch was taken.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct IngestResult {
    /// How many spans, log records or data points were dropped.
    pub rejected: u64,
    /// Why, for whoever sent them.
    pub reason: Option<String>,
}
