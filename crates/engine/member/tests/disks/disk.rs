//! A disk that can be broken: an image in a small pool of memory, with a file system on it.

use std::fmt;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

/// XFS takes no less.
const IMAGE_BYTES: u64 = 320 << 20;
/// What the pool has besides.
const SPARE_BYTES: u64 = 16 << 20;

/// Left free on a crowded disk: less than a segment of the log at its beginning, one at its end.
const HEAD_GAP_BYTES: u64 = 2 << 20;
const TAIL_GAP_BYTES: u64 = 6 << 20;
/// Given back later.
const FREED_HEAD_BYTES: u64 = 16 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileSystem {
    Ext4,
    Xfs,
}

impl FileSystem {
    /// The programs that it takes. Power is cut by a tool of XFS on either.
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

/// A range of a file and where it lies on the disk, in bytes.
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
        // All that ext4 needs for itself lies at the beginning.
        let layout = "packed_meta_blocks=1,lazy_itable_init=0,lazy_journal_init=0";
        match file_system {
            FileSystem::Ext4 => {
                run(&format!("mkfs.ext4 -q -b 4096 -E nodiscard,{layout}"), &[&image]);
            }
            FileSystem::Xfs => run("mkfs.xfs -q -K", &[&image]),
        }
        // Room is only missing where it is taken away.
        run(&format!("fallocate -l {IMAGE_BYTES}"), &[&image]);
        disk.mount();
        disk
    }

    /// Where the file system is.
    pub(crate) fn path(&self) -> PathBuf {
        self.root.path().join("disk")
    }

    fn image(&self) -> PathBuf {
        self.root.path().join("image")
    }

    /// An orderly restart of the machine, as far as the file system can tell: nothing is cached.
    pub(crate) fn remount(&mut self) {
        self.unmount();
        self.mount();
    }

    /// The power fails: what has not reached the disk by now never will.
    pub(crate) fn cut_power(&self) {
        run("xfs_io -x -c shutdown", &[&self.path()]);
    }

    /// Takes away the room that a range of the disk would need when it is written.
    pub(crate) fn exhaust_pool(&self, physical: u64, len: u64) {
        fallocate(&self.image(), "-p", physical, len).unwrap();
        let mut ballast = File::create(self.ballast()).unwrap();
        let page = [1; 4096];
        while ballast.write_all(&page).is_ok() {}
    }

    /// Gives the room back.
    pub(crate) fn free_pool(&self) {
        fs::remove_file(self.ballast()).unwrap();
    }

    fn ballast(&self) -> PathBuf {
        self.root.path().join("ballast")
    }

    /// Takes all room but that of one segment at the end of the disk, and a little at its beginning, for what
    /// is small.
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

    /// Takes all room but so much.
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

    /// Gives back so much at the beginning that segments go there.
    pub(crate) fn free_head(&self) {
        let filler = self.path().join("filler");
        let extents = self.extents(&filler);
        let large = extents.iter().filter(|extent| extent.len > FREED_HEAD_BYTES);
        let first = large.min_by_key(|extent| extent.physical).unwrap();
        fallocate(&filler, "-p", first.logical, FREED_HEAD_BYTES).unwrap();
    }

    /// The disk can't read anything from here on until it is written.
    pub(crate) fn fail_reads_from(&self, physical: u64) {
        File::options().write(true).open(self.image()).unwrap().set_len(physical).unwrap();
    }

    /// Where a file lies.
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
    /// After a failure somebody may still have files open; the namespace ends with the program.
    fn drop(&mut self) {
        if self.is_mounted {
            let _ = try_run("umount", &[&self.path()]);
        }
        let _ = try_run("umount", &[self.root.path()]);
    }
}

/// Takes room for a range of a file, or punches a hole there (`-p`).
fn fallocate(file: &Path, flags: &str, offset: u64, len: u64) -> Result<(), String> {
    try_run(&format!("fallocate {flags} -o {offset} -l {len}"), &[file])
}

/// Runs a tool that must succeed.
fn run(command: &str, paths: &[&Path]) {
    try_run(command, paths).unwrap_or_else(|error| panic!("{error}"));
}

/// Runs a tool, with arguments between spaces, on these paths.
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
