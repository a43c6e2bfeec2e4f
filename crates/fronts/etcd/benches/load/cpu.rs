//! Reads the CPU time of processes.

/// Returns the total user and system time in seconds, with a resolution of 10 ms.
pub(crate) fn seconds(pids: &[u32]) -> f64 {
    pids.iter().map(|pid| ticks(*pid)).sum::<f64>() / 100.0
}

fn ticks(pid: u32) -> f64 {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).expect("the member runs");
    // The name in parentheses may contain spaces. `utime` and `stime` are the 12th and 13th fields
    // after it.
    let after_name = stat.rsplit(')').next().unwrap();
    let times = after_name.split_whitespace().skip(11).take(2);
    times.map(|time| time.parse::<f64>().unwrap()).sum()
}
