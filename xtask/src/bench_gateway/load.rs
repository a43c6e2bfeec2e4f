//! Sends load to a proxy with wrk, and measures the proxy's process.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};

use super::results::GatewaySample;

pub(super) const HOST: &str = "bench.test";
/// The key that signed [`TOKEN`].
pub(super) const TOKEN_KEY: &str = "0123456789abcdef0123456789abcdef";
/// A JWT whose issuer, audience and subject are `bench`. Every request carries it, so that the case
/// with a JWT policy differs only in that policy.
const TOKEN: &str = "eyJhbGciOiJIUzI1NiJ9.\
    eyJpc3MiOiJiZW5jaCIsImF1ZCI6ImJlbmNoIiwic3ViIjoiYmVuY2giLCJleHAiOjQxMDI0NDQ4MDB9.\
    MOXdMnVDFjccALV5T6WG7IogyWDS5yg-XTfWr4KigOA";

/// Connects to loopback without resolving [`HOST`], and prints the results as the last line.
const SCRIPT: &str = r#"
function wrk.resolve(_, port) wrk.addrs = wrk.lookup("127.0.0.1", port) end
function done(summary, latency)
  local errors = 0
  for _, count in pairs(summary.errors) do errors = errors + count end
  print(summary.requests, errors, summary.duration, latency:percentile(99))
end
"#;

/// A route of a running proxy.
#[derive(Clone, Copy)]
pub(super) struct BenchCase {
    pub(super) name: &'static str,
    pub(super) pid: u32,
    /// The second proxy of a hop, whose CPU time and memory count too.
    pub(super) receiver_pid: Option<u32>,
    pub(super) port: u16,
    pub(super) is_tls: bool,
    pub(super) prefix: &'static str,
}

impl BenchCase {
    pub(super) fn plain(name: &'static str, pid: u32, port: u16) -> Self {
        Self { name, pid, receiver_pid: None, port, is_tls: false, prefix: "/r7" }
    }

    pub(super) fn tls(name: &'static str, pid: u32, port: u16) -> Self {
        Self { is_tls: true, ..Self::plain(name, pid, port) }
    }

    pub(super) fn measure(&self, dir: &Path, seconds: u32) -> anyhow::Result<GatewaySample> {
        let script = dir.join("load.lua");
        fs::write(&script, SCRIPT)?;
        let scheme = if self.is_tls { "https" } else { "http" };
        let pids = || self.receiver_pid.into_iter().chain([self.pid]);
        let total_ns = || pids().map(cpu_ns).sum::<anyhow::Result<f64>>();
        let before_ns = total_ns()?;
        let output = Command::new("wrk")
            .args(["-t1", "-c32", &format!("-d{seconds}s"), "-s"])
            .arg(script)
            .args(["-H", "User-Agent: wrk", "-H", "Accept: application/json"])
            .args(["-H", &format!("Authorization: Bearer {TOKEN}")])
            .arg(format!("{scheme}://{HOST}:{}{}/orders/7?full=1", self.port, self.prefix))
            .output()?;
        let used_ns = total_ns()? - before_ns;
        let text = String::from_utf8_lossy(&output.stdout);
        let words = text.lines().last().unwrap_or_default().split_whitespace();
        let numbers: Vec<f64> = words.filter_map(|word| word.parse().ok()).collect();
        let [requests, errors, duration_us, p99_us] =
            numbers.try_into().ok().with_context(|| format!("wrk failed: {output:?}"))?;
        ensure!(errors < 1.0 && requests > 0.0, "requests failed:\n{text}");
        let total_kib: Option<f64> = pids().map(rss_kib).sum();
        Ok(GatewaySample {
            cpu_us: used_ns / 1e3 / requests,
            p99_ms: p99_us / 1e3,
            requests_per_s: requests / duration_us * 1e6,
            rss_mib: total_kib.context("failed to read the proxy's memory use")? / 1024.0,
        })
    }
}

/// Returns the CPU time of a process's threads, from the first field of each `schedstat`.
fn cpu_ns(pid: u32) -> anyhow::Result<f64> {
    let threads = fs::read_dir(format!("/proc/{pid}/task"))?.flatten();
    let stats =
        threads.filter_map(|thread| fs::read_to_string(thread.path().join("schedstat")).ok());
    Ok(stats.filter_map(|stat| stat.split(' ').next()?.parse::<f64>().ok()).sum())
}

fn rss_kib(pid: u32) -> Option<f64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    line.split_whitespace().next()?.parse().ok()
}
