//! What tells a file from its copies.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;

/// A rename keeps both numbers. A copy may get the same inode, but not the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileIdentity {
    pub inode: u64,
    /// Nanoseconds since the Unix epoch; `None` where the file system does not keep the time.
    pub time_ns: Option<u64>,
}

impl FileIdentity {
    /// # Errors
    /// When the file system does not answer.
    pub fn from_file(file: &File) -> io::Result<Self> {
        Ok(Self { inode: file.metadata()?.ino(), time_ns: time_ns(file) })
    }

    /// Whether both may be of one file. A time that only one of them has says nothing.
    #[must_use]
    pub fn matches(self, other: Self) -> bool {
        let times = self.time_ns.zip(other.time_ns);
        self.inode == other.inode && times.is_none_or(|(own, other)| own == other)
    }
}

/// The standard library does not ask for it under musl.
fn time_ns(file: &File) -> Option<u64> {
    use rustix::fs::{AtFlags, StatxFlags, statx};

    let stat = statx(file, "", AtFlags::EMPTY_PATH, StatxFlags::BTIME).ok()?;
    let is_supported = stat.stx_mask & StatxFlags::BTIME.bits() != 0;
    let seconds = u64::try_from(stat.stx_btime.tv_sec).ok().filter(|_| is_supported)?;
    seconds.checked_mul(1_000_000_000)?.checked_add(stat.stx_btime.tv_nsec.into())
}
