//! Formats the results of the gateway benchmark.

use crate::median::median;

/// The measurements of one run.
#[derive(Clone, Copy, Default)]
pub(super) struct GatewaySample {
    /// CPU time per request, of all threads, user and system.
    pub(super) cpu_us: f64,
    pub(super) p99_ms: f64,
    pub(super) requests_per_s: f64,
    pub(super) rss_mib: f64,
}

/// Formats each case's medians. A ratio is the median of the rounds' ratios, because background
/// load affects all runs of a round alike.
pub(super) fn table(title: &str, rows: &[(&str, &[GatewaySample])]) -> String {
    let mut lines = vec![format!(
        "{title:<22}{:>12}{:>10}{:>10}{:>10}{:>12}{:>10}",
        "CPU µs/req", "× nginx", "× envoy", "p99 ms", "requests/s", "RSS MiB"
    )];
    for (name, samples) in rows {
        let middle =
            |figure: fn(&GatewaySample) -> f64| median(samples.iter().map(figure).collect());
        let [nginx, envoy] = ["nginx", "envoy"].map(|peer| {
            let Some((_, others)) = rows.iter().find(|(name, _)| *name == peer) else {
                return "-".to_owned();
            };
            let ratios = samples.iter().zip(*others).map(|(own, other)| own.cpu_us / other.cpu_us);
            format!("{:.2}", median(ratios.collect()))
        });
        lines.push(format!(
            "{name:<22}{:>12.1}{nginx:>10}{envoy:>10}{:>10.2}{:>12.0}{:>10.1}",
            middle(|sample| sample.cpu_us),
            middle(|sample| sample.p99_ms),
            middle(|sample| sample.requests_per_s),
            middle(|sample| sample.rss_mib),
        ));
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratio_is_median_of_rounds() {
        let sample = |cpu_us| GatewaySample { cpu_us, ..GatewaySample::default() };
        let (synod, nginx) = ([15.0, 30.0, 3.0].map(sample), [10.0, 20.0, 30.0].map(sample));
        let text = table("plain", &[("synod", &synod), ("nginx", &nginx)]);
        let row: Vec<_> = text.lines().nth(1).unwrap().split_whitespace().take(4).collect();
        assert_eq!(row, ["synod", "15.0", "1.50", "-"]);
    }
}
