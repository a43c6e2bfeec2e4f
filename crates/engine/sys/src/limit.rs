//! Resource limits.

use std::io;
use std::sync::OnceLock;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// How many files this process might open before it raised that number.
static INITIAL_OPEN_FILES: OnceLock<u64> = OnceLock::new();

/// Raises the number of files this process may open as far as it may without privilege, and
/// returns it. Never lowers it. What [`crate::spawn`] starts is given the number that this process was given.
///
/// # Errors
/// When the system refuses.
pub fn raise_open_files() -> io::Result<u64> {
    let limit = getrlimit(Resource::Nofile);
    let desired = limit.maximum.unwrap_or(1 << 20);
    let current = limit.current.unwrap_or(u64::MAX);
    INITIAL_OPEN_FILES.get_or_init(|| current);
    if current >= desired {
        return Ok(current);
    }
    setrlimit(Resource::Nofile, Rlimit { current: Some(desired), maximum: limit.maximum })?;
    Ok(desired)
}

/// How many files this process may open.
#[must_use]
pub fn open_files() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// How many files a process may open that is none of our own: as many as this one was given. Programs that
/// close every number up to the limit take long with a high one.
#[must_use]
pub fn initial_open_files() -> u64 {
    INITIAL_OPEN_FILES.get().copied().unwrap_or_else(open_files)
}

/// Sets the number of files that this process may open, as far as it may. Makes system calls only.
pub(crate) fn set_open_files(desired: u64) -> io::Result<()> {
    let maximum = getrlimit(Resource::Nofile).maximum;
    let current =
        Some(desired.min(maximum.unwrap_or(u64::MAX))).filter(|desired| *desired < u64::MAX);
    Ok(setrlimit(Resource::Nofile, Rlimit { current, maximum })?)
}

/// Limits how large a file this process and those it starts may write; `None` lifts the soft limit
/// as far as the hard one allows. A write beyond it fails with `EFBIG` where `SIGXFSZ` is ignored.
///
/// # Errors
/// When the limit lies above the hard one.
pub fn limit_file_size(bytes: Option<u64>) -> io::Result<()> {
    let limit = getrlimit(Resource::Fsize);
    let current = bytes.or(limit.maximum);
    Ok(setrlimit(Resource::Fsize, Rlimit { current, maximum: limit.maximum })?)
}

/// As [`limit_file_size`], for another process of the same user.
///
/// # Errors
/// When the process is gone or belongs to someone else.
pub fn limit_file_size_of(pid: u32, bytes: Option<u64>) -> io::Result<()> {
    let pid = crate::process::to_pid(pid)?;
    let maximum = getrlimit(Resource::Fsize).maximum;
    let new = Rlimit { current: bytes.or(maximum), maximum };
    rustix::process::prlimit(Some(pid), Resource::Fsize, new)?;
    Ok(())
}

/// The permissions that this process withholds from new files, where the system tells them.
#[must_use]
pub fn umask() -> Option<u32> {
    // The system call can only read it by changing it, for all threads.
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let mask = status.lines().find_map(|line| line.strip_prefix("Umask:"))?;
    u32::from_str_radix(mask.trim(), 8).ok()
}

pub(crate) fn set_umask(mask: u32) {
    rustix::process::umask(rustix::fs::Mode::from_bits_truncate(mask as _));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn raising_limit_is_idempotent() {
        let first = raise_open_files().unwrap();
        assert!(first >= 256);
        assert_eq!(raise_open_files().unwrap(), first);
    }
}
