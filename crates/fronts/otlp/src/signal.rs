//! The three signals: where each is sent, what its messages are, and how they are answered.

use std::fmt;

use prost::Message;
use serde::de::DeserializeOwned;
use serde_json::json;
use synod_otlp_proto::collector::logs::v1::ExportLogsServiceRequest;
use synod_otlp_proto::collector::metrics::v1::ExportMetricsServiceRequest;
use synod_otlp_proto::collector::trace::v1::{
    ExportTracePartialSuccess, ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use synod_otlp_proto::metrics::v1::metric::Data;
use synod_telemetry::{IngestResult, OtlpBatch};

use crate::lenient;
use crate::message::Format;
use crate::schema::Schema;

/// A signal of OpenTelemetry's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Signal {
    Logs,
    Metrics,
    Traces,
}

impl Signal {
    pub(crate) const ALL: [Self; 3] = [Self::Logs, Self::Metrics, Self::Traces];

    pub(crate) fn of(batch: &OtlpBatch) -> Self {
        match batch {
            OtlpBatch::Logs(_) => Self::Logs,
            OtlpBatch::Metrics(_) => Self::Metrics,
            OtlpBatch::Traces(_) => Self::Traces,
        }
    }

    /// Its path in HTTP.
    pub(crate) fn path(self) -> &'static str {
        match self {
            Self::Logs => "/v1/logs",
            Self::Metrics => "/v1/metrics",
            Self::Traces => "/v1/traces",
        }
    }

    /// Its path in gRPC.
    pub(crate) fn method(self) -> &'static str {
        match self {
            Self::Logs => "/opentelemetry.proto.collector.logs.v1.LogsService/Export",
            Self::Metrics => "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export",
            Self::Traces => "/opentelemetry.proto.collector.trace.v1.TraceService/Export",
        }
    }

    /// Reads a request. Fields that nobody here knows are passed over.
    pub(crate) fn decode(self, format: Format, bytes: &[u8]) -> Result<OtlpBatch, String> {
        match self {
            Self::Logs => read(Schema::LogsRequest, format, bytes)
                .map(|all: ExportLogsServiceRequest| OtlpBatch::Logs(all.resource_logs)),
            Self::Metrics => read(Schema::MetricsRequest, format, bytes)
                .map(|all: ExportMetricsServiceRequest| OtlpBatch::Metrics(all.resource_metrics)),
            Self::Traces => read(Schema::TracesRequest, format, bytes)
                .map(|all: ExportTraceServiceRequest| OtlpBatch::Traces(all.resource_spans)),
        }
    }

    /// The answer to a request of which so much was taken.
    pub(crate) fn answer(self, format: Format, taken: &IngestResult) -> Vec<u8> {
        let rejected = i64::try_from(taken.rejected).unwrap_or(i64::MAX);
        let reason = taken.reason.as_deref().unwrap_or_default();
        let is_whole = rejected == 0 && reason.is_empty();
        if format == Format::Json {
            let name = match self {
                Self::Logs => "rejectedLogRecords",
                Self::Metrics => "rejectedDataPoints",
                Self::Traces => "rejectedSpans",
            };
            let partial = json!({ name: rejected.to_string(), "errorMessage": reason });
            let answer = if is_whole { json!({}) } else { json!({ "partialSuccess": partial }) };
            return answer.to_string().into_bytes();
        }
        // The other two answers have the same fields under other names.
        let partial = ExportTracePartialSuccess {
            rejected_spans: rejected,
            error_message: reason.to_owned(),
        };
        let partial_success = (!is_whole).then_some(partial);
        ExportTraceServiceResponse { partial_success }.encode_to_vec()
    }

    /// What an answer in protobuf says was not taken, and why.
    pub(crate) fn rejected(answer: &[u8]) -> Option<(u64, String)> {
        let partial = ExportTraceServiceResponse::decode(answer).ok()?.partial_success?;
        let rejected = u64::try_from(partial.rejected_spans).unwrap_or_default();
        (rejected > 0).then_some((rejected, partial.error_message))
    }
}

impl fmt::Display for Signal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.path().trim_start_matches("/v1/"))
    }
}

fn read<M: Message + Default + DeserializeOwned>(
    schema: Schema,
    format: Format,
    bytes: &[u8],
) -> Result<M, String> {
    let strictly = || match format {
        Format::Json => serde_json::from_slice::<M>(bytes).map_err(|error| error.to_string()),
        Format::Protobuf => M::decode(bytes).map_err(|error| error.to_string()),
    };
    let leniently = || {
        let mended = match format {
            Format::Json => lenient::json(schema, bytes),
            Format::Protobuf => lenient::protobuf(schema, bytes),
        };
        M::decode(mended?.as_slice()).ok()
    };
    if (schema, format) == (Schema::MetricsRequest, Format::Json) {
        // The generated types leave out the points and values that they can't read, and report no error.
        return leniently().map_or_else(strictly, Ok);
    }
    strictly().or_else(|error| leniently().ok_or(error))
}

/// How many spans, log records or data points these are.
pub(crate) fn count(batch: &OtlpBatch) -> u64 {
    let count: usize = match batch {
        OtlpBatch::Logs(all) => {
            let scopes = all.iter().flat_map(|resource| &resource.scope_logs);
            scopes.map(|scope| scope.log_records.len()).sum()
        }
        OtlpBatch::Metrics(all) => {
            let scopes = all.iter().flat_map(|resource| &resource.scope_metrics);
            let metrics = scopes.flat_map(|scope| &scope.metrics);
            metrics.map(|metric| metric.data.as_ref().map_or(0, points)).sum()
        }
        OtlpBatch::Traces(all) => {
            let scopes = all.iter().flat_map(|resource| &resource.scope_spans);
            scopes.map(|scope| scope.spans.len()).sum()
        }
    };
    count as u64
}

fn points(data: &Data) -> usize {
    match data {
        Data::ExponentialHistogram(data) => data.data_points.len(),
        Data::Gauge(data) => data.data_points.len(),
        Data::Histogram(data) => data.data_points.len(),
        Data::Sum(data) => data.data_points.len(),
        Data::Summary(data) => data.data_points.len(),
    }
}
