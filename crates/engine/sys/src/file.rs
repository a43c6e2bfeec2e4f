//! Atomic file replacement, preallocation and disk checks.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use rustix::io::retry_on_intr;

/// Whether a replaced file must survive a power cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// The file is synced to disk before the call returns.
    Durable,
    /// The file is not synced. Readers still see the replacement atomically.
    Volatile,
}

/// Atomically replaces the file at `path`. Only this user can read the new file.
///
/// # Errors
/// Fails if the disk is full or the directory is missing. The old file is then unchanged.
pub fn replace(path: &Path, bytes: &[u8], durability: Durability) -> io::Result<()> {
    let name = path.file_name().ok_or(io::ErrorKind::InvalidInput)?.to_string_lossy();
    // The process id keeps concurrent writers from sharing a temporary file.
    let temporary = path.with_file_name(format!(".{name}.{}", std::process::id()));
    let written = write(&temporary, bytes, durability).and_then(|()| fs::rename(&temporary, path));
    if written.is_err() {
        let _ = fs::remove_file(&temporary);
    }
    written?;
    match (durability, path.parent()) {
        (Durability::Durable, Some(directory)) => sync_directory(directory),
        _ => Ok(()),
    }
}

/// Makes the entries of `directory` durable.
///
/// # Errors
/// Fails if the directory is missing or the disk fails.
pub fn sync_directory(directory: &Path) -> io::Result<()> {
    let directory = if directory.as_os_str().is_empty() { Path::new(".") } else { directory };
    File::open(directory)?.sync_all()
}

/// Allocates the first `len` bytes of a file, so that later writes neither run out of space nor
/// grow the file. They read as zeros. Without `fallocate` support, only sets the length.
///
/// # Errors
/// Fails if the disk is full or `len` exceeds the file size limit. The file is then truncated to
/// zero, because ext4 and XFS would keep the partial allocation.
pub fn preallocate(file: &File, len: u64) -> io::Result<()> {
    use rustix::fs::{FallocateFlags, fallocate};
    use rustix::io::Errno;

    if len == 0 {
        return Ok(());
    }
    match retry_on_intr(|| fallocate(file, FallocateFlags::empty(), 0, len)) {
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => file.set_len(len),
        Err(error) => {
            // Report the original error even if truncating fails.
            let _ = file.set_len(0);
            Err(error.into())
        }
        Ok(()) => Ok(()),
    }
}

/// Returns whether the file system of `path` has `len` bytes free, or `true` if that is unknown.
#[must_use]
pub fn has_free_space(path: &Path, len: u64) -> bool {
    disk_space(path).is_none_or(|space| space.free >= len)
}

/// Returns whether `directory` is on a tmpfs, and this process can create files in it.
#[must_use]
pub fn is_writable_tmpfs(directory: &Path) -> bool {
    use rustix::fs::{Access, FsWord, access, statfs};

    const TMPFS: FsWord = 0x0102_1994;

    statfs(directory).is_ok_and(|stats| stats.f_type == TMPFS)
        && access(directory, Access::WRITE_OK | Access::EXEC_OK).is_ok()
}

/// The capacity of a file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileSystemSpace {
    /// The bytes available to this user.
    pub free: u64,
    /// The total size in bytes.
    pub size: u64,
}

/// Returns the capacity of the file system of `path`, or `None` if it reports no size.
#[must_use]
pub fn disk_space(path: &Path) -> Option<FileSystemSpace> {
    let stats =
        retry_on_intr(|| rustix::fs::statvfs(path)).ok().filter(|stats| stats.f_blocks > 0)?;
    // Some blocks are reserved for root.
    let free = if rustix::process::geteuid().is_root() { stats.f_bfree } else { stats.f_bavail };
    let [free, size] = [free, stats.f_blocks].map(|blocks| blocks.saturating_mul(stats.f_frsize));
    Some(FileSystemSpace { free, size })
}

/// The alignment of `O_DIRECT` reads, which suits the largest sector size.
const DIRECT_ALIGNMENT: usize = 4096;

/// The size of one `O_DIRECT` read.
const DIRECT_CHUNK_BYTES: usize = 1 << 20;

/// Returns whether the disk has `bytes` at `offset` of the file. Bypasses the page cache, which may
/// hold data whose writeback failed. Returns `None` if direct I/O is unsupported.
///
/// # Errors
/// Fails if the read fails, or if pending writes cannot be flushed.
pub fn is_on_disk(path: &Path, offset: u64, bytes: &[u8]) -> io::Result<Option<bool>> {
    let Some(file) = open_direct(path)? else { return Ok(None) };
    let mut buffer = vec![0; DIRECT_CHUNK_BYTES + DIRECT_ALIGNMENT];
    let aligned = buffer.as_ptr().align_offset(DIRECT_ALIGNMENT);
    let buffer = &mut buffer[aligned..][..DIRECT_CHUNK_BYTES];
    let end = offset + bytes.len() as u64;
    let mut chunk_start = offset / DIRECT_ALIGNMENT as u64 * DIRECT_ALIGNMENT as u64;
    while chunk_start < end {
        let len = match file.read_at(buffer, chunk_start) {
            // Some file systems accept `O_DIRECT` on open but not on read.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => return Ok(None),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            read => read?,
        };
        let (start, stop) = (chunk_start.max(offset), end.min(chunk_start + len as u64));
        let index = |position: u64, from: u64| {
            usize::try_from(position - from).expect("the index is within a buffer")
        };
        if start > stop
            || buffer[index(start, chunk_start)..index(stop, chunk_start)]
                != bytes[index(start, offset)..index(stop, offset)]
        {
            return Ok(Some(false));
        }
        // A short read means end of file.
        if len < DIRECT_CHUNK_BYTES && stop < end {
            return Ok(Some(false));
        }
        chunk_start += len as u64;
    }
    Ok(Some(true))
}

fn open_direct(path: &Path) -> io::Result<Option<File>> {
    let flags = rustix::fs::OFlags::DIRECT.bits().cast_signed();
    match OpenOptions::new().read(true).custom_flags(flags).open(path) {
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(None),
        opened => opened.map(Some),
    }
}

/// On ext4, drops the cached blocks from `offset` to `len` and reallocates them as zeros. After a
/// failed write, ext4 would otherwise treat such a block as written forever, and lose later writes
/// to it. Does nothing on other file systems, which are not known to need this and could run out of
/// space during it.
///
/// # Errors
/// Fails if the disk fails.
pub fn reallocate_range(file: &File, offset: u64, len: u64) -> io::Result<()> {
    use rustix::fs::{FallocateFlags, fallocate, fstatfs};
    use rustix::io::Errno;

    /// ext2 and ext3 share this magic number, but do not support `fallocate`.
    const EXT4: rustix::fs::FsWord = 0xef53;

    if offset >= len || retry_on_intr(|| fstatfs(file))?.f_type != EXT4 {
        return Ok(());
    }
    match retry_on_intr(|| fallocate(file, FallocateFlags::ZERO_RANGE, offset, len - offset)) {
        Err(Errno::OPNOTSUPP) => Ok(()),
        result => Ok(result?),
    }
}

/// Returns whether a read error means that the requested bytes are lost. The rest of the file may
/// be intact. Other errors imply nothing about the data.
#[must_use]
pub fn is_corruption(error: &io::Error) -> bool {
    use rustix::io::Errno;

    // The last three report a failed file system checksum.
    let codes = [Errno::IO, Errno::NODATA, Errno::BADMSG, Errno::ILSEQ, Errno::UCLEAN];
    Errno::from_io_error(error).is_some_and(|errno| codes.contains(&errno))
}

fn write(path: &Path, bytes: &[u8], durability: Durability) -> io::Result<()> {
    let mut file =
        OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path)?;
    file.write_all(bytes)?;
    match durability {
        Durability::Durable => file.sync_all(),
        Durability::Volatile => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn preallocated_bytes_are_zeros() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("segment");
        preallocate(&File::create(&path).unwrap(), 10_000).unwrap();
        assert_eq!(fs::read(&path).unwrap(), vec![0; 10_000]);
    }

    #[test]
    fn checks_free_space() {
        let dir = tempfile::tempdir().unwrap();
        assert!(has_free_space(dir.path(), 1));
        assert!(!has_free_space(dir.path(), u64::MAX));
    }

    #[test]
    fn compares_bytes_with_direct_io() {
        // Use the source directory, because the temp directory may be a tmpfs.
        let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let path = dir.path().join("segment");
        let bytes: Vec<u8> = (0..3_000_000_u32).map(|position| (position / 7) as u8).collect();
        fs::write(&path, &bytes).unwrap();
        for (start, end) in [(0, 0), (0, 10), (5000, 5001), (4095, 2_100_000), (0, bytes.len())] {
            let is_on_disk = |bytes: &[u8]| is_on_disk(&path, start as u64, bytes).unwrap();
            let mut other = bytes[start..end].to_vec();
            // Not every file system supports direct I/O.
            assert_ne!(is_on_disk(&other), Some(false), "{start} to {end}");
            if let Some(last) = other.last_mut() {
                *last ^= 1;
                assert_ne!(is_on_disk(&other), Some(true), "{start} to {end}");
                other.extend_from_slice(&bytes);
                assert_ne!(is_on_disk(&other), Some(true), "past the end");
            }
        }
    }

    #[test]
    fn reallocation_keeps_prefix_and_length() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("segment");
        fs::write(&path, vec![7; 20_000]).unwrap();
        let file = OpenOptions::new().write(true).open(&path).unwrap();
        reallocate_range(&file, 8192, 20_000).unwrap();
        reallocate_range(&file, 30_000, 20_000).unwrap();
        let found = fs::read(&path).unwrap();
        assert_eq!((found.len(), &found[..8192]), (20_000, &[7; 8192][..]));
        assert!(found[8192..].iter().all(|byte| *byte == found[8192]));
    }

    #[test]
    fn replacing_leaves_one_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("record");
        replace(&path, b"one", Durability::Volatile).unwrap();
        replace(&path, b"two", Durability::Durable).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"two");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
        assert!(replace(&dir.path().join("no/record"), b"", Durability::Durable).is_err());
    }
}
