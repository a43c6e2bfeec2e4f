//! Resource limits.

use std::io;
use std::sync::OnceLock;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The open file limit before this process raised it.
static INITIAL_OPEN_FILES: OnceLock<u64> = OnceLock::new();

/// Raises the soft open file limit to the hard limit and returns it. Never lowers it. Children
/// started by [`crate::spawn`] get the initial limit.
///
/// # Errors
/// Fails if `setrlimit` fails.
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

/// Returns the soft open file limit.
#[must_use]
pub fn open_files() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// Returns the open file limit that this process started with, for use by other programs. A high
/// limit slows down programs that close every descriptor up to it.
#[must_use]
pub fn initial_open_files() -> u64 {
    INITIAL_OPEN_FILES.get().copied().unwrap_or_else(open_files)
}

/// Sets the soft open file limit, capped at the hard limit. Makes only system calls, so it is safe
/// between fork and exec.
pub(crate) fn set_open_files(desired: u64) -> io::Result<()> {
    let maximum = getrlimit(Resource::Nofile).maximum;
    let current =
        Some(desired.min(maximum.unwrap_or(u64::MAX))).filter(|desired| *desired < u64::MAX);
    Ok(setrlimit(Resource::Nofile, Rlimit { current, maximum })?)
}

/// Sets the soft file size limit of this process and its future children. `None` raises it to the
/// hard limit. Writes beyond it fail with `EFBIG` if `SIGXFSZ` is ignored.
///
/// # Errors
/// Fails if `bytes` exceeds the hard limit.
pub fn limit_file_size(bytes: Option<u64>) -> io::Result<()> {
    let limit = getrlimit(Resource::Fsize);
    let current = bytes.or(limit.maximum);
    Ok(setrlimit(Resource::Fsize, Rlimit { current, maximum: limit.maximum })?)
}

/// Like [`limit_file_size`], for another process of the same user.
///
/// # Errors
/// Fails if the process is gone or belongs to another user.
pub fn limit_file_size_of(pid: u32, bytes: Option<u64>) -> io::Result<()> {
    let pid = crate::process::to_pid(pid)?;
    let maximum = getrlimit(Resource::Fsize).maximum;
    let new = Rlimit { current: bytes.or(maximum), maximum };
    rustix::process::prlimit(Some(pid), Resource::Fsize, new)?;
    Ok(())
}

/// Returns this process's umask, if `/proc` reports it.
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
