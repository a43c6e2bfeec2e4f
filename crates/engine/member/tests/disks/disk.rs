//! A disk with injectable faults: a loop-mounted file system image. The image is stored in a small
//! tmpfs, the *pool*, which models the backing storage of a thin-provisioned disk.

use std::fmt;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The minimum size for XFS.
const IMAGE_BYTES: u64 = 320 << 20;
/// The pool's capacity beyond the image.
const SPARE_BYTES: u64 = 16 << 20;

/// The space that [`LoopDisk::fill_except_ends`] leaves at the start of the disk: less than a log
/// segment.
const HEAD_GAP_BYTES: u64 = 2 << 20;
/// The space that it leaves at the end of the disk: enough for one log segment.
const TAIL_GAP_BYTES: u64 = 6 << 20;
/// The space that [`LoopDisk::free_head`] releases.
const FREED_HEAD_BYTES: u64 = 16 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileSystem {
    Ext4,
    Xfs,
}

impl FileSystem {
    /// Returns the required programs. `xfs_io` simulates power cuts on both file systems.
    pub(crate) const fn tools(self) -> &'static [&'static str] {
        match self {
            Self::Ext4 => &["mkfs.ext4", "xfs_io"],
            Self::Xfs => &["mkfs.xfs", "xfs_io"],
        }
    }
}

impl fmt::Display for FileSystem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Ext4 => "ext4",
            Self::Xfs => "xfs",
        })
    }
}

/// A byte range of a file, and its position on the disk.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FileExtent {
    pub(crate) logical: u64,
    pub(crate) physical: u64,
    pub(crate) len: u64,
}

pub(crate) struct LoopDisk {
    root: tempfile::TempDir,
    is_mounted: bool,
}

impl LoopDisk {
    pub(crate) fn new(file_system: FileSystem) -> Self {
        let mut disk = Self { root: tempfile::tempdir().unwrap(), is_mounted: false };
        let pool = IMAGE_BYTES + SPARE_BYTES;
        run(&format!("mount -t tmpfs -o size={pool} tmpfs"), &[disk.root.path()]);
        let image = disk.image();
        fs::create_dir(disk.path()).unwrap();
        run(&format!("truncate -s {IMAGE_BYTES}"), &[&image]);
        // Keep all ext4 metadata at the start of the disk.
        let layout = "packed_meta_blocks=1,lazy_itable_init=0,lazy_journal_init=0";
        match file_system {
            FileSystem::Ext4 => {
                run(&format!("mkfs.ext4 -q -b 4096 -E nodiscard,{layout}"), &[&image]);
            }
            FileSystem::Xfs => run("mkfs.xfs -q -K", &[&image]),
        }
        // Allocate the whole image, so that writes fail only where a test punches a hole.
        run(&format!("fallocate -l {IMAGE_BYTES}"), &[&image]);
        disk.mount();
        disk
    }

    /// Returns the mount point.
    pub(crate) fn path(&self) -> PathBuf {
        self.root.path().join("disk")
    }

    fn image(&self) -> PathBuf {
        self.root.path().join("image")
    }

    /// Simulates a clean reboot, which drops the page cache.
    pub(crate) fn remount(&mut self) {
        self.unmount();
        self.mount();
    }

    /// Simulates a power cut, which loses all data that has not reached the disk.
    pub(crate) fn cut_power(&self) {
        run("xfs_io -x -c shutdown", &[&self.path()]);
    }

    /// Makes writes to a range of the disk fail, by deallocating the range and filling the pool.
    pub(crate) fn exhaust_pool(&self, physical: u64, len: u64) {
        fallocate(&self.image(), "-p", physical, len).unwrap();
        let mut ballast = File::create(self.ballast_path()).unwrap();
        let page = [1; 4096];
        while ballast.write_all(&page).is_ok() {}
    }

    /// Frees the pool, so that writes succeed again.
    pub(crate) fn free_pool(&self) {
        fs::remove_file(self.ballast_path()).unwrap();
    }

    /// Returns the path of the file that fills the pool.
    fn ballast_path(&self) -> PathBuf {
        self.root.path().join("ballast")
    }

    /// Fills the disk, except for one segment at its end and a gap for small files at its start.
    pub(crate) fn fill_except_ends(&self) {
        let filler = self.fill();
        let extents = self.extents(&filler);
        let last = extents.iter().max_by_key(|extent| extent.physical).unwrap();
        let large = extents.iter().filter(|extent| extent.len > HEAD_GAP_BYTES);
        let first = large.min_by_key(|extent| extent.physical).unwrap();
        let at_end = last.logical + last.len - TAIL_GAP_BYTES;
        fallocate(&filler, "-p", at_end, TAIL_GAP_BYTES).unwrap();
        fallocate(&filler, "-p", first.logical, HEAD_GAP_BYTES).unwrap();
    }

    /// Fills the disk, except for `len` bytes.
    pub(crate) fn fill_except(&self, len: u64) {
        let filler = File::options().write(true).open(self.fill()).unwrap();
        filler.set_len(filler.metadata().unwrap().len() - len).unwrap();
    }

    fn fill(&self) -> PathBuf {
        let filler = self.path().join("filler");
        for len in (12..30).rev().map(|bits| 1_u64 << bits) {
            let offset = fs::metadata(&filler).map_or(0, |metadata| metadata.len());
            // Each power of two fits once or not at all.
            let _ = fallocate(&filler, "", offset, len);
        }
        filler
    }

    /// Frees enough space at the start of the disk that new segments are allocated there.
    pub(crate) fn free_head(&self) {
        let filler = self.path().join("filler");
        let extents = self.extents(&filler);
        let large = extents.iter().filter(|extent| extent.len > FREED_HEAD_BYTES);
        let first = large.min_by_key(|extent| extent.physical).unwrap();
        fallocate(&filler, "-p", first.logical, FREED_HEAD_BYTES).unwrap();
    }

    /// Makes the disk unreadable from `physical` on, until that range is rewritten.
    pub(crate) fn fail_reads_from(&self, physical: u64) {
        File::options().write(true).open(self.image()).unwrap().set_len(physical).unwrap();
    }

    pub(crate) fn extents(&self, file: &Path) -> Vec<FileExtent> {
        let output = Command::new("filefrag").args(["-v", "-b4096"]).arg(file).output().unwrap();
        let output = String::from_utf8(output.stdout).unwrap();
        // "   0:        0..     488:       9027..      9515:    489:"
        let extent = |line: &str| {
            let numbers: Vec<u64> = line
                .split(|c: char| !c.is_ascii_digit())
                .filter_map(|word| word.parse().ok())
                .collect();
            let is_extent = line.trim_start().starts_with(|c: char| c.is_ascii_digit());
            let [_, logical, _, physical, _, len, ..] = numbers[..] else { return None };
            let bytes = |blocks: u64| blocks * 4096;
            is_extent.then(|| FileExtent {
                logical: bytes(logical),
                physical: bytes(physical),
                len: bytes(len),
            })
        };
        let extents: Vec<FileExtent> = output.lines().filter_map(extent).collect();
        assert!(!extents.is_empty(), "{output}");
        extents
    }

    fn mount(&mut self) {
        run("mount -o loop", &[&self.image(), &self.path()]);
        self.is_mounted = true;
    }

    fn unmount(&mut self) {
        run("umount", &[&self.path()]);
        self.is_mounted = false;
    }
}

impl Drop for LoopDisk {
    /// Ignores errors, because a failed test may still have files open. The mounts disappear with
    /// the namespace.
    fn drop(&mut self) {
        if self.is_mounted {
            let _ = try_run("umount", &[&self.path()]);
        }
        let _ = try_run("umount", &[self.root.path()]);
    }
}

/// Allocates a range of a file, or with `-p` punches a hole there.
fn fallocate(file: &Path, flags: &str, offset: u64, len: u64) -> Result<(), String> {
    try_run(&format!("fallocate {flags} -o {offset} -l {len}"), &[file])
}

/// Runs a tool that must succeed.
fn run(command: &str, paths: &[&Path]) {
    try_run(command, paths).unwrap_or_else(|error| panic!("{error}"));
}

/// Runs `command`, split at whitespace, with `paths` as its last arguments.
fn try_run(command: &str, paths: &[&Path]) -> Result<(), String> {
    let mut words = command.split_whitespace();
    let mut tool = Command::new(words.next().expect("a tool's name"));
    let output =
        tool.args(words).args(paths).output().map_err(|error| format!("{tool:?}: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!("{tool:?}: {}", String::from_utf8_lossy(&output.stderr).trim()))
}
