//! Renders metrics in the Prometheus text format.

use std::fmt::{Display, Write};

use crate::{ConnectionStats, process};

/// A page of metrics in Prometheus' text format.
#[derive(Debug, Default)]
pub struct MetricsPage {
    text: String,
}

/// A metric's labels: names and values.
pub type Labels<'a> = &'a [(&'a str, &'a str)];

impl MetricsPage {
    pub const CONTENT_TYPE: &'static str = "text/plain; version=0.0.4; charset=utf-8";

    #[must_use]
    pub fn into_text(self) -> String {
        self.text
    }

    /// Writes a gauge without labels.
    pub fn gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.family(name, "gauge", help);
        self.value(name, &[], value);
    }

    /// Writes a counter without labels.
    pub fn counter(&mut self, name: &str, help: &str, value: impl Display) {
        self.family(name, "counter", help);
        self.value(name, &[], value);
    }

    /// Starts a metric family by writing its `HELP` and `TYPE` lines.
    pub fn family(&mut self, name: &str, kind: &str, help: &str) {
        self.line(format_args!("# HELP {name} {help}\n# TYPE {name} {kind}"));
    }

    /// Writes one sample of the current family.
    pub fn value(&mut self, name: &str, labels: Labels<'_>, value: impl Display) {
        if labels.is_empty() {
            return self.line(format_args!("{name} {value}"));
        }
        let labels: Vec<_> = labels
            .iter()
            .map(|(name, value)| format!("{name}=\"{}\"", escape_label(value)))
            .collect();
        self.line(format_args!("{name}{{{}}} {value}", labels.join(",")));
    }

    /// Writes one histogram of the current family. `counts` holds a non-cumulative count for each
    /// of `bounds`, followed by the overflow count.
    pub fn histogram(
        &mut self,
        name: &str,
        labels: Labels<'_>,
        bounds: impl IntoIterator<Item = f64>,
        counts: &[u64],
        sum: f64,
    ) {
        let bounds = bounds.into_iter().map(|bound| bound.to_string());
        let (bucket, mut count) = (format!("{name}_bucket"), 0);
        for (bound, bucket_count) in bounds.chain(["+Inf".to_owned()]).zip(counts) {
            count += bucket_count;
            self.value(&bucket, &[labels, &[("le", &bound)]].concat(), count);
        }
        self.value(&format!("{name}_sum"), labels, sum);
        self.value(&format!("{name}_count"), labels, count);
    }

    /// Writes the connection metrics of all fronts.
    pub fn connections(&mut self, fronts: &[ConnectionStats]) {
        type StatGetter = fn(&ConnectionStats) -> u64;
        let counts: [(_, _, _, StatGetter); 3] = [
            ("accepted_total", "counter", "Connections accepted.", |front| front.accepted),
            ("open", "gauge", "Connections that are open.", |front| front.open),
            (
                "delayed_total",
                "counter",
                "Connections that waited because of the connection limit.",
                |front| front.delayed,
            ),
        ];
        for (suffix, kind, help, count) in counts {
            let name = format!("synod_front_connections_{suffix}");
            self.family(&name, kind, help);
            fronts
                .iter()
                .for_each(|stats| self.value(&name, &[("front", stats.front)], count(stats)));
        }
        let name = "synod_front_connections_refused_total";
        self.family(name, "counter", "Connections whose TLS handshake failed or timed out.");
        for (stats, (reason, count)) in
            fronts.iter().flat_map(|stats| stats.refused.map(|entry| (stats, entry)))
        {
            self.value(name, &[("front", stats.front), ("reason", reason)], count);
        }
    }

    /// Writes this process's resource usage, as far as the OS reports it.
    pub fn process(&mut self) {
        for (name, help, value) in [
            (
                "process_resident_memory_bytes",
                "Resident memory size in bytes.",
                process::resident_bytes(),
            ),
            ("process_open_fds", "Number of open file descriptors.", process::open_files()),
            (
                "process_max_fds",
                "Maximum number of open file descriptors.",
                process::open_files_max(),
            ),
        ] {
            if let Some(value) = value {
                self.gauge(name, help, value);
            }
        }
        if let Some(cpu) = synod_sys::usage::process_cpu_time() {
            let help = "Total user and system CPU time in seconds.";
            self.counter("process_cpu_seconds_total", help, cpu.as_secs_f64());
        }
        if let Some(start) = synod_sys::usage::process_start_time() {
            let help = "Start time of the process, in seconds since the Unix epoch.";
            self.gauge("process_start_time_seconds", help, start.as_secs_f64());
        }
    }

    fn line(&mut self, line: impl Display) {
        writeln!(self.text, "{line}").expect("writing to a String cannot fail");
    }
}

fn escape_label(value: &str) -> String {
    value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renders_cumulative_histogram_with_escaped_labels() {
        let mut page = MetricsPage::default();
        page.family("took_seconds", "histogram", "How long.");
        page.histogram("took_seconds", &[("of", "a\"b\\c\n")], [0.5, 1.0], &[3, 0, 2], 9.25);
        let expected = r#"# HELP took_seconds How long.
# TYPE took_seconds histogram
took_seconds_bucket{of="a\"b\\c\n",le="0.5"} 3
took_seconds_bucket{of="a\"b\\c\n",le="1"} 3
took_seconds_bucket{of="a\"b\\c\n",le="+Inf"} 5
took_seconds_sum{of="a\"b\\c\n"} 9.25
took_seconds_count{of="a\"b\\c\n"} 5
"#;
        assert_eq!(page.into_text(), expected);
    }
}
