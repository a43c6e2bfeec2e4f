//! What processes have cost so far.

use std::fs;

/// User and system time of the processes and of their children, in seconds. It comes in ticks of 10 ms.
pub(crate) fn seconds(pids: &[u32]) -> f64 {
    let all: Vec<_> = fs::read_dir("/proc")
        .expect("Linux has it")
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

/// `None` for one that has just ended.
fn stat(pid: u32) -> Option<ProcessCpuTime> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The name in parentheses may hold spaces. After it come the state, the parent, and as 12th and 13th the times.
    let fields: Vec<_> = stat.rsplit(')').next()?.split_whitespace().collect();
    let time = |index: usize| fields.get(index)?.parse::<f64>().ok();
    Some(ProcessCpuTime { pid, parent: fields.get(1)?.parse().ok()?, ticks: time(11)? + time(12)? })
}
