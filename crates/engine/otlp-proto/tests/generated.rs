//! Checks that the committed code matches the protos.

use std::path::Path;
use std::{env, fs};

/// Messages whose fields may all be absent in JSON.
const WITH_DEFAULTS: &[&str] = &[
    "collector.trace.v1.ExportTraceServiceRequest",
    "collector.logs.v1.ExportLogsServiceRequest",
    "collector.metrics.v1.ExportMetricsServiceRequest",
    "collector.trace.v1.ExportTracePartialSuccess",
    "collector.logs.v1.ExportLogsPartialSuccess",
    "collector.metrics.v1.ExportMetricsPartialSuccess",
    "trace.v1.Span",
    "trace.v1.Span.Link",
    "trace.v1.ScopeSpans",
    "trace.v1.ResourceSpans",
    "common.v1.InstrumentationScope",
    "resource.v1.Resource",
    "trace.v1.Span.Event",
    "trace.v1.Status",
    "logs.v1.LogRecord",
    "logs.v1.ScopeLogs",
    "logs.v1.ResourceLogs",
    "metrics.v1.Metric",
    "metrics.v1.ResourceMetrics",
    "metrics.v1.ScopeMetrics",
    "metrics.v1.Gauge",
    "metrics.v1.Sum",
    "metrics.v1.Histogram",
    "metrics.v1.ExponentialHistogram",
    "metrics.v1.Summary",
    "metrics.v1.NumberDataPoint",
    "metrics.v1.HistogramDataPoint",
    "metrics.v1.SummaryDataPoint",
    "metrics.v1.ExponentialHistogramDataPoint",
    "metrics.v1.ExponentialHistogramDataPoint.Buckets",
    "metrics.v1.SummaryDataPoint.ValueAtQuantile",
    "metrics.v1.Exemplar",
];

/// Serde attributes, and the fields that get them.
const FIELD_ATTRIBUTES: &[(&str, &[&str])] = &[
    (
        r#"deserialize_with = "crate::json::hex_bytes""#,
        &[
            "trace.v1.Span.trace_id",
            "trace.v1.Span.span_id",
            "trace.v1.Span.parent_span_id",
            "trace.v1.Span.Link.trace_id",
            "trace.v1.Span.Link.span_id",
            "logs.v1.LogRecord.span_id",
            "logs.v1.LogRecord.trace_id",
            "metrics.v1.Exemplar.span_id",
            "metrics.v1.Exemplar.trace_id",
        ],
    ),
    ("default", &["common.v1.KeyValue.key_strindex"]),
    (
        r#"deserialize_with = "crate::json::unsigned""#,
        &[
            "trace.v1.Span.start_time_unix_nano",
            "trace.v1.Span.end_time_unix_nano",
            "trace.v1.Span.Event.time_unix_nano",
            "logs.v1.LogRecord.time_unix_nano",
            "logs.v1.LogRecord.observed_time_unix_nano",
            "metrics.v1.HistogramDataPoint.start_time_unix_nano",
            "metrics.v1.HistogramDataPoint.time_unix_nano",
            "metrics.v1.NumberDataPoint.start_time_unix_nano",
            "metrics.v1.NumberDataPoint.time_unix_nano",
            "metrics.v1.ExponentialHistogramDataPoint.start_time_unix_nano",
            "metrics.v1.ExponentialHistogramDataPoint.time_unix_nano",
            "metrics.v1.SummaryDataPoint.start_time_unix_nano",
            "metrics.v1.SummaryDataPoint.time_unix_nano",
            "metrics.v1.Exemplar.time_unix_nano",
            "metrics.v1.HistogramDataPoint.count",
            "metrics.v1.ExponentialHistogramDataPoint.count",
            "metrics.v1.ExponentialHistogramDataPoint.zero_count",
            "metrics.v1.SummaryDataPoint.count",
        ],
    ),
    (
        r#"deserialize_with = "crate::json::signed""#,
        &["metrics.v1.NumberDataPoint.value.as_int", "metrics.v1.Exemplar.value.as_int"],
    ),
    (
        r#"deserialize_with = "crate::json::unsigned_list""#,
        &[
            "metrics.v1.HistogramDataPoint.bucket_counts",
            "metrics.v1.ExponentialHistogramDataPoint.Buckets.bucket_counts",
        ],
    ),
    (
        r#"deserialize_with = "crate::json::double""#,
        &[
            "metrics.v1.SummaryDataPoint.ValueAtQuantile.value",
            "metrics.v1.SummaryDataPoint.ValueAtQuantile.quantile",
        ],
    ),
    (
        "flatten",
        &[
            "common.v1.AnyValue.value",
            "metrics.v1.Metric.data",
            "metrics.v1.NumberDataPoint.value",
            "metrics.v1.Exemplar.value",
        ],
    ),
    (r#"deserialize_with = "crate::json::any_value""#, &["common.v1.AnyValue.value"]),
];

#[test]
fn generated_code_is_up_to_date() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let generated = tempfile::tempdir().unwrap();
    generate(&root.join("proto"), generated.path());
    for entry in fs::read_dir(generated.path()).unwrap() {
        let file = entry.unwrap().path();
        let committed = root.join("src/generated").join(file.file_name().unwrap());
        let generated = fs::read(&file).unwrap();
        if env::var_os("SYNOD_REWRITE").is_some() {
            fs::write(&committed, generated).unwrap();
        } else {
            let is_same = fs::read(&committed).is_ok_and(|old| old == generated);
            assert!(is_same, "{} is stale; run this with SYNOD_REWRITE=1", committed.display());
        }
    }
}

fn generate(protos: &Path, out: &Path) {
    let files = ["logs", "metrics", "trace"].map(|signal| format!("{signal}_service.proto"));
    let mut builder = tonic_prost_build::configure()
        .type_attribute(".", "#[derive(serde::Deserialize)]")
        .type_attribute(".", r#"#[serde(rename_all = "camelCase")]"#);
    for message in WITH_DEFAULTS {
        builder = builder.type_attribute(message, "#[serde(default)]");
    }
    for (attribute, fields) in FIELD_ATTRIBUTES {
        for field in *fields {
            builder = builder.field_attribute(field, format!("#[serde({attribute})]"));
        }
    }
    builder.out_dir(out).compile_fds(protox::compile(files, [protos]).unwrap()).unwrap();
}
