//! A small disk of one member, that can be full, and whose writes can fail.
//!
//! It is an ext4 in an image, in a pool of memory. Like a thin pool it promises more than it has: what
//! was never written needs room in the pool, and when there is none, the kernel learns it only as it
//! writes back. Without the right to mount images the disk is the pool itself, and can be full only.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::Context;
use rustix::fs::{FallocateFlags, fallocate, statvfs};
use rustix::io::Errno;

use crate::sandbox::run;

/// Room for two snapshots and some segments of the log.
const DISK_BYTES: u64 = 1 << 30;
/// What the file system keeps for itself, all at the beginning. It always finds room in the pool.
const METADATA_BYTES: u64 = 64 << 20;

/// A disk, which ends with the run's machine.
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
            eprintln!("no image can be mounted ({error:#}): the small disk is memory");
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

    /// What is deleted makes room in the pool again.
    fn mount_image(&self, pool: &Path) -> anyhow::Result<()> {
        let args = ["-o", "loop,discard"].map(Path::new);
        run("mount", args.into_iter().chain([&*pool.join("image"), &*self.root]))
    }

    pub(crate) fn can_fail(&self) -> bool {
        self.pool.is_some()
    }

    /// Takes all room but so many bytes.
    pub(crate) fn fill(&self, free_bytes: u64) -> anyhow::Result<()> {
        allocate_ballast(&self.root, free_bytes)
    }

    /// Takes all room of the pool: what was never written can't be.
    pub(crate) fn fill_pool(&self) -> anyhow::Result<()> {
        self.pool.iter().try_for_each(|pool| allocate_ballast(pool, 0))
    }

    /// Gives the room back.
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

    /// What a restart of the machine does to the disk: the kernel has forgotten what it had cached.
    /// Nobody may use it meanwhile.
    pub(crate) fn remount(&self) -> anyhow::Result<()> {
        let Some(pool) = &self.pool else { return Ok(()) };
        run("umount", [&self.root])?;
        self.mount_image(pool)
    }
}

/// Unmounts what lies in the folder of a run.
pub(crate) fn unmount(dir: &Path) -> anyhow::Result<()> {
    let (root, pool) = (dir.join("small"), dir.join("pool"));
    if root.exists() {
        run("umount", [&root])?;
    }
    // The pool is not mounted where it is the disk itself.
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

fn allocate_ballast(dir: &Path, free_bytes: u64) -> anyhow::Result<()> {
    let file = File::create(ballast_path(dir))?;
    loop {
        let disk = statvfs(dir).context("the disk tells how full it is")?;
        let free = disk.f_bavail * disk.f_frsize;
        if free <= free_bytes {
            return Ok(());
        }
        let len = file.metadata()?.len();
        match fallocate(&file, FallocateFlags::empty(), len, free - free_bytes) {
            // The member has taken some of it meanwhile.
            Err(Errno::NOSPC) => {}
            other => return Ok(other?),
        }
    }
}

fn ballast_path(dir: &Path) -> PathBuf {
    dir.join("ballast")
}
