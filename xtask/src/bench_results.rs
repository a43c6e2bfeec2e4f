//! Formats benchmark results as a table or as JSON.

use std::fmt::Write;

use anyhow::Context;
use serde_json::{Map, Value};

use crate::median::median;

/// The measurements of one run.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct BenchSample {
    pub(crate) per_s: f64,
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
    /// CPU time per operation, of all members together.
    pub(crate) cpu_us: f64,
}

type SampleField = fn(&BenchSample) -> f64;

/// The fields of a sample, with their JSON keys.
const FIELDS: [(&str, SampleField); 4] = [
    ("per_s", |sample| sample.per_s),
    ("p50_ms", |sample| sample.p50_ms),
    ("p99_ms", |sample| sample.p99_ms),
    ("cpu_us", |sample| sample.cpu_us),
];

/// The samples of one case, indexed by cluster and then by round.
pub(crate) struct CaseResults {
    pub(crate) case: &'static str,
    pub(crate) samples: Vec<Vec<BenchSample>>,
}

/// A value that is measured once per cluster, such as memory use.
pub(crate) struct ClusterMetric {
    pub(crate) label: String,
    pub(crate) values: Vec<f64>,
}

impl BenchSample {
    /// Parses the load client's JSON line.
    pub(crate) fn parse(line: &str) -> anyhow::Result<Self> {
        let values: Value = serde_json::from_str(line)
            .with_context(|| format!("invalid benchmark output: {line}"))?;
        let value = |name: &str| {
            values[name].as_f64().with_context(|| format!("missing measurement `{name}`: {line}"))
        };
        Ok(Self {
            per_s: value("per_s")?,
            p50_ms: value("p50_ms")?,
            p99_ms: value("p99_ms")?,
            cpu_us: value("cpu_us")?,
        })
    }
}

impl ClusterMetric {
    pub(crate) fn new<T>(
        label: &str,
        clusters: &[T],
        measure: fn(&T) -> anyhow::Result<f64>,
    ) -> anyhow::Result<Self> {
        let values = clusters.iter().map(measure).collect::<anyhow::Result<_>>()?;
        Ok(Self { label: label.to_owned(), values })
    }
}

impl CaseResults {
    fn median(&self, cluster: usize, field: SampleField) -> f64 {
        median(self.samples[cluster].iter().map(field).collect())
    }

    /// Returns the median of the per-round ratios of `cluster` to the last cluster. Background load
    /// affects both runs of a round equally.
    fn ratio(&self, cluster: usize, field: SampleField) -> f64 {
        let last = &self.samples[self.samples.len() - 1];
        let pairs = self.samples[cluster].iter().zip(last);
        median(pairs.map(|(sample, other)| field(sample) / field(other)).collect())
    }
}

/// Formats one line per cluster and case. Ratios are relative to the last cluster, which is etcd if
/// it was measured.
pub(crate) fn table(names: &[&str], rows: &[CaseResults], metrics: &[ClusterMetric]) -> String {
    let last = names.len() - 1;
    let mut out = format!("{:<10}{:<8}", "", "");
    for title in ["ops/s", "p50 ms", "p99 ms", "CPU µs/op"] {
        // Writing to a string does not fail.
        let _ = write!(out, "{title:>11}{:>7}", if last > 0 { "×" } else { "" });
    }
    for row in rows {
        for (cluster, name) in names.iter().enumerate() {
            let _ = write!(out, "\n{:<10}{name:<8}", if cluster == 0 { row.case } else { "" });
            for (title, field) in FIELDS {
                let digits = match title {
                    "per_s" => 0,
                    "cpu_us" => 1,
                    _ => 2,
                };
                let ratio = (cluster < last).then(|| format!("{:.2}", row.ratio(cluster, field)));
                let value = row.median(cluster, field);
                let _ = write!(out, "{value:>11.digits$}{:>7}", ratio.unwrap_or_default());
            }
        }
    }
    for metric in metrics {
        let _ = write!(out, "\n{}:", metric.label);
        for (name, value) in names.iter().zip(&metric.values) {
            let _ = write!(out, "  {name} {value:.2}");
        }
        if last > 0 {
            let _ = write!(out, "  (× {:.2})", metric.values[0] / metric.values[last]);
        }
    }
    out
}

/// Returns the medians as JSON, at paths such as `cases.put-64.synod.cpu_us`.
pub(crate) fn json(names: &[&str], rows: &[CaseResults], metrics: &[ClusterMetric]) -> Value {
    let by_cluster = |value: &dyn Fn(usize) -> Value| {
        let values =
            names.iter().enumerate().map(|(index, name)| ((*name).to_owned(), value(index)));
        Value::Object(values.collect())
    };
    let figures = |row: &CaseResults, cluster: usize| {
        let field = |(name, field): (&str, SampleField)| {
            (name.to_owned(), Value::from(row.median(cluster, field)))
        };
        Value::Object(FIELDS.into_iter().map(field).collect())
    };
    let cases: Map<_, _> = rows
        .iter()
        .map(|row| (row.case.to_owned(), by_cluster(&|cluster| figures(row, cluster))))
        .collect();
    let metrics: Map<_, _> = metrics
        .iter()
        .map(|metric| (metric.label.clone(), by_cluster(&|cluster| metric.values[cluster].into())))
        .collect();
    serde_json::json!({ "cases": cases, "sizes": metrics })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(cpu_us: f64) -> BenchSample {
        let line = format!(
            r#"{{"operations": 9, "per_s": 20000, "p50_ms": 0.5, "p99_ms": 2, "cpu_us": {cpu_us}}}"#
        );
        BenchSample::parse(&line).unwrap()
    }

    #[test]
    fn ratios_are_per_round() {
        let synod = [30.0, 60.0, 30.0].map(sample).to_vec();
        let etcd = [100.0, 200.0, 150.0].map(sample).to_vec();
        let rows = [CaseResults { case: "put-64", samples: vec![synod, etcd] }];
        let metrics = [ClusterMetric { label: "memory".into(), values: vec![25.0, 100.0] }];
        let table = table(&["synod", "etcd"], &rows, &metrics);
        assert!(table.lines().nth(1).unwrap().ends_with("30.0   0.30"), "{table}");
        assert!(table.ends_with("memory:  synod 25.00  etcd 100.00  (× 0.25)"), "{table}");
        let json = json(&["synod", "etcd"], &rows, &metrics);
        assert_eq!(json["cases"]["put-64"]["etcd"]["cpu_us"], 150.0);
        assert_eq!(json["sizes"]["memory"]["synod"], 25.0);
    }

    #[test]
    fn error_names_missing_field() {
        let error = BenchSample::parse(r#"{"per_s": 1, "p50_ms": 1, "p99_ms": 1}"#).unwrap_err();
        assert!(error.to_string().contains("`cpu_us`"), "{error}");
    }
}
