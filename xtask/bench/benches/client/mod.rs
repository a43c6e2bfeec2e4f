//! Helpers for benchmarks that put a daemon under load.

use std::fs;
use std::io::BufRead;
use std::time::Duration;

/// Reads an HTTP request or response framed by `Content-Length`, and returns its head and body.
pub(crate) fn read_message(stream: &mut impl BufRead) -> Option<(String, Vec<u8>)> {
    let (mut head, mut len) = (String::new(), 0);
    loop {
        let start = head.len();
        if stream.read_line(&mut head).ok()? == 0 {
            return None;
        }
        let line = head[start..].to_ascii_lowercase();
        if let Some(text) = line.strip_prefix("content-length:") {
            len = text.trim().parse().ok()?;
        }
        if line == "\r\n" {
            break;
        }
    }
    let mut body = vec![0; len];
    stream.read_exact(&mut body).ok()?;
    Some((head, body))
}

/// Returns the total CPU time of the processes.
pub(crate) fn cpu_time(pids: [u64; 2]) -> Duration {
    let ticks = pids.map(|pid| {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).expect("read process stat");
        let (_, fields) = stat.rsplit_once(") ").expect("parse /proc file");
        let fields = fields.split(' ').skip(11).take(2);
        fields.map(|ticks| ticks.parse::<u64>().expect("a number")).sum::<u64>()
    });
    // A clock tick is 10 ms on all machines that we benchmark on.
    Duration::from_millis(10 * ticks.iter().sum::<u64>())
}
