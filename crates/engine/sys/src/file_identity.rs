//! Distinguishes a file from its copies.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;

/// A file's inode and creation time. A rename keeps both. A copy may get the same inode, but not
/// the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileIdentity {
    pub inode: u64,
    /// The creation time in nanoseconds since the Unix epoch; `None` if the file system does not
    /// record it.
    pub created_ns: Option<u64>,
}

impl FileIdentity {
    /// # Errors
    /// Fails if the file's metadata cannot be read.
    pub fn from_file(file: &File) -> io::Result<Self> {
        Ok(Self { inode: file.metadata()?.ino(), created_ns: creation_time_ns(file) })
    }

    /// Returns whether both may identify the same file. The times are compared only if both are
    /// known.
    #[must_use]
    pub fn matches(self, other: Self) -> bool {
        let times = self.created_ns.zip(other.created_ns);
        self.inode == other.inode && times.is_none_or(|(own, other)| own == other)
    }
}

/// Returns the creation time. Calls `statx` directly, because the standard library does not under
/// musl.
fn creation_time_ns(file: &File) -> Option<u64> {
    use rustix::fs::{AtFlags, StatxFlags, statx};

    let stat = statx(file, "", AtFlags::EMPTY_PATH, StatxFlags::BTIME).ok()?;
    let is_supported = stat.stx_mask & StatxFlags::BTIME.bits() != 0;
    let seconds = u64::try_from(stat.stx_btime.tv_sec).ok().filter(|_| is_supported)?;
    seconds.checked_mul(1_000_000_000)?.checked_add(stat.stx_btime.tv_nsec.into())
}
