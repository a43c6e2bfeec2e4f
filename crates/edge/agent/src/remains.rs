//! What has to be gone before an instance counts as ended.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use synod_shim::{BlockingLink, InstanceDirectory, MARK};
use synod_sys::cgroup::Cgroup;
use synod_sys::process::{Process, env_var, signal_group, with_environment};
use synod_sys::signal::Signal;

/// How long killed processes may take to be gone. The kernel ends them at their next step, but for
/// one that waits for a broken disk.
const CLEAR_MAX: Duration = Duration::from_secs(5);
/// How long the kernel may hold an emptied control group.
const REMOVE_MAX: Duration = Duration::from_secs(1);
/// How often to look whether they have gone. They are no children of ours, so nobody tells.
const CLEAR_LOOK: Duration = Duration::from_millis(5);

/// The one that also marks the commands of probes, which run beside the instance.
const PROBE: &str = "SYNOD_PROBE";

/// By what the processes of a shim are found when it is gone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Remains {
    /// The value of [`MARK`] in the environment of all of them.
    pub(crate) mark: String,
    pub(crate) cgroup: Option<PathBuf>,
}

impl Remains {
    /// Makes a mark, and a control group where that is possible.
    ///
    /// # Errors
    /// When the system has no randomness.
    pub(crate) fn prepare() -> io::Result<Self> {
        let mark = synod_sys::random::hex(16)?;
        let cgroup = Cgroup::create(&format!("synod-{mark}"));
        Ok(Self { mark, cgroup: cgroup.map(|cgroup| cgroup.path().to_owned()) })
    }

    /// Does without the control group.
    pub(crate) fn leave_group(&mut self) {
        if let Some(cgroup) = self.cgroup.take() {
            // An empty one that stays is harmless.
            let _ = Cgroup::from_path(cgroup).remove_within(REMOVE_MAX);
        }
    }

    /// What the record in this directory says; if it is missing or damaged, what the shim itself was
    /// marked with. `None` when there is no shim either.
    ///
    /// Blocks for as long as a shim takes to answer.
    pub(crate) fn find(directory: &InstanceDirectory) -> Option<Self> {
        if let Ok(Some(remains)) = directory.assignment() {
            return Some(remains);
        }
        let started = directory.start().ok().flatten();
        let shim = started.map(|started| Process::from(started.shim));
        let shim = shim.filter(Process::is_running).or_else(|| responding_shim(directory))?;
        Self::marked(shim.pid)
    }

    /// What the process was marked with that an instance is said to have, if it is still that one.
    pub(crate) fn of_instance(pid: u32, app: &str, id: &str) -> Option<Self> {
        let is = |name, value| env_var(pid, name).is_some_and(|found| found == value);
        (is("SYNOD_INSTANCE", id) && is("SYNOD_APP", app)).then(|| Self::marked(pid))?
    }

    /// The control group is left to the shim, which joined it.
    fn marked(pid: u32) -> Option<Self> {
        Some(Self { mark: env_var(pid, MARK)?, cgroup: None })
    }

    /// Marks a command that asks the instance how it is.
    pub(crate) fn mark_probe(mark: &str, command: &mut Command) {
        command.envs([(MARK, mark), (PROBE, mark)]);
    }

    /// Kills the commands of probes that an agent left when it was killed, and what they started.
    ///
    /// Blocks for as long as that takes, which is not for long.
    pub(crate) fn clear_probes(&self) {
        let mark = format!("{PROBE}={}", self.mark);
        let deadline = Instant::now() + CLEAR_MAX;
        loop {
            let marked = with_environment(&mark);
            if marked.is_empty() || Instant::now() > deadline {
                return;
            }
            for process in marked {
                let _ = process.signal(Signal::KILL);
            }
            thread::sleep(CLEAR_LOOK);
        }
    }

    /// Kills whatever is left, the shim of this directory too, and waits until it is gone.
    ///
    /// Blocks for as long as that takes.
    ///
    /// # Errors
    /// When something can't be killed or does not end.
    pub(crate) fn clear(&self, directory: &InstanceDirectory) -> io::Result<()> {
        let cgroup = self.cgroup.clone().map(Cgroup::from_path);
        let started = directory.start().ok().flatten();
        let group = started.map(|started| Process::from(started.instance));
        let mark = format!("{MARK}={}", self.mark);
        let deadline = Instant::now() + CLEAR_MAX;
        // One that is ending has no environment any more, and is still there.
        let mut seen = BTreeSet::new();
        loop {
            // One that can't be killed keeps none of the others from it.
            let mut refused = None;
            // The group's id is only ours while its first process is there.
            if let Some(first) = group.filter(Process::is_running) {
                refused = signal_group(first.pid, Signal::KILL).err();
            }
            if let Some(cgroup) = &cgroup {
                refused = cgroup.kill().err().or(refused);
            }
            let marked = with_environment(&mark);
            for process in &marked {
                refused = process.signal(Signal::KILL).err().or(refused);
            }
            // They may have started others, which the next look finds.
            let is_last = marked.is_empty();
            seen.extend(marked.into_iter().chain(group));
            let grouped = cgroup.as_ref().map_or(Ok(Vec::new()), Cgroup::pids)?;
            seen.extend(grouped.into_iter().filter_map(Process::find));
            seen.retain(Process::is_running);
            if is_last && seen.is_empty() {
                break;
            }
            if Instant::now() > deadline {
                return Err(stays(&seen, refused));
            }
            thread::sleep(CLEAR_LOOK);
        }
        // One that stays is empty and harmless.
        let _ = cgroup.map(|cgroup| cgroup.remove_within(REMOVE_MAX));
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

fn stays(left: &BTreeSet<Process>, refused: Option<io::Error>) -> io::Error {
    let pids: Vec<String> = left.iter().map(|process| process.pid.to_string()).collect();
    let why = refused.map_or_else(String::new, |error| format!(" ({error})"));
    let text = format!("killed, and still there: process {}{why}", pids.join(", "));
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
    fn without_a_control_group_everything_marked_is_killed() {
        let dir = tempfile::tempdir().unwrap();
        let remains = Remains { cgroup: None, ..Remains::prepare().unwrap() };
        let mut child = Command::new("sh")
            .args(["-c", "setsid sh -c 'sleep 1000 & echo $!' & sleep 1000"])
            .env(MARK, &remains.mark)
            .stdout(Stdio::piped())
            .process_group(0)
            .spawn()
            .unwrap();
        let mut line = String::new();
        let mut output = BufReader::new(child.stdout.take().unwrap());
        output.read_line(&mut line).unwrap();
        let orphan = Process::find(line.trim().parse().unwrap()).unwrap();

        remains.clear(&InstanceDirectory::at(dir.path().to_owned())).unwrap();
        assert!(!orphan.is_running());
        // The pipe ends when nobody holds it any more.
        assert_eq!(output.read_line(&mut line).unwrap(), 0);
        child.wait().unwrap();
    }
}
