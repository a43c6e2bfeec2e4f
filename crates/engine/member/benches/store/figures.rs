//! Measures this process's memory and CPU time, and prints latency percentiles.

use std::fs;
use std::time::Duration;

pub(crate) fn print_percentiles(name: &str, latencies: &mut [Duration]) {
    latencies.sort_unstable();
    let percentile =
        |fraction: f64| latencies[(latencies.len() as f64 * fraction) as usize].as_micros();
    println!(
        "{name}: p50 {} us, p99 {} us, p99.9 {} us",
        percentile(0.5),
        percentile(0.99),
        percentile(0.999)
    );
}

pub(crate) fn resident_mb() -> u64 {
    status_mb("VmRSS:")
}

pub(crate) fn peak_mb() -> u64 {
    status_mb("VmHWM:")
}

/// Returns this process's CPU time, or zero if it is unavailable. On a busy machine it is more
/// reliable than wall time.
pub(crate) fn cpu_seconds() -> f64 {
    let stat = fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // User and system time are the fields 14 and 15, in hundredths of a second; the second field
    // is the name in brackets.
    let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
    fields.skip(11).take(2).filter_map(|ticks| ticks.parse::<f64>().ok()).sum::<f64>() / 100.0
}

/// Returns a field of `/proc/self/status` in MB, or zero if it is unavailable.
fn status_mb(field: &str) -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix(field)).unwrap_or_default();
    let kilobytes: u64 = line.trim().trim_end_matches(" kB").parse().unwrap_or(0);
    kilobytes / 1024
}
