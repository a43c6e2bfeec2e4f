//! What has to be gone before an instance counts as ended.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use synod_shim::{BlockingLink, InstanceDirectory, MARK_VARIABLE};
use synod_sys::cgroup::Cgroup;
use synod_sys::process::{Process, env_var, signal_group, with_environment};
use synod_sys::signal::Signal;

/// How long killed processes may take to be gone. The kernel ends them at their next step, but for
/// one that waits for a broken disk.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the kernel may hold an emptied control group.
const CGROUP_REMOVE_TIMEOUT: Duration = Duration::from_secs(1);
/// How often to look whether they have gone. They are no children of ours, so nobody tells.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The one that also marks the commands of probes, which run beside the instance.
const PROBE_VARIABLE: &str = "SYNOD_PROBE";

/// By what the processes of a shim are found when it is gone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ProcessSet {
    /// The value of [`MARK_VARIABLE`] in the environment of all of them.
    pub(crate) mark: String,
    pub(crate) cgroup: Option<PathBuf>,
}

impl ProcessSet {
    /// Makes a mark, and a control group where that is possible.
    ///
    /// # Errors
    /// When the system has no randomness.
    pub(crate) fn create() -> io::Result<Self> {
        let mark = synod_sys::random::hex(16)?;
        let cgroup = Cgroup::create(&format!("synod-{mark}"));
        Ok(Self { mark, cgroup: cgroup.map(|cgroup| cgroup.path().to_owned()) })
    }

    /// Does without the control group.
    pub(crate) fn remove_cgroup(&mut self) {
        if let Some(cgroup) = self.cgroup.take() {
            // An empty one that stays is harmless.
            let _ = Cgroup::from_path(cgroup).remove_within(CGROUP_REMOVE_TIMEOUT);
        }
    }

    /// What the record in this directory says; if it is missing or damaged, what the shim itself was
    /// marked with. `None` when there is no shim either.
    ///
    /// Blocks for as long as a shim takes to answer.
    pub(crate) fn find(directory: &InstanceDirectory) -> Option<Self> {
        if let Ok(Some(processes)) = directory.assignment() {
            return Some(processes);
        }
        let started = directory.start_record().ok().flatten();
        let shim = started.map(|started| Process::from(started.shim));
        let shim = shim.filter(Process::is_running).or_else(|| responding_shim(directory))?;
        Self::from_pid(shim.pid)
    }

    /// What the process was marked with that an instance is said to have, if it is still that one.
    pub(crate) fn from_instance_pid(pid: u32, app: &str, id: &str) -> Option<Self> {
        let has_variable = |name, value| env_var(pid, name).is_some_and(|found| found == value);
        (has_variable("SYNOD_INSTANCE", id) && has_variable("SYNOD_APP", app))
            .then(|| Self::from_pid(pid))?
    }

    /// The control group is left to the shim, which joined it.
    fn from_pid(pid: u32) -> Option<Self> {
        Some(Self { mark: env_var(pid, MARK_VARIABLE)?, cgroup: None })
    }

    /// Marks a command that asks the instance how it is.
    pub(crate) fn mark_probe(mark: &str, command: &mut Command) {
        command.envs([(MARK_VARIABLE, mark), (PROBE_VARIABLE, mark)]);
    }

    /// Kills the commands of probes that an agent left when it was killed, and what they started.
    ///
    /// Blocks for as long as that takes, which is not for long.
    pub(crate) fn kill_probes(&self) {
        let mark = format!("{PROBE_VARIABLE}={}", self.mark);
        let deadline = Instant::now() + KILL_TIMEOUT;
        loop {
            let marked = with_environment(&mark);
            if marked.is_empty() || Instant::now() > deadline {
                return;
            }
            for process in marked {
                let _ = process.signal(Signal::KILL);
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Kills whatever is left, the shim of this directory too, and waits until it is gone.
    ///
    /// Blocks for as long as that takes.
    ///
    /// # Errors
    /// When something can't be killed or does not end.
    pub(crate) fn kill_all(&self, directory: &InstanceDirectory) -> io::Result<()> {
        let cgroup = self.cgroup.clone().map(Cgroup::from_path);
        let started = directory.start_record().ok().flatten();
        let group = started.map(|started| Process::from(started.instance));
        let mark = format!("{MARK_VARIABLE}={}", self.mark);
        let deadline = Instant::now() + KILL_TIMEOUT;
        // One that is ending has no environment any more, and is still there.
        let mut seen = BTreeSet::new();
        loop {
            // One that can't be killed keeps none of the others from it.
            let mut kill_error = None;
            // The group's id is only ours while its first process is there.
            if let Some(leader) = group.filter(Process::is_running) {
                kill_error = signal_group(leader.pid, Signal::KILL).err();
            }
            if let Some(cgroup) = &cgroup {
                kill_error = cgroup.kill().err().or(kill_error);
            }
            let marked = with_environment(&mark);
            for process in &marked {
                kill_error = process.signal(Signal::KILL).err().or(kill_error);
            }
            // They may have started others, which the next look finds.
            let none_marked = marked.is_empty();
            seen.extend(marked.into_iter().chain(group));
            let grouped = cgroup.as_ref().map_or(Ok(Vec::new()), Cgroup::pids)?;
            seen.extend(grouped.into_iter().filter_map(Process::find));
            seen.retain(Process::is_running);
            if none_marked && seen.is_empty() {
                break;
            }
            if Instant::now() > deadline {
                return Err(kill_timeout_error(&seen, kill_error));
            }
            thread::sleep(POLL_INTERVAL);
        }
        // One that stays is empty and harmless.
        let _ = cgroup.map(|cgroup| cgroup.remove_within(CGROUP_REMOVE_TIMEOUT));
        Ok(())
    }
}

/// Asks the shim in this directory for its process.
fn responding_shim(directory: &InstanceDirectory) -> Option<Process> {
    const TIMEOUT: Duration = Duration::from_secs(5);
    let link = BlockingLink::connect(directory, None).ok()?;
    let status = link.statuses(TIMEOUT).next()?;
    Some(status.shim.into())
}

fn kill_timeout_error(survivors: &BTreeSet<Process>, kill_error: Option<io::Error>) -> io::Error {
    let pids: Vec<String> = survivors.iter().map(|process| process.pid.to_string()).collect();
    let reason = kill_error.map_or_else(String::new, |error| format!(" ({error})"));
    let text = format!("killed, and still there: process {}{reason}", pids.join(", "));
    io::Error::new(io::ErrorKind::TimedOut, text)
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};
    use std::os::unix::process::CommandExt;
    use std::process::Stdio;

    use super::*;

    /// Where no control group can be made, what left its group and parent is found by its mark.
    #[test]
    fn kills_marked_processes_without_cgroup() {
        let dir = tempfile::tempdir().unwrap();
        let processes = ProcessSet { cgroup: None, ..ProcessSet::create().unwrap() };
        let mut child = Command::new("sh")
            .args(["-c", "setsid sh -c 'sleep 1000 & echo $!' & sleep 1000"])
            .env(MARK_VARIABLE, &processes.mark)
            .stdout(Stdio::piped())
            .process_group(0)
            .spawn()
            .unwrap();
        let mut line = String::new();
        let mut output = BufReader::new(child.stdout.take().unwrap());
        output.read_line(&mut line).unwrap();
        let orphan = Process::find(line.trim().parse().unwrap()).unwrap();

        processes.kill_all(&InstanceDirectory::from_path(dir.path().to_owned())).unwrap();
        assert!(!orphan.is_running());
        // The pipe ends when nobody holds it any more.
        assert_eq!(output.read_line(&mut line).unwrap(), 0);
        child.wait().unwrap();
    }
}
