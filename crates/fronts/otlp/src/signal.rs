//! The three OTLP signals, with their paths, requests and responses.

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
use crate::message::PayloadFormat;
use crate::schema::MessageSchema;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum OtlpSignal {
    Logs,
    Metrics,
    Traces,
}

impl OtlpSignal {
    pub(crate) const ALL: [Self; 3] = [Self::Logs, Self::Metrics, Self::Traces];

    pub(crate) fn from_batch(batch: &OtlpBatch) -> Self {
        match batch {
            OtlpBatch::Logs(_) => Self::Logs,
            OtlpBatch::Metrics(_) => Self::Metrics,
            OtlpBatch::Traces(_) => Self::Traces,
        }
    }

    pub(crate) fn http_path(self) -> &'static str {
        match self {
            Self::Logs => "/v1/logs",
            Self::Metrics => "/v1/metrics",
            Self::Traces => "/v1/traces",
        }
    }

    pub(crate) fn grpc_path(self) -> &'static str {
        match self {
            Self::Logs => "/opentelemetry.proto.collector.logs.v1.LogsService/Export",
            Self::Metrics => "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export",
            Self::Traces => "/opentelemetry.proto.collector.trace.v1.TraceService/Export",
        }
    }

    /// Decodes an export request, ignoring unknown fields.
    pub(crate) fn decode(self, format: PayloadFormat, bytes: &[u8]) -> Result<OtlpBatch, String> {
        match self {
            Self::Logs => decode_request(MessageSchema::LogsRequest, format, bytes)
                .map(|request: ExportLogsServiceRequest| OtlpBatch::Logs(request.resource_logs)),
            Self::Metrics => decode_request(MessageSchema::MetricsRequest, format, bytes).map(
                |request: ExportMetricsServiceRequest| OtlpBatch::Metrics(request.resource_metrics),
            ),
            Self::Traces => decode_request(MessageSchema::TracesRequest, format, bytes).map(
                |request: ExportTraceServiceRequest| OtlpBatch::Traces(request.resource_spans),
            ),
        }
    }

    pub(crate) fn encode_response(self, format: PayloadFormat, result: &IngestResult) -> Vec<u8> {
        let rejected = i64::try_from(result.rejected).unwrap_or(i64::MAX);
        let reason = result.reason.as_deref().unwrap_or_default();
        let is_full_success = rejected == 0 && reason.is_empty();
        if format == PayloadFormat::Json {
            let name = match self {
                Self::Logs => "rejectedLogRecords",
                Self::Metrics => "rejectedDataPoints",
                Self::Traces => "rejectedSpans",
            };
            let partial = json!({ name: rejected.to_string(), "errorMessage": reason });
            let response =
                if is_full_success { json!({}) } else { json!({ "partialSuccess": partial }) };
            return response.to_string().into_bytes();
        }
        // The responses of the other two signals have the same wire format.
        let partial = ExportTracePartialSuccess {
            rejected_spans: rejected,
            error_message: reason.to_owned(),
        };
        let partial_success = (!is_full_success).then_some(partial);
        ExportTraceServiceResponse { partial_success }.encode_to_vec()
    }

    /// Returns the rejected count and the reason from a protobuf response, if any records were
    /// rejected.
    pub(crate) fn parse_rejected(response: &[u8]) -> Option<(u64, String)> {
        let partial = ExportTraceServiceResponse::decode(response).ok()?.partial_success?;
        let rejected = u64::try_from(partial.rejected_spans).unwrap_or_default();
        (rejected > 0).then_some((rejected, partial.error_message))
    }
}

impl fmt::Display for OtlpSignal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.http_path().trim_start_matches("/v1/"))
    }
}

fn decode_request<M: Message + Default + DeserializeOwned>(
    schema: MessageSchema,
    format: PayloadFormat,
    bytes: &[u8],
) -> Result<M, String> {
    let strictly = || match format {
        PayloadFormat::Json => {
            serde_json::from_slice::<M>(bytes).map_err(|error| error.to_string())
        }
        PayloadFormat::Protobuf => M::decode(bytes).map_err(|error| error.to_string()),
    };
    let leniently = || {
        let repaired = match format {
            PayloadFormat::Json => lenient::json_to_protobuf(schema, bytes),
            PayloadFormat::Protobuf => lenient::repair_protobuf(schema, bytes),
        };
        M::decode(repaired?.as_slice()).ok()
    };
    if (schema, format) == (MessageSchema::MetricsRequest, PayloadFormat::Json) {
        // Decode leniently first, because the generated types silently omit metric points and
        // values that they cannot read.
        return leniently().map_or_else(strictly, Ok);
    }
    strictly().or_else(|error| leniently().ok_or(error))
}

/// Returns the number of spans, log records or data points in `batch`.
pub(crate) fn record_count(batch: &OtlpBatch) -> u64 {
    let count: usize = match batch {
        OtlpBatch::Logs(resources) => {
            let scopes = resources.iter().flat_map(|resource| &resource.scope_logs);
            scopes.map(|scope| scope.log_records.len()).sum()
        }
        OtlpBatch::Metrics(resources) => {
            let scopes = resources.iter().flat_map(|resource| &resource.scope_metrics);
            let metrics = scopes.flat_map(|scope| &scope.metrics);
            metrics.map(|metric| metric.data.as_ref().map_or(0, point_count)).sum()
        }
        OtlpBatch::Traces(resources) => {
            let scopes = resources.iter().flat_map(|resource| &resource.scope_spans);
            scopes.map(|scope| scope.spans.len()).sum()
        }
    };
    count as u64
}

fn point_count(data: &Data) -> usize {
    match data {
        Data::ExponentialHistogram(data) => data.data_points.len(),
        Data::Gauge(data) => data.data_points.len(),
        Data::Histogram(data) => data.data_points.len(),
        Data::Sum(data) => data.data_points.len(),
        Data::Summary(data) => data.data_points.len(),
    }
}
