//! Reads the CPU time of processes from `/proc`.

use std::fs;

/// Returns the user and system time of `pids` and their children. The resolution is 10 ms.
pub(crate) fn seconds(pids: &[u32]) -> f64 {
    let all: Vec<_> = fs::read_dir("/proc")
        .expect("read /proc")
        .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
        .filter_map(stat)
        .collect();
    let counted =
        all.iter().filter(|process| pids.contains(&process.pid) || pids.contains(&process.parent));
    counted.map(|process| process.ticks).sum::<f64>() / 100.0
}

struct ProcessCpuTime {
    pid: u32,
    parent: u32,
    ticks: f64,
}

/// Returns `None` if the process has exited.
fn stat(pid: u32) -> Option<ProcessCpuTime> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The name in parentheses may contain spaces. After it, field 1 is the parent pid, and fields
    // 11 and 12 are `utime` and `stime`.
    let fields: Vec<_> = stat.rsplit(')').next()?.split_whitespace().collect();
    let time = |index: usize| fields.get(index)?.parse::<f64>().ok();
    Some(ProcessCpuTime { pid, parent: fields.get(1)?.parse().ok()?, ticks: time(11)? + time(12)? })
}
