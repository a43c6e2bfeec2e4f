//! A small disk for one member, which can fill up or fail writes.
//!
//! The disk is a sparse ext4 image on a tmpfs, the *pool*. As with thin provisioning, writing a new
//! block needs space in the pool, and the kernel notices a full pool only during writeback. Without
//! permission to mount images, the disk is a plain tmpfs and can only fill up.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::Context;
use rustix::fs::{FallocateFlags, fallocate, statvfs};
use rustix::io::Errno;

use crate::sandbox::run;

/// Enough for two snapshots and several log segments.
const DISK_BYTES: u64 = 1 << 30;
/// File system metadata at the start of the image. Preallocated, so that metadata writes never
/// fail.
const METADATA_BYTES: u64 = 64 << 20;

/// A mounted disk, which disappears with the sandbox.
#[derive(Clone, Debug)]
pub(crate) struct SmallDisk {
    pub(crate) root: PathBuf,
    pool: Option<PathBuf>,
}

impl SmallDisk {
    pub(crate) fn mount(dir: &Path) -> anyhow::Result<Self> {
        let (root, pool) = (dir.join("small"), dir.join("pool"));
        for path in [&root, &pool] {
            fs::create_dir_all(path)?;
        }
        mount_tmpfs(&pool)?;
        let disk = Self { root, pool: Some(pool.clone()) };
        if let Err(error) = disk.make_image(&pool) {
            eprintln!("failed to mount a disk image ({error:#}); using tmpfs for the small disk");
            run("umount", [&pool])?;
            mount_tmpfs(&disk.root)?;
            return Ok(Self { pool: None, ..disk });
        }
        Ok(disk)
    }

    fn make_image(&self, pool: &Path) -> anyhow::Result<()> {
        let image = pool.join("image");
        let file = File::create(&image)?;
        file.set_len(DISK_BYTES)?;
        let extended_options =
            "nodiscard,packed_meta_blocks=1,lazy_itable_init=0,lazy_journal_init=0";
        let mkfs_args = ["-q", "-b", "4096", "-N", "8192", "-J", "size=16", "-E", extended_options]
            .map(Path::new);
        run("mkfs.ext4", mkfs_args.into_iter().chain([&*image]))?;
        fallocate(&file, FallocateFlags::empty(), 0, METADATA_BYTES)?;
        self.mount_image(pool)
    }

    /// Mounts with `discard`, so that deleting files frees space in the pool.
    fn mount_image(&self, pool: &Path) -> anyhow::Result<()> {
        let args = ["-o", "loop,discard"].map(Path::new);
        run("mount", args.into_iter().chain([&*pool.join("image"), &*self.root]))
    }

    pub(crate) fn can_fail_writes(&self) -> bool {
        self.pool.is_some()
    }

    /// Fills the disk until `free_bytes` remain.
    pub(crate) fn fill(&self, free_bytes: u64) -> anyhow::Result<()> {
        allocate_ballast(&self.root, free_bytes)
    }

    /// Fills the pool, so that writeback of new blocks fails.
    pub(crate) fn fill_pool(&self) -> anyhow::Result<()> {
        self.pool.iter().try_for_each(|pool| allocate_ballast(pool, 0))
    }

    /// Undoes [`Self::fill`] and [`Self::fill_pool`].
    pub(crate) fn free(&self) -> anyhow::Result<()> {
        for dir in [Some(&self.root), self.pool.as_ref()].into_iter().flatten() {
            match fs::remove_file(ballast_path(dir)) {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                    return Err(error.into());
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Remounts the disk to drop the page cache, as a reboot would. The disk must not be in use.
    pub(crate) fn remount(&self) -> anyhow::Result<()> {
        let Some(pool) = &self.pool else { return Ok(()) };
        run("umount", [&self.root])?;
        self.mount_image(pool)
    }
}

/// Unmounts the disk and the pool in a run's directory.
pub(crate) fn unmount(dir: &Path) -> anyhow::Result<()> {
    let (root, pool) = (dir.join("small"), dir.join("pool"));
    if root.exists() {
        run("umount", [&root])?;
    }
    // In the tmpfs fallback, the pool is not mounted.
    if pool.join("image").exists() {
        run("umount", [&pool])?;
    }
    Ok(())
}

fn mount_tmpfs(mount_point: &Path) -> anyhow::Result<()> {
    let size = format!("size={DISK_BYTES}");
    let args = ["-t", "tmpfs", "-o", &size, "tmpfs"].map(Path::new);
    run("mount", args.into_iter().chain([mount_point]))
}

/// Creates a filler file that leaves only `free_bytes` available on the file system of `dir`.
fn allocate_ballast(dir: &Path, free_bytes: u64) -> anyhow::Result<()> {
    let file = File::create(ballast_path(dir))?;
    loop {
        let disk = statvfs(dir).context("failed to query free disk space")?;
        let free = disk.f_bavail * disk.f_frsize;
        if free <= free_bytes {
            return Ok(());
        }
        let len = file.metadata()?.len();
        match fallocate(&file, FallocateFlags::empty(), len, free - free_bytes) {
            // The member used some space in the meantime; retry.
            Err(Errno::NOSPC) => {}
            other => return Ok(other?),
        }
    }
}

fn ballast_path(dir: &Path) -> PathBuf {
    dir.join("ballast")
}
