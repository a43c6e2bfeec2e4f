//! The input and result types of ingestion.

use synod_otlp_proto::logs::v1::ResourceLogs;
use synod_otlp_proto::metrics::v1::ResourceMetrics;
use synod_otlp_proto::trace::v1::ResourceSpans;

/// The sender of a batch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TelemetrySource {
    /// Empty if the sender belongs to no app.
    pub app: String,
    pub service: String,
    /// Empty if unknown.
    pub instance: String,
}

/// The payload of an OTLP export request.
#[derive(Clone, Debug)]
pub enum OtlpBatch {
    Logs(Vec<ResourceLogs>),
    Metrics(Vec<ResourceMetrics>),
    Traces(Vec<ResourceSpans>),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct IngestResult {
    /// Number of dropped spans, log records or data points.
    pub rejected: u64,
    /// The rejection reason, to return to the sender.
    pub reason: Option<String>,
}
