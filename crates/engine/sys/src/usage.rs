//! Reads the resource usage of processes from `/proc`.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::time::Duration;

/// The combined resource usage of a process's descendants.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ResourceUsage {
    /// CPU time, including that of exited processes.
    pub cpu: Duration,
    /// Resident memory. Shared pages count once per process.
    pub memory_bytes: u64,
    /// Open files and sockets; `None` if a process cannot be inspected.
    pub open_files: Option<u64>,
}

/// Returns the usage of each parent's descendants, excluding the parent itself, from one scan of
/// `/proc`. A parent must be a subreaper, as shims are, or its orphaned descendants are missed.
#[must_use]
pub fn descendant_usage(parents: &[u32]) -> Vec<ResourceUsage> {
    let mut children: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
    let mut stats = BTreeMap::new();
    for entry in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let pid = entry.file_name().to_str().and_then(|name| name.parse().ok());
        if let Some((pid, stat)) = pid.and_then(|pid| Some((pid, UsageStat::read(pid)?))) {
            children.entry(stat.parent).or_default().push(pid);
            stats.insert(pid, stat);
        }
    }
    parents.iter().map(|parent| sum_descendants(*parent, &children, &stats)).collect()
}

fn sum_descendants(
    parent: u32,
    children: &BTreeMap<u32, Vec<u32>>,
    stats: &BTreeMap<u32, UsageStat>,
) -> ResourceUsage {
    let children_of = |pid: &u32| children.get(pid).into_iter().flatten().copied();
    let mut descendants: Vec<u32> = children_of(&parent).collect();
    let (mut next, mut pages) = (0, 0);
    let mut ticks = stats.get(&parent).map_or(0, |stat| stat.reaped_ticks);
    while let Some(pid) = descendants.get(next).copied() {
        let stat = &stats[&pid];
        ticks += stat.own_ticks + stat.reaped_ticks;
        pages += stat.resident_pages;
        descendants.extend(children_of(&pid));
        next += 1;
    }
    let page_bytes = u64::try_from(rustix::param::page_size()).unwrap_or_default();
    ResourceUsage {
        cpu: ticks_to_duration(ticks),
        memory_bytes: pages * page_bytes,
        open_files: descendants.into_iter().map(open_files).sum(),
    }
}

/// Returns this process's CPU time, excluding its children.
#[must_use]
pub fn process_cpu_time() -> Option<Duration> {
    Some(ticks_to_duration(UsageStat::read(std::process::id())?.own_ticks))
}

/// Returns this process's start time since the Unix epoch.
#[must_use]
pub fn process_start_time() -> Option<Duration> {
    let system = fs::read_to_string("/proc/stat").ok()?;
    let boot = system.lines().find_map(|line| line.strip_prefix("btime "))?.trim().parse().ok()?;
    Some(
        Duration::from_secs(boot)
            + ticks_to_duration(UsageStat::read(std::process::id())?.start_ticks),
    )
}

fn ticks_to_duration(ticks: u64) -> Duration {
    let per_second = rustix::param::clock_ticks_per_second().max(1);
    Duration::from_micros(ticks.saturating_mul(1_000_000) / per_second)
}

/// Fields of `/proc/<pid>/stat`.
struct UsageStat {
    parent: u32,
    /// CPU time.
    own_ticks: u64,
    /// The CPU time of reaped children.
    reaped_ticks: u64,
    /// The start time since boot.
    start_ticks: u64,
    resident_pages: u64,
}

impl UsageStat {
    fn read(pid: u32) -> Option<Self> {
        let text = fs::read(format!("/proc/{pid}/stat")).ok()?;
        // The parenthesized name may itself contain parentheses and spaces.
        let after_name = text.iter().rposition(|&byte| byte == b')')? + 1;
        let rest = std::str::from_utf8(&text[after_name..]).ok()?;
        let fields: Vec<&str> = rest.split_ascii_whitespace().collect();
        // Fields are numbered as in proc_pid_stat(5), where the name is field 2.
        let field = |number: usize| fields.get(number - 3)?.parse::<u64>().ok();
        Some(Self {
            parent: u32::try_from(field(4)?).ok()?,
            own_ticks: field(14)? + field(15)?,
            reaped_ticks: field(16)? + field(17)?,
            start_ticks: field(22)?,
            resident_pages: field(24)?,
        })
    }
}

fn open_files(pid: u32) -> Option<u64> {
    match fs::read_dir(format!("/proc/{pid}/fd")) {
        Ok(files) => u64::try_from(files.count()).ok(),
        // The process has exited.
        Err(error) if error.kind() == ErrorKind::NotFound => Some(0),
        Err(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn counts_descendants_but_not_parent() {
        let busy = "i=0; while [ $i -lt 300000 ]; do i=$((i+1)); done";
        // One grandchild uses CPU and exits, and a second keeps running.
        let script = format!("sh -c '{busy}'; sh -c 'exec 7</dev/null; echo; read _'; :");
        let mut child = Command::new("sh")
            .args(["-c", &script])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut line = String::new();
        BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
        let [below_child, below_me] = descendant_usage(&[child.id(), std::process::id()])[..]
        else {
            panic!()
        };
        assert!(below_child.cpu > Duration::ZERO, "{below_child:?}");
        assert!(below_child.memory_bytes > 0);
        // The process may have inherited more descriptors.
        assert!(below_child.open_files >= Some(4), "{below_child:?}");
        assert!(below_me.memory_bytes > below_child.memory_bytes, "{below_me:?}");
        drop(child.stdin.take());
        child.wait().unwrap();
    }
}
