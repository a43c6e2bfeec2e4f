//! Finds and signals a round's processes. The round has its own PID namespace, so `/proc` lists
//! only the round and its descendants.

use std::fs;

use rustix::process::{Pid, Signal, WaitOptions, kill_process, kill_process_group, wait};

pub(super) fn daemons() -> Vec<u32> {
    all_pids().into_iter().filter(|&pid| has_args(pid, &["daemon", "run"])).collect()
}

pub(super) fn parent_shim(pid: u32) -> Option<u32> {
    let parent = |&pid: &u32| state_and_parent(pid).map(|(_, parent)| parent);
    std::iter::successors(Some(pid), parent).find(|&pid| has_args(pid, &["shim"]))
}

pub(super) fn is_running(pid: u32) -> bool {
    state_and_parent(pid).is_some_and(|(state, _)| state != 'Z')
}

/// Sends a signal. Ignores errors, since the process may have just exited.
pub(super) fn signal(pid: u32, signal: Signal) {
    let _ = Pid::from_raw(pid as i32).map(|pid| kill_process(pid, signal));
}

pub(super) fn signal_group(pid: u32, signal: Signal) {
    let _ = Pid::from_raw(pid as i32).map(|pid| kill_process_group(pid, signal));
}

/// Returns all running processes but this one, which is PID 1.
pub(super) fn others() -> Vec<u32> {
    all_pids().into_iter().filter(|&pid| pid != 1 && is_running(pid)).collect()
}

/// Kills all other processes. Suspends them first, so that none observes
/// another's exit.
pub(super) fn kill_all() {
    loop {
        let others = others();
        if others.is_empty() {
            return;
        }
        for sig in [Signal::STOP, Signal::KILL] {
            others.iter().for_each(|&pid| signal(pid, sig));
        }
    }
}

/// Reaps exited children and orphans, and returns their pids and exit codes.
pub(super) fn reap() -> Vec<(u32, Option<i32>)> {
    let ended = std::iter::from_fn(|| wait(WaitOptions::NOHANG).ok().flatten());
    ended.map(|(pid, status)| (pid.as_raw_pid() as u32, status.exit_status())).collect()
}

fn all_pids() -> Vec<u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}

fn has_args(pid: u32, words: &[&str]) -> bool {
    let line = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    line.split('\0').collect::<Vec<_>>().windows(words.len()).any(|window| window == words)
}

/// Returns the process's state letter and parent pid.
fn state_and_parent(pid: u32) -> Option<(char, u32)> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let mut fields = stat.rsplit_once(") ")?.1.split(' ');
    Some((fields.next()?.chars().next()?, fields.next()?.parse().ok()?))
}
