//! Unpacks an untrusted tar archive.
//!
//! Each entry's directory is opened with `RESOLVE_IN_ROOT`, and its last component is never
//! followed, so no path or link leads out of the destination.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, BufReader, Read, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use rustix::fs::{
    AtFlags, FileType, Gid, Mode, OFlags, ResolveFlags, Timespec, Timestamps, Uid, XattrFlags,
    chmodat, chownat, fchmod, fsetxattr, futimens, linkat, mkdirat, mknodat, openat, openat2,
    statat, symlinkat, unlinkat, utimensat,
};
use rustix::io::Errno;
use tar::{Archive, Entry, EntryType};

use crate::error::at;
use crate::stream::{BUFFER_BYTES, BYTES_MAX};

const BLOCK_BYTES: u64 = 512;
const ENTRIES_MAX: usize = 2_000_000;
const PATH_DEPTH_MAX: usize = 256;
/// The disk space that the store leaves free.
const RESERVED_BYTES: u64 = 256 << 20;
/// The disk space that an entry is assumed to take beside its content.
const ENTRY_BYTES: u64 = 4096;
/// The most bytes of headers before an entry, which the tar reader holds in memory.
const HEADER_BYTES_MAX: u64 = 1 << 20;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ArchiveKind {
    /// Files that will belong to the current user.
    Plain,
    /// An image layer, with owners, extended attributes and whiteouts.
    Layer,
    /// The data of a service, of any size. Only root keeps the owners.
    Data,
}

/// Unpacks `input` into an existing directory, and reads it to its end.
pub(crate) fn unpack(
    input: &mut dyn Read,
    destination: &Path,
    kind: ArchiveKind,
) -> io::Result<()> {
    let mut input = BufReader::with_capacity(BUFFER_BYTES, input);
    let allowance = std::cell::Cell::new(HEADER_BYTES_MAX);
    let reader = LimitedReader { input: &mut input, allowance: &allowance, position: 0 };
    let mut archive = Archive::new(reader);
    let root = File::open(destination).map_err(at(destination))?.into();
    let mut tree = Tree { root, kind, directories: Vec::new(), buffer: vec![0; BUFFER_BYTES] };
    let mut total = 0_u64;
    for (index, entry) in archive.entries()?.enumerate() {
        let mut entry = entry?;
        let size = entry.size().saturating_add(ENTRY_BYTES);
        total = total.saturating_add(size);
        if kind != ArchiveKind::Data && (total > BYTES_MAX || index == ENTRIES_MAX) {
            return Err(io::Error::other("the archive exceeds 32 GiB or two million entries"));
        }
        if entry.header().entry_type().is_pax_global_extensions() {
            continue;
        }
        ensure_space(destination, size)?;
        allowance.set(size);
        let path = entry.path()?.into_owned();
        tree.add(&path, &mut entry).map_err(at(&path))?;
        allowance.set(HEADER_BYTES_MAX);
    }
    for (path, times) in &tree.directories {
        // A later entry may have replaced the directory.
        if let Ok(directory) = open_directory(&tree.root, path) {
            futimens(directory, times)?;
        }
    }
    // The tar reader consumes only the first of the two blocks that end an archive.
    if io::copy(&mut input, &mut io::sink())? < BLOCK_BYTES && kind == ArchiveKind::Data {
        return Err(io::Error::other("the archive is truncated"));
    }
    Ok(())
}

pub(crate) const DISK_FULL: &str = "the disk is almost full";

/// Fails if `size` more bytes would nearly fill the disk.
pub(crate) fn ensure_space(directory: &Path, size: u64) -> io::Result<()> {
    if synod_sys::file::has_free_space(directory, size + RESERVED_BYTES) {
        return Ok(());
    }
    Err(io::Error::other(format!("{DISK_FULL}; try `synod image prune --all`")))
}

/// Fails once the tar reader has consumed more than the caller allows.
struct LimitedReader<'a> {
    input: &'a mut dyn Read,
    allowance: &'a std::cell::Cell<u64>,
    position: u64,
}

impl Read for LimitedReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut count = self.input.read(buffer)?;
        if count == 0 {
            // `umoci insert` does not pad the last block. Digests reveal a real truncation.
            let padding = self.position.next_multiple_of(BLOCK_BYTES) - self.position;
            count = io::repeat(0).take(padding).read(buffer)?;
        }
        self.position += count as u64;
        let left = self.allowance.get().checked_sub(count as u64);
        self.allowance.set(left.ok_or_else(|| io::Error::other("a tar header exceeds 1 MiB"))?);
        Ok(count)
    }
}

type TarEntry<'a, 'b> = Entry<'a, LimitedReader<'b>>;

struct Tree {
    root: OwnedFd,
    kind: ArchiveKind,
    /// The times of directories, which are set after their contents are written.
    directories: Vec<(PathBuf, Timestamps)>,
    buffer: Vec<u8>,
}

impl Tree {
    fn add(&mut self, path: &Path, entry: &mut TarEntry) -> io::Result<()> {
        let Some((directory, name)) = split(path)? else { return Ok(()) };
        let parent = self.create_directory(directory)?;
        if let (ArchiveKind::Layer, Some(hidden)) =
            (self.kind, name.as_bytes().strip_prefix(b".wh."))
        {
            return add_whiteout(&parent, OsStr::from_bytes(hidden));
        }
        let kind = entry.header().entry_type();
        let target = entry.link_name()?.unwrap_or_default().into_owned();
        let existing = clear(&parent, name, kind.is_dir())?;
        let mut file = None;
        match kind {
            EntryType::Directory => {
                if existing != Some(FileType::Directory) {
                    mkdirat(&parent, name, Mode::RWXU)?;
                }
                if existing == Some(FileType::CharacterDevice) {
                    make_opaque(&open_directory(&parent, Path::new(name))?)?;
                }
            }
            EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
                file = Some(self.write_file(&parent, name, entry)?);
            }
            EntryType::Symlink => symlinkat(&target, &parent, name)?,
            EntryType::Link => {
                let (directory, target) = split(&target)?.ok_or(Errno::INVAL)?;
                let directory = open_directory(&self.root, directory)?;
                return Ok(linkat(directory, target, &parent, name, AtFlags::empty())?);
            }
            EntryType::Fifo => mknodat(&parent, name, FileType::Fifo, Mode::RWXU, 0)?,
            // The runtime provides the devices.
            _ => return Ok(()),
        }
        let header = entry.header();
        let mut mode = header.mode()?;
        match self.kind {
            ArchiveKind::Data if !rustix::process::geteuid().is_root() => {
                mode |= if kind.is_dir() { 0o700 } else { 0 };
            }
            ArchiveKind::Data | ArchiveKind::Layer => set_owner(&parent, name, header)?,
            ArchiveKind::Plain => mode = mode & 0o755 | if kind.is_dir() { 0o700 } else { 0o400 },
        }
        if !kind.is_symlink() {
            chmodat(&parent, name, Mode::from_raw_mode(mode), AtFlags::empty())?;
        }
        let time = Timespec { tv_sec: header.mtime().unwrap_or(0).cast_signed(), tv_nsec: 0 };
        let times = Timestamps { last_access: time, last_modification: time };
        match (self.kind, file) {
            // Servers derive `ETag` from a file's time, which must differ between two artifacts.
            (ArchiveKind::Plain, _) => return Ok(()),
            (_, Some(file)) => set_attributes(&file, entry)?,
            (_, None) => {}
        }
        if kind.is_dir() {
            self.directories.push((path.to_owned(), times));
            return Ok(());
        }
        Ok(utimensat(&parent, name, &times, AtFlags::SYMLINK_NOFOLLOW)?)
    }

    fn write_file(
        &mut self,
        parent: &OwnedFd,
        name: &OsStr,
        entry: &mut TarEntry,
    ) -> io::Result<File> {
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let mut file = File::from(openat(parent, name, flags, Mode::RWXU)?);
        loop {
            match entry.read(&mut self.buffer)? {
                0 => return Ok(file),
                count => file.write_all(&self.buffer[..count])?,
            }
        }
    }

    /// Opens a directory, and creates it if the archive has not listed it.
    fn create_directory(&self, path: &Path) -> io::Result<OwnedFd> {
        match (open_directory(&self.root, path), split(path)?) {
            (Err(Errno::NOENT), Some((parent, name))) => {
                mkdirat(self.create_directory(parent)?, name, Mode::RWXU)?;
                let directory = open_directory(&self.root, path)?;
                fchmod(&directory, Mode::from_raw_mode(0o755))?;
                Ok(directory)
            }
            (Err(Errno::NOSYS), _) => Err(io::Error::other("unpacking needs Linux 5.6 or later")),
            (result, _) => Ok(result?),
        }
    }
}

/// Splits a path into its directory and name. Returns `None` for the root.
fn split(path: &Path) -> io::Result<Option<(&Path, &OsStr)>> {
    let mut components = path.components().enumerate();
    if components.any(|(depth, part)| part == Component::ParentDir || depth > PATH_DEPTH_MAX) {
        return Err(io::Error::other("the path contains `..` or is too deep"));
    }
    Ok(path.parent().zip(path.file_name()))
}

fn open_directory(root: &OwnedFd, path: &Path) -> Result<OwnedFd, Errno> {
    open_in_root(root, path, OFlags::DIRECTORY)
}

/// Opens a path for reading, as if `root` were `/`.
pub(crate) fn open_in_root(root: &OwnedFd, path: &Path, flags: OFlags) -> Result<OwnedFd, Errno> {
    let path = Path::new(".").join(path);
    loop {
        match openat2(root, &path, flags | OFlags::CLOEXEC, Mode::empty(), ResolveFlags::IN_ROOT) {
            // Any rename or mount on the machine interrupts the lookup of `..`.
            Err(Errno::AGAIN) => {}
            result => return result,
        }
    }
}

fn file_type(parent: &OwnedFd, name: &OsStr) -> Option<FileType> {
    Some(FileType::from_raw_mode(statat(parent, name, AtFlags::SYMLINK_NOFOLLOW).ok()?.st_mode))
}

/// Removes what an earlier entry put at `name`, and returns its type.
fn clear(parent: &OwnedFd, name: &OsStr, keep_directory: bool) -> io::Result<Option<FileType>> {
    let existing = file_type(parent, name);
    match existing {
        Some(FileType::Directory) if !keep_directory => {
            fs::remove_dir_all(
                Path::new(&format!("/proc/self/fd/{}", parent.as_raw_fd())).join(name),
            )?;
        }
        Some(FileType::Directory) | None => {}
        Some(_) => unlinkat(parent, name, AtFlags::empty())?,
    }
    Ok(existing)
}

/// Hides `name` of the lower layers, but not of this one.
fn add_whiteout(parent: &OwnedFd, name: &OsStr) -> io::Result<()> {
    match file_type(parent, name) {
        _ if name == ".wh..opq" => make_opaque(parent),
        Some(FileType::Directory) => make_opaque(&open_directory(parent, Path::new(name))?),
        Some(_) => Ok(()),
        None => Ok(mknodat(parent, name, FileType::CharacterDevice, Mode::empty(), 0)?),
    }
}

fn make_opaque(directory: &OwnedFd) -> io::Result<()> {
    let namespace = if synod_sys::user_namespace::is_inside() { "user" } else { "trusted" };
    Ok(fsetxattr(directory, format!("{namespace}.overlay.opaque"), b"y", XattrFlags::empty())?)
}

fn set_owner(parent: &OwnedFd, name: &OsStr, header: &tar::Header) -> io::Result<()> {
    let (user, group) = (header.uid().unwrap_or(0), header.gid().unwrap_or(0));
    let id = |id: u64| u32::try_from(id).ok().filter(|id| *id != u32::MAX).ok_or(Errno::INVAL);
    let (uid, gid) = (Uid::from_raw(id(user)?), Gid::from_raw(id(group)?));
    match chownat(parent, name, Some(uid), Some(gid), AtFlags::SYMLINK_NOFOLLOW) {
        Err(Errno::INVAL) => Err(io::Error::other(format!(
            "the owner {user}:{group} needs a larger range in /etc/subuid and /etc/subgid"
        ))),
        result => Ok(result?),
    }
}

/// Sets file capabilities and user attributes, except those that overlayfs interprets.
fn set_attributes(file: &File, entry: &mut TarEntry) -> io::Result<()> {
    for record in entry.pax_extensions()?.into_iter().flatten().flatten() {
        let name = record.key_bytes().strip_prefix(b"SCHILY.xattr.").unwrap_or_default();
        if name == b"security.capability"
            || name.starts_with(b"user.") && !name.starts_with(b"user.overlay.")
        {
            match fsetxattr(file, name, record.value_bytes(), XattrFlags::empty()) {
                Err(Errno::NOTSUP) if name.starts_with(b"user.") => {}
                result => result?,
            }
        }
    }
    Ok(())
}
