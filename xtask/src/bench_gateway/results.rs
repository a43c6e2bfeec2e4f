//! Parses and formats the results of the gateway benchmark.

use std::fmt::Write;

use anyhow::Context;

use crate::median::median;

/// The measurements of one run, or the medians of several.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct GatewaySample {
    /// CPU time per request, of all threads, user and system.
    cpu_us: f64,
    /// The part of `cpu_us` spent in user mode.
    user_us: f64,
    p50_ms: f64,
    p99_ms: f64,
    requests_per_s: f64,
    rss_mib: f64,
}

impl GatewaySample {
    /// Parses the load generator's JSON line.
    pub(super) fn parse(line: &str) -> anyhow::Result<Self> {
        let values: serde_json::Value = serde_json::from_str(line)
            .with_context(|| format!("invalid benchmark output: {line}"))?;
        let value = |name: &str| {
            values[name].as_f64().with_context(|| format!("missing measurement `{name}`: {line}"))
        };
        Ok(Self {
            cpu_us: value("cpu_us")?,
            user_us: value("user_us")?,
            p50_ms: value("p50_ms")?,
            p99_ms: value("p99_ms")?,
            requests_per_s: value("requests_per_s")?,
            rss_mib: value("rss_mib")?,
        })
    }

    /// Returns the median of each field.
    fn median(samples: &[Self]) -> Self {
        let median_of = |figure: fn(&Self) -> f64| median(samples.iter().map(figure).collect());
        Self {
            cpu_us: median_of(|sample| sample.cpu_us),
            user_us: median_of(|sample| sample.user_us),
            p50_ms: median_of(|sample| sample.p50_ms),
            p99_ms: median_of(|sample| sample.p99_ms),
            requests_per_s: median_of(|sample| sample.requests_per_s),
            rss_mib: median_of(|sample| sample.rss_mib),
        }
    }
}

/// Returns the median of the per-round CPU time ratios of two proxies. Background load affects all
/// runs of a round equally.
fn ratio(samples: &[GatewaySample], others: &[GatewaySample]) -> f64 {
    let pairs = samples.iter().zip(others);
    median(pairs.map(|(sample, other)| sample.cpu_us / other.cpu_us).collect())
}

/// Formats each proxy's medians, with CPU time ratios to nginx and to the `--beside` build if those
/// were measured.
pub(super) fn table(rows: &[(&str, &[GatewaySample])]) -> String {
    let samples_of =
        |wanted| rows.iter().find(|(name, _)| *name == wanted).map(|(_, samples)| *samples);
    let nginx = samples_of("nginx");
    let mut out = format!(
        "{:<8}{:>12}{:>10}{:>10}{:>10}{:>10}{:>12}{:>10}",
        "", "CPU µs/req", "of user", "× nginx", "p50 ms", "p99 ms", "requests/s", "RSS MiB"
    );
    for (name, samples) in rows {
        let row = GatewaySample::median(samples);
        let ratio = nginx.map_or("-".to_owned(), |nginx| format!("{:.2}", ratio(samples, nginx)));
        // Writing to a string does not fail.
        let _ = write!(
            out,
            "\n{name:<8}{:>12.1}{:>10.1}{ratio:>10}{:>10.2}{:>10.2}{:>12.0}{:>10.1}",
            row.cpu_us, row.user_us, row.p50_ms, row.p99_ms, row.requests_per_s, row.rss_mib
        );
    }
    if let (Some(ours), Some(beside)) = (samples_of("synod"), samples_of("beside")) {
        let _ = write!(
            out,
            "\nsynod costs {:.2} times as much as the other build",
            ratio(ours, beside)
        );
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(cpu_us: f64) -> GatewaySample {
        let line = format!(
            r#"{{"requests": 9, "requests_per_s": 20000, "cpu_us": {cpu_us}, "user_us": 3.5,
                "p50_ms": 0.5, "p99_ms": 2, "rss_mib": 7.25}}"#
        );
        GatewaySample::parse(&line).unwrap()
    }

    #[test]
    fn median_ignores_outlier() {
        let samples = [sample(9.0), sample(70.0), sample(10.0)];
        assert_eq!(GatewaySample::median(&samples), sample(10.0));
        assert_eq!(GatewaySample::median(&samples[..2]), sample(39.5));
    }

    #[test]
    fn ratios_are_to_nginx() {
        let synod = [sample(15.0), sample(30.0), sample(3.0)];
        let nginx = [sample(10.0), sample(20.0), sample(10.0)];
        let rows = [("synod", synod.as_slice()), ("nginx", nginx.as_slice())];
        let with_nginx = table(&rows);
        assert!(with_nginx.lines().nth(1).unwrap().contains(" 1.50 "), "{with_nginx}");
        assert!(!table(&rows[..1]).contains("1.50"));
        let beside = table(&[rows[0], ("beside", &nginx)]);
        assert!(beside.ends_with("synod costs 1.50 times as much as the other build"), "{beside}");
    }

    #[test]
    fn error_names_missing_field() {
        let error = GatewaySample::parse(r#"{"cpu_us": 1}"#).unwrap_err();
        assert!(error.to_string().contains("`user_us`"), "{error}");
    }
}
