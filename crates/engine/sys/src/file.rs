//! Files that are there whole or not at all.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use rustix::io::retry_on_intr;

/// Whether a replaced file must outlive a power cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// Written through to the disk before this returns.
    Durable,
    /// Left to the kernel; whole all the same for every reader.
    Volatile,
}

/// Puts `bytes` at `path`, readable by this user only: a reader finds the old file or the new one.
///
/// # Errors
/// When the disk is full or the directory is missing; the old file stays then.
pub fn replace(path: &Path, bytes: &[u8], durability: Durability) -> io::Result<()> {
    let name = path.file_name().ok_or(io::ErrorKind::InvalidInput)?.to_string_lossy();
    // The process id keeps two writers of one name apart.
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

/// Makes the names in `directory` outlive a power cut.
///
/// # Errors
/// When the directory is missing or the disk fails.
pub fn sync_directory(directory: &Path) -> io::Result<()> {
    let directory = if directory.as_os_str().is_empty() { Path::new(".") } else { directory };
    File::open(directory)?.sync_all()
}

/// Reserves the first `len` bytes of a file on disk, so that writing them later neither runs out of
/// space nor grows the file. They read as zeros. File systems that can't reserve only set the
/// length.
///
/// # Errors
/// When the disk is full, or the file would be larger than this process may write. The file is empty
/// then: what ext4 and XFS have reserved until there was no more, others may need.
pub fn preallocate(file: &File, len: u64) -> io::Result<()> {
    use rustix::fs::{FallocateFlags, fallocate};
    use rustix::io::Errno;

    if len == 0 {
        return Ok(());
    }
    match retry_on_intr(|| fallocate(file, FallocateFlags::empty(), 0, len)) {
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => file.set_len(len),
        Err(error) => {
            // The first error says more than another one here.
            let _ = file.set_len(0);
            Err(error.into())
        }
        Ok(()) => Ok(()),
    }
}

/// Whether the file system below `path` has room for so many more bytes, as far as it tells.
#[must_use]
pub fn has_free_space(path: &Path, len: u64) -> bool {
    disk_space(path).is_none_or(|space| space.free >= len)
}

/// The bytes of a file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileSystemSpace {
    /// How many can still be written by this user.
    pub free: u64,
    /// How many there are.
    pub size: u64,
}

/// How much room the file system of `path` has. `None` where it does not tell, as some have no idea of their size.
#[must_use]
pub fn disk_space(path: &Path) -> Option<FileSystemSpace> {
    let stats =
        retry_on_intr(|| rustix::fs::statvfs(path)).ok().filter(|stats| stats.f_blocks > 0)?;
    // The rest is kept back for root.
    let free = if rustix::process::geteuid().is_root() { stats.f_bfree } else { stats.f_bavail };
    let [free, size] = [free, stats.f_blocks].map(|blocks| blocks.saturating_mul(stats.f_frsize));
    Some(FileSystemSpace { free, size })
}

/// How reads past the kernel's cache are to be aligned: what the largest sectors ask for.
const DIRECT_ALIGNMENT: usize = 4096;

/// Bytes read past the cache at a time.
const DIRECT_CHUNK_BYTES: usize = 1 << 20;

/// Whether the disk has these bytes at `offset` of the file, as it says itself: the kernel's cache also
/// holds what it once failed to write. `None` where the file system can't tell.
///
/// # Errors
/// When the disk can't read them, or the kernel can't write what is still to be written.
pub fn is_on_disk(path: &Path, offset: u64, bytes: &[u8]) -> io::Result<Option<bool>> {
    let Some(file) = open_direct(path)? else { return Ok(None) };
    let mut buffer = vec![0; DIRECT_CHUNK_BYTES + DIRECT_ALIGNMENT];
    let aligned = buffer.as_ptr().align_offset(DIRECT_ALIGNMENT);
    let buffer = &mut buffer[aligned..][..DIRECT_CHUNK_BYTES];
    let end = offset + bytes.len() as u64;
    let mut chunk_start = offset / DIRECT_ALIGNMENT as u64 * DIRECT_ALIGNMENT as u64;
    while chunk_start < end {
        let len = match file.read_at(buffer, chunk_start) {
            // The file system opened the file so, and can't read it so.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => return Ok(None),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            read => read?,
        };
        let (start, stop) = (chunk_start.max(offset), end.min(chunk_start + len as u64));
        let index = |position: u64, from: u64| {
            usize::try_from(position - from).expect("within what is in memory")
        };
        if start > stop
            || buffer[index(start, chunk_start)..index(stop, chunk_start)]
                != bytes[index(start, offset)..index(stop, offset)]
        {
            return Ok(Some(false));
        }
        // A short read ends where the file does.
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

/// Has ext4 forget what it has cached of the blocks from `offset` to `len`, and reserve them anew: they
/// read as zeros. Where it once failed to write such a block, it would otherwise take the block for written
/// for ever, and lose what is written there later. Other file systems are not known to need it, and could
/// run out of room meanwhile: their files are left alone.
///
/// # Errors
/// When the disk fails.
pub fn reallocate_range(file: &File, offset: u64, len: u64) -> io::Result<()> {
    use rustix::fs::{FallocateFlags, fallocate, fstatfs};
    use rustix::io::Errno;

    /// Also that of ext2 and ext3, which reserve nothing.
    const EXT4: rustix::fs::FsWord = 0xef53;

    if offset >= len || retry_on_intr(|| fstatfs(file))?.f_type != EXT4 {
        return Ok(());
    }
    match retry_on_intr(|| fallocate(file, FallocateFlags::ZERO_RANGE, offset, len - offset)) {
        Err(Errno::OPNOTSUPP) => Ok(()),
        result => Ok(result?),
    }
}

/// Whether an error of reading says that the disk or the file system has lost the bytes: others of the
/// file may be well. Everything else says nothing about what is there.
#[must_use]
pub fn is_corruption(error: &io::Error) -> bool {
    use rustix::io::Errno;

    // The last three: a checksum of the file system's own is wrong.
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
        // The folder of the build: temporary ones may lie in memory, which has no disk.
        let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let path = dir.path().join("segment");
        let bytes: Vec<u8> = (0..3_000_000_u32).map(|position| (position / 7) as u8).collect();
        fs::write(&path, &bytes).unwrap();
        for (start, end) in [(0, 0), (0, 10), (5000, 5001), (4095, 2_100_000), (0, bytes.len())] {
            let is_on_disk = |bytes: &[u8]| is_on_disk(&path, start as u64, bytes).unwrap();
            let mut other = bytes[start..end].to_vec();
            // Not every file system can tell.
            assert_ne!(is_on_disk(&other), Some(false), "{start} to {end}");
            if let Some(last) = other.last_mut() {
                *last ^= 1;
                assert_ne!(is_on_disk(&other), Some(true), "{start} to {end}");
                other.extend_from_slice(&bytes);
                assert_ne!(is_on_disk(&other), Some(true), "behind the end");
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
