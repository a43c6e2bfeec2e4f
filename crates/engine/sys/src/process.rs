//! Inspects and signals processes, safely against pid reuse.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::process::{Pid, PidfdFlags, pidfd_open, pidfd_send_signal};

use crate::signal::Signal;

/// A process, identified by its pid and start time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Process {
    pub pid: u32,
    /// The start time in clock ticks since boot, which distinguishes processes with the same pid.
    pub start: u64,
}

impl Process {
    /// Returns the running process with this pid, if any.
    #[must_use]
    pub fn find(pid: u32) -> Option<Self> {
        stat(pid).filter(|stat| !has_exited(stat)).map(|stat| Self { pid, start: stat.start })
    }

    /// Returns the current process.
    ///
    /// # Errors
    /// Fails if `/proc` is not mounted.
    pub fn current() -> io::Result<Self> {
        Self::find(std::process::id()).ok_or_else(|| io::Error::other("/proc is not mounted"))
    }

    /// Returns whether the process is still running. A zombie is not.
    #[must_use]
    pub fn is_running(&self) -> bool {
        Self::find(self.pid) == Some(*self)
    }

    /// Sends a signal. Returns `false` if the process is gone.
    ///
    /// # Errors
    /// Fails with `PermissionDenied` if the process belongs to another user.
    pub fn signal(&self, signal: Signal) -> io::Result<bool> {
        let watch = match ExitWatch::open(*self) {
            Ok(watch) => watch,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
            Err(error) => return Err(error),
        };
        watch.signal(signal)
    }
}

/// A process in the tree returned by [`descendants`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Descendant {
    pub process: Process,
    /// The id of its parent.
    pub parent: u32,
    /// Its process group.
    pub group: u32,
}

/// A pidfd, which becomes readable when its process exits.
#[derive(Debug)]
pub struct ExitWatch {
    descriptor: OwnedFd,
}

impl ExitWatch {
    /// Opens a pidfd for `process`.
    ///
    /// # Errors
    /// Fails with `NotFound` if the process has exited.
    pub fn open(process: Process) -> io::Result<Self> {
        let to_error = |errno| match errno {
            rustix::io::Errno::SRCH => io::ErrorKind::NotFound.into(),
            other => io::Error::from(other),
        };
        let descriptor = pidfd_open(to_pid(process.pid)?, PidfdFlags::empty()).map_err(to_error)?;
        // The id may have been reused before the descriptor was opened, but not since.
        if !process.is_running() {
            return Err(io::ErrorKind::NotFound.into());
        }
        Ok(Self { descriptor })
    }

    /// Sends a signal. Returns `false` if the process is gone.
    ///
    /// # Errors
    /// Fails with `PermissionDenied` if the process belongs to another user.
    pub fn signal(&self, signal: Signal) -> io::Result<bool> {
        match pidfd_send_signal(&self.descriptor, to_rustix(signal)) {
            Ok(()) => Ok(true),
            Err(rustix::io::Errno::SRCH) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }
}

impl AsFd for ExitWatch {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.descriptor.as_fd()
    }
}

/// Signals a process group. Returns `false` if the group is empty.
///
/// # Errors
/// Fails with `InvalidInput` if the id is invalid, or with `PermissionDenied` if all members belong
/// to another user.
pub fn signal_group(group: u32, signal: Signal) -> io::Result<bool> {
    match rustix::process::kill_process_group(to_pid(group)?, to_rustix(signal)) {
        Ok(()) => Ok(true),
        Err(rustix::io::Errno::SRCH) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Returns the descendants of `pid` in breadth-first order.
#[must_use]
pub fn descendants(pid: u32) -> Vec<Descendant> {
    let mut children: BTreeMap<u32, Vec<Descendant>> = BTreeMap::new();
    for pid in pids() {
        if let Some(stat) = stat(pid).filter(|stat| !has_exited(stat)) {
            let process = Process { pid, start: stat.start };
            let found = Descendant { process, parent: stat.parent, group: stat.group };
            children.entry(stat.parent).or_default().push(found);
        }
    }
    let mut found = children.remove(&pid).unwrap_or_default();
    let mut next = 0;
    while let Some(entry) = found.get(next) {
        found.extend(children.remove(&entry.process.pid).unwrap_or_default());
        next += 1;
    }
    found
}

/// Returns whether a process has installed a handler for `signal`.
#[must_use]
pub fn has_handler(pid: u32, signal: Signal) -> bool {
    let text = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let caught = text.lines().find_map(|line| line.strip_prefix("SigCgt:"));
    let caught = caught.and_then(|set| u64::from_str_radix(set.trim(), 16).ok());
    caught.is_some_and(|set| set >> (signal.get() - 1) & 1 == 1)
}

/// Returns a process's total context switches, or `None` if any of its threads is busy. Two equal
/// results mean that the process did not run in between.
#[must_use]
pub fn context_switches_if_idle(pid: u32) -> Option<u64> {
    let mut total = 0;
    for thread in fs::read_dir(format!("/proc/{pid}/task")).ok()? {
        let text = fs::read_to_string(thread.ok()?.path().join("status")).ok()?;
        let field = |name| {
            text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).map(str::trim)
        };
        // `D` counts as busy, because the thread may be waiting for a slow disk.
        if field("State")?.starts_with(['R', 'D']) {
            return None;
        }
        for switches in ["voluntary_ctxt_switches", "nonvoluntary_ctxt_switches"] {
            total += field(switches)?.parse::<u64>().ok()?;
        }
    }
    Some(total)
}

/// Returns a process's `comm`, which defaults to the first 15 bytes of its program name.
#[must_use]
pub fn name(pid: u32) -> Option<String> {
    Some(fs::read_to_string(format!("/proc/{pid}/comm")).ok()?.trim().to_owned())
}

/// Returns the file name of a process's executable, which for a script is the interpreter. Requires
/// permission to inspect the process.
#[must_use]
pub fn program(pid: u32) -> Option<String> {
    let file = fs::read_link(format!("/proc/{pid}/exe")).ok()?;
    Some(file.file_name()?.to_string_lossy().into_owned())
}

/// Returns the files that a process has open for writing. Requires permission to inspect the
/// process.
#[must_use]
pub fn written_files(pid: u32) -> Vec<PathBuf> {
    /// The mask of the access mode in a descriptor's flags. Mode 0 is read-only.
    const O_ACCMODE: u32 = 3;
    let open = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    let written = open.filter_map(|entry| {
        let number = entry.file_name().into_string().ok()?;
        let fdinfo = fs::read_to_string(format!("/proc/{pid}/fdinfo/{number}")).ok()?;
        let flags = fdinfo.lines().find_map(|line| line.strip_prefix("flags:"))?;
        let flags = u32::from_str_radix(flags.trim(), 8).ok()?;
        let is_file = fs::metadata(entry.path()).is_ok_and(|file| file.is_file());
        let path = fs::read_link(entry.path()).ok()?;
        // Skip deleted files.
        (is_file && flags & O_ACCMODE != 0 && path.exists()).then_some(path)
    });
    written.collect()
}

/// Returns the machine's boot id, if available. Process ids repeat across boots.
#[must_use]
pub fn boot_id() -> Option<String> {
    let id = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    Some(id.trim().to_owned())
}

/// Returns this user's processes whose initial environment contains `entry`, such as `KEY=value`.
/// Children inherit the environment, so this also finds descendants that left their group and lost
/// their parent.
#[must_use]
pub fn find_by_environment(entry: &str) -> Vec<Process> {
    let has_entry = |pid: &u32| {
        let environment = fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
        environment.split(|&byte| byte == 0).any(|pair| pair == entry.as_bytes())
    };
    pids().filter(has_entry).filter_map(Process::find).collect()
}

/// Returns a variable from a process's initial environment, if this user can read it.
#[must_use]
pub fn env_var(pid: u32, name: &str) -> Option<String> {
    let environment = fs::read(format!("/proc/{pid}/environ")).ok()?;
    let mut pairs = environment.split(|&byte| byte == 0);
    let value = pairs.find_map(|pair| pair.strip_prefix(name.as_bytes())?.strip_prefix(b"="));
    Some(String::from_utf8_lossy(value?).into_owned())
}

/// Returns the number of OOM kills since boot, if available.
#[must_use]
pub fn out_of_memory_kills() -> Option<u64> {
    let text = fs::read_to_string("/proc/vmstat").ok()?;
    let count = text.lines().find_map(|line| line.strip_prefix("oom_kill "))?;
    count.trim().parse().ok()
}

pub(crate) fn find_socket_owner(inode: u64) -> Option<u32> {
    pids().find(|pid| sockets(*pid).contains(&inode))
}

/// Returns the inodes of a process's open sockets.
pub(crate) fn sockets(pid: u32) -> Vec<u64> {
    let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    let inode = |target: PathBuf| {
        target.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?.parse().ok()
    };
    descriptors.filter_map(|entry| fs::read_link(entry.path()).ok().and_then(inode)).collect()
}

/// Returns the processes that hold an `flock` on the file. Having it open is not enough.
pub(crate) fn find_lock_holders(path: &Path) -> Vec<u32> {
    let Ok(file) = fs::metadata(path) else { return Vec::new() };
    let holds = |pid: &u32| {
        let descriptors = fs::read_dir(format!("/proc/{pid}/fd"));
        descriptors.into_iter().flatten().flatten().any(|descriptor| {
            let is_path = fs::read_link(descriptor.path()).is_ok_and(|target| target.is_absolute());
            let is_same_file = is_path
                && fs::metadata(descriptor.path())
                    .is_ok_and(|found| (found.dev(), found.ino()) == (file.dev(), file.ino()));
            let fdinfo = Path::new("/proc").join(pid.to_string()).join("fdinfo");
            is_same_file
                && fs::read_to_string(fdinfo.join(descriptor.file_name()))
                    .is_ok_and(|fdinfo| fdinfo.contains("FLOCK"))
        })
    };
    pids().filter(holds).collect()
}

pub(crate) fn to_pid(pid: u32) -> io::Result<Pid> {
    // Ids 0 and 1 mean "my group" and init in kill(2); neither is ever ours to signal.
    let number = i32::try_from(pid).ok().filter(|&number| number > 1);
    number.and_then(Pid::from_raw).ok_or_else(|| io::ErrorKind::InvalidInput.into())
}

fn to_rustix(signal: Signal) -> rustix::process::Signal {
    // SAFETY: a `Signal` is always in 1..=64, which is within libc's range. The few signals that
    // libc reserves are only sent here, never handled.
    unsafe { rustix::process::Signal::from_raw_unchecked(signal.get()) }
}

/// Fields of `/proc/<pid>/stat`.
struct ProcessStat {
    state: u8,
    parent: u32,
    group: u32,
    start: u64,
}

fn stat(pid: u32) -> Option<ProcessStat> {
    let text = fs::read(format!("/proc/{pid}/stat")).ok()?;
    // The parenthesized name may itself contain parentheses and spaces.
    let after_name = text.iter().rposition(|&byte| byte == b')')? + 1;
    let rest = std::str::from_utf8(&text[after_name..]).ok()?;
    let mut fields = rest.split_ascii_whitespace();
    let state = *fields.next()?.as_bytes().first()?;
    let parent = fields.next()?.parse().ok()?;
    let group = fields.next()?.parse().ok()?;
    // Field 22 of proc_pid_stat(5); the group was field 5.
    let start = fields.nth(16)?.parse().ok()?;
    Some(ProcessStat { state, parent, group, start })
}

fn has_exited(stat: &ProcessStat) -> bool {
    matches!(stat.state, b'Z' | b'X')
}

fn pids() -> impl Iterator<Item = u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn zombie_is_not_running() {
        let mut child = Command::new("sleep").arg("1000").spawn().unwrap();
        let process = Process::find(child.id()).unwrap();
        let watch = ExitWatch::open(process).unwrap();
        assert!(process.is_running());
        assert!(process.signal(Signal::KILL).unwrap());
        crate::poll::wait(&[crate::poll::PollInterest::read(watch.as_fd())], None).unwrap();
        assert!(!process.is_running());
        child.wait().unwrap();
        assert!(!process.signal(Signal::KILL).unwrap());
        assert_eq!(ExitWatch::open(process).unwrap_err().kind(), io::ErrorKind::NotFound);
    }

    #[test]
    fn stopped_process_is_idle() {
        let mut child = Command::new("sh").args(["-c", "while :; do :; done"]).spawn().unwrap();
        let process = Process::find(child.id()).unwrap();
        while context_switches_if_idle(process.pid).is_some() {}
        process.signal(Signal::parse("STOP").unwrap()).unwrap();
        let total =
            std::iter::repeat_with(|| context_switches_if_idle(process.pid)).find(Option::is_some);
        assert_eq!(total, Some(context_switches_if_idle(process.pid)));
        process.signal(Signal::KILL).unwrap();
        child.wait().unwrap();
    }

    #[test]
    fn start_time_distinguishes_processes() {
        let me = Process::current().unwrap();
        let other = Process { start: me.start + 1, ..me };
        assert!(me.is_running());
        assert!(!other.is_running());
        assert!(!other.signal(Signal::KILL).unwrap());
    }

    #[test]
    fn never_signals_init_or_invalid_pids() {
        for pid in [0, 1, u32::MAX] {
            assert!(signal_group(pid, Signal::TERM).is_err());
        }
    }

    #[test]
    fn finds_processes_by_ancestry_and_environment() {
        let entry = format!("SYNOD_SYS_TEST={}", crate::random::hex(8).unwrap());
        let (key, value) = entry.split_once('=').unwrap();
        let mut child = Command::new("sh")
            .args(["-c", "sleep 1000 & echo $!; wait"])
            .env(key, value)
            .stdout(std::process::Stdio::piped())
            .spawn()
            .unwrap();
        let mut line = String::new();
        let mut output = io::BufReader::new(child.stdout.take().unwrap());
        io::BufRead::read_line(&mut output, &mut line).unwrap();
        let grandchild = Process::find(line.trim().parse().unwrap()).unwrap();

        let all = descendants(std::process::id());
        let found = all.iter().find(|entry| entry.process == grandchild).unwrap();
        assert_eq!((found.parent, descendants(child.id())), (child.id(), vec![*found]));
        let child_entry = all.iter().find(|entry| entry.process.pid == child.id()).unwrap();
        assert_eq!((child_entry.parent, child_entry.group), (std::process::id(), found.group));
        assert!(program(std::process::id()).unwrap().starts_with("synod_sys"));
        assert_eq!(name(child.id()).unwrap(), "sh");
        let marked = find_by_environment(&entry);
        assert!(marked.contains(&grandchild) && marked.len() == 2, "{marked:?}");

        grandchild.signal(Signal::KILL).unwrap();
        child.wait().unwrap();
        assert!(out_of_memory_kills().is_some());
    }
}
