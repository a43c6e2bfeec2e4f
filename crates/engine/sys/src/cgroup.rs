//! Control groups, for limiting all descendants of a process and killing them at once.
//!
//! Version 2 has `cgroup.kill`. If only version 1 is writable, the freezer is used: freeze the
//! group so that nothing can fork, send KILL to all, and thaw. If neither is writable, callers fall
//! back to process groups.

mod limits;

use std::fmt;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

pub use self::limits::{CgroupLimit, LimitError, UnenforcedLimit};
use crate::process::Process;
use crate::signal::Signal;

/// The mechanism available for killing a process tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Containment {
    /// The cgroup v1 freezer.
    CgroupV1,
    /// The `cgroup.kill` file of cgroup v2.
    CgroupV2,
    /// Process groups, and a best-effort search for processes that left them.
    ProcessGroup,
}

impl fmt::Display for Containment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::CgroupV1 => "cgroup-v1",
            Self::CgroupV2 => "cgroup-v2",
            Self::ProcessGroup => "process-group",
        })
    }
}

/// A cgroup that Synod created. It is removed by [`Cgroup::remove`], not on drop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cgroup {
    directory: PathBuf,
    /// The directories that hold limits, one per hierarchy. They may include `directory`.
    limit_paths: Vec<PathBuf>,
}

/// The longest wait for a freeze, after which the processes are killed anyway.
const FREEZE_TIMEOUT: Duration = Duration::from_millis(500);

impl Cgroup {
    /// Creates a child of this process's cgroup in the best usable hierarchy. Returns `None` if
    /// there is none.
    #[must_use]
    pub fn create(name: &str) -> Option<Self> {
        Self::create_in(&Hierarchies::current(), name)
    }

    fn create_in(hierarchies: &Hierarchies, name: &str) -> Option<Self> {
        hierarchies.killable().into_iter().find_map(|parent| {
            let group = Self::from_path(parent.join(name));
            match fs::create_dir(&group.directory) {
                Ok(()) => {}
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                Err(_) => return None,
            }
            // A hierarchy may allow creating a group but not joining or killing it. Version 2 also
            // requires write access to the group that the process leaves.
            let can_join =
                group.open_procs().is_ok() && Self::from_path(parent).open_procs().is_ok();
            if can_join && group.containment() != Containment::ProcessGroup {
                return Some(group);
            }
            let _ = group.remove();
            None
        })
    }

    /// Refers to an existing group by its [`Cgroup::path`].
    #[must_use]
    pub fn from_path(directory: PathBuf) -> Self {
        Self { directory, limit_paths: Vec::new() }
    }

    /// Adds the [`Cgroup::limit_paths`] of an existing group.
    #[must_use]
    pub fn with_limit_paths(self, limit_paths: Vec<PathBuf>) -> Self {
        Self { limit_paths, ..self }
    }

    #[must_use]
    pub fn limit_paths(&self) -> &[PathBuf] {
        &self.limit_paths
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.directory
    }

    /// Returns the kill mechanism that this group supports.
    #[must_use]
    pub fn containment(&self) -> Containment {
        let writable =
            |file| OpenOptions::new().write(true).open(self.directory.join(file)).is_ok();
        if writable("cgroup.kill") {
            Containment::CgroupV2
        } else if writable("freezer.state") {
            Containment::CgroupV1
        } else {
            Containment::ProcessGroup
        }
    }

    /// Opens `cgroup.procs`. A process joins the group by writing `0` to it.
    ///
    /// # Errors
    /// Fails if the group is gone or not writable.
    pub fn open_procs(&self) -> io::Result<File> {
        OpenOptions::new().write(true).open(self.directory.join("cgroup.procs"))
    }

    /// Opens `cgroup.procs` in each directory that holds limits.
    pub(crate) fn open_limit_procs(&self) -> io::Result<Vec<File>> {
        self.limit_paths.iter().map(|path| Self::from_path(path.clone()).open_procs()).collect()
    }

    /// Moves the process `pid` into the group and under its limits.
    ///
    /// # Errors
    /// Fails if the group or the process is gone, or if the move is not permitted.
    pub fn add(&self, pid: u32) -> io::Result<()> {
        self.paths()
            .try_for_each(|path| write_existing(&path.join("cgroup.procs"), &pid.to_string()))
    }

    /// Returns the processes in the group and its descendants, or none if the group is gone.
    ///
    /// # Errors
    /// Fails if the group cannot be read.
    pub fn pids(&self) -> io::Result<Vec<u32>> {
        let mut pids = Vec::new();
        for group in subtree(&self.directory) {
            match fs::read_to_string(group.join("cgroup.procs")) {
                Ok(text) => pids.extend(text.lines().filter_map(|line| line.parse::<u32>().ok())),
                // A threaded descendant cannot be read, and its parent lists its processes.
                Err(error) if is_gone(&error) || group != self.directory => {}
                Err(error) => return Err(error),
            }
        }
        Ok(pids)
    }

    /// Sends KILL to every process in the group, without letting any fork. They may take a moment
    /// to exit. Does nothing if the group is gone.
    ///
    /// # Errors
    /// Fails if the group is not writable.
    pub fn kill(&self) -> io::Result<()> {
        let result = match self.containment() {
            Containment::CgroupV2 => fs::write(self.directory.join("cgroup.kill"), "1"),
            Containment::CgroupV1 => self.freeze_and_kill(),
            Containment::ProcessGroup => self.kill_each(),
        };
        match result {
            Err(error) if is_gone(&error) => Ok(()),
            result => result,
        }
    }

    /// Removes the empty group and its descendants from all hierarchies.
    ///
    /// # Errors
    /// Fails with `ResourceBusy` if the group still contains a process, even a zombie.
    pub fn remove(&self) -> io::Result<()> {
        let mut result = Ok(());
        for group in self.paths().flat_map(|path| subtree(path)) {
            match fs::remove_dir(group) {
                Err(error) if !is_gone(&error) => result = Err(error),
                _ => {}
            }
        }
        result
    }

    /// Like [`Cgroup::remove`], but blocks for up to `timeout` while the kernel releases exited
    /// processes.
    ///
    /// # Errors
    /// Fails if the group still cannot be removed after `timeout`.
    pub fn remove_within(&self, timeout: Duration) -> io::Result<()> {
        let started = Instant::now();
        loop {
            match self.remove() {
                Err(_) if started.elapsed() < timeout => {
                    std::thread::sleep(Duration::from_millis(1));
                }
                result => return result,
            }
        }
    }

    /// Returns the number of OOM kills in the group, if the kernel counts them.
    #[must_use]
    pub fn out_of_memory_kills(&self) -> Option<u64> {
        let count = |file: PathBuf| -> Option<u64> {
            let text = fs::read_to_string(file).ok()?;
            text.lines().find_map(|line| line.strip_prefix("oom_kill "))?.trim().parse().ok()
        };
        count(self.directory.join("memory.events")).or_else(|| {
            // Version 1 counts a kill only in the group of the killed process.
            let groups = self.limit_paths.iter().flat_map(|path| subtree(path));
            groups.filter_map(|group| count(group.join("memory.oom_control"))).reduce(|a, b| a + b)
        })
    }

    fn paths(&self) -> impl Iterator<Item = &PathBuf> {
        self.limit_paths.iter().filter(|path| **path != self.directory).chain([&self.directory])
    }

    fn freeze_and_kill(&self) -> io::Result<()> {
        let state = self.directory.join("freezer.state");
        fs::write(&state, "FROZEN")?;
        let started = Instant::now();
        // Freezing is asynchronous, and reading the state advances it. A process stuck in the
        // kernel may never freeze, and is killed anyway.
        while fs::read_to_string(&state)?.trim() != "FROZEN" && started.elapsed() < FREEZE_TIMEOUT {
            std::thread::yield_now();
        }
        let killed = self.kill_each();
        fs::write(&state, "THAWED")?;
        killed
    }

    fn kill_each(&self) -> io::Result<()> {
        for pid in self.pids()? {
            if let Some(process) = Process::find(pid) {
                process.signal(Signal::KILL)?;
            }
        }
        Ok(())
    }
}

/// Detects the available mechanism by creating a temporary cgroup.
#[must_use]
pub fn containment() -> Containment {
    let Ok(name) = crate::random::hex(8) else {
        return Containment::ProcessGroup;
    };
    match Cgroup::create(&format!("synod-probe-{name}")) {
        Some(group) => {
            let containment = group.containment();
            let _ = group.remove();
            containment
        }
        None => Containment::ProcessGroup,
    }
}

fn is_gone(error: &io::Error) -> bool {
    // `ENODEV` means that the group was removed while its file was open.
    error.kind() == io::ErrorKind::NotFound || error.raw_os_error() == Some(libc::ENODEV)
}

fn write_existing(path: &Path, text: &str) -> io::Result<()> {
    OpenOptions::new().write(true).truncate(true).open(path)?.write_all(text.as_bytes())
}

/// Returns `group` and its descendants, children first.
fn subtree(group: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(group).into_iter().flatten().flatten();
    let children = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    children.flat_map(|child| subtree(&child.path())).chain([group.to_owned()]).collect()
}

/// Finds a process's group in each mounted hierarchy.
struct Hierarchies {
    groups: String,
    mounts: String,
}

impl Hierarchies {
    fn current() -> Self {
        Self {
            groups: fs::read_to_string("/proc/self/cgroup").unwrap_or_default(),
            mounts: fs::read_to_string("/proc/self/mounts").unwrap_or_default(),
        }
    }

    /// Returns the groups in the hierarchies that can kill, best first.
    fn killable(&self) -> Vec<PathBuf> {
        [self.v2(), self.v1("freezer")].into_iter().flatten().collect()
    }

    fn v1(&self, controller: &str) -> Option<PathBuf> {
        Some(self.mount_point("cgroup", Some(controller))?.join(self.group(controller)?))
    }

    fn v2(&self) -> Option<PathBuf> {
        Some(self.mount_point("cgroup2", None)?.join(self.group("")?))
    }

    fn mount_point(&self, kind: &str, option: Option<&str>) -> Option<&Path> {
        self.mounts.lines().find_map(|line| {
            let fields: Vec<&str> = line.split(' ').collect();
            let [_, mount_point, found, options, ..] = fields[..] else { return None };
            let matches = found == kind
                && option.is_none_or(|option| options.split(',').any(|name| name == option));
            matches.then(|| Path::new(mount_point))
        })
    }

    fn group(&self, controller: &str) -> Option<&str> {
        self.groups.lines().find_map(|line| {
            let mut fields = line.splitn(3, ':');
            let found = fields.nth(1)?;
            let path = fields.next()?;
            found.split(',').any(|name| name == controller).then(|| path.trim_start_matches('/'))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spawn::{ChildStdio, SpawnOptions};

    const MOUNTS: &str = "\
tmpfs /sys/fs/cgroup tmpfs rw 0 0
cgroup /sys/fs/cgroup/cpu cgroup rw,cpu,cpuacct 0 0
cgroup /sys/fs/cgroup/freezer cgroup rw,freezer 0 0
cgroup2 /sys/fs/cgroup/unified cgroup2 rw 0 0
";

    fn parse_cgroup_paths(groups: &str, mounts: &str) -> Vec<PathBuf> {
        Hierarchies { groups: groups.into(), mounts: mounts.into() }.killable()
    }

    #[test]
    fn prefers_cgroup_v2() {
        let groups = "3:cpu,cpuacct:/a\n2:freezer:/b/c\n0::/d\n";
        let found = parse_cgroup_paths(groups, MOUNTS);
        let expected = ["/sys/fs/cgroup/unified/d", "/sys/fs/cgroup/freezer/b/c"];
        assert_eq!(found, expected.map(PathBuf::from));
        assert_eq!(parse_cgroup_paths("", MOUNTS), [] as [PathBuf; 0]);
        assert_eq!(
            parse_cgroup_paths("0::/\n", "cgroup2 /c cgroup2 rw 0 0"),
            [PathBuf::from("/c/")]
        );
    }

    /// Starts a process that forks children out of its group, and kills them in each hierarchy
    /// that this machine has.
    #[test]
    fn kills_processes_outside_process_group() {
        for parent in Hierarchies::current().killable() {
            let name = format!("synod-test-{}", crate::random::hex(8).unwrap());
            let group = Cgroup::from_path(parent.join(name));
            if fs::create_dir(group.path()).is_err() {
                continue;
            }
            let (read, write) = crate::spawn::pipe().unwrap();
            let script = "setsid sh -c 'sleep 1000 & wait' & echo started; wait";
            let spawn = SpawnOptions {
                program: "/bin/sh".into(),
                args: vec!["sh".into(), "-c".into(), script.into()],
                environment: std::env::vars_os().collect(),
                directory: "/".into(),
                cgroup: Some(group.clone()),
                dies_with_parent: false,
                credentials: None,
                open_files: None,
                umask: None,
            };
            let output =
                ChildStdio { stdin: None, stdout: write.try_clone().unwrap(), stderr: write };
            let pid = spawn.start(output, None);
            let pid = pid.unwrap();
            let mut line = String::new();
            let mut output = io::BufReader::new(File::from(read));
            io::BufRead::read_line(&mut output, &mut line).unwrap();
            assert!(group.pids().unwrap().contains(&pid));

            group.kill().unwrap();
            // The pipe reaches end of file once all the processes are gone.
            io::copy(&mut output, &mut io::sink()).unwrap();
            let raw = crate::process::to_pid(pid).unwrap();
            rustix::process::waitpid(Some(raw), rustix::process::WaitOptions::empty()).unwrap();
            group.remove_within(Duration::from_secs(20)).unwrap();
            assert_eq!(group.pids().unwrap(), []);
            group.kill().unwrap();
        }
    }
}
