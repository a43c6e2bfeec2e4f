//! A container's root file system.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::{env, process};

use rustix::fs::{Mode, OFlags, ResolveFlags, openat2};
use rustix::io::Errno;
use rustix::mount::{self, MountPropagationFlags};

use crate::{BUNDLE_DIRECTORY, LAYER_DIRECTORY, cannot, mounts};

/// The most that is read of the image's `/etc/passwd` and `/etc/group`.
const TEXT_BYTES_MAX: u64 = 4 << 20;

/// The mounted root of an image. Its symbolic links never lead to the host's files.
pub(crate) struct ImageRoot(File);

impl ImageRoot {
    /// Changes the working directory meanwhile, because the mount's options must fit in one page.
    pub(crate) fn mount(instance: &Path, store: &Path, layers: &[String]) -> io::Result<Self> {
        let target = create_mount_point(instance)?;
        env::set_current_dir(store)?;
        let result = mounts::mount_overlay(layers, &instance.join(LAYER_DIRECTORY), &target);
        env::set_current_dir(instance)?;
        result.and_then(|()| File::open(target)).map(Self)
    }

    /// Resolves a path without opening the file, which could be a FIFO.
    pub(crate) fn find(&self, path: &Path) -> io::Result<Option<ImageFile>> {
        let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
        loop {
            match openat2(&self.0, path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), resolve) {
                Ok(file) => return Ok(Some(ImageFile(file.into()))),
                // A rename or mount anywhere on the machine interrupts the lookup of `..`.
                Err(Errno::AGAIN) => {}
                Err(Errno::NOENT | Errno::NOTDIR) => return Ok(None),
                Err(error) => return Err(cannot(format!("open the image's {path:?}"))(error)),
            }
        }
    }

    /// Returns the text of a regular file, or else an empty string.
    pub(crate) fn read(&self, path: &str) -> io::Result<String> {
        let mut bytes = Vec::new();
        if let Some(file) = self.find(Path::new(path))?.filter(|file| file.path().is_file()) {
            File::open(file.path())?.take(TEXT_BYTES_MAX).read_to_end(&mut bytes)?;
        }
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }
}

pub(crate) struct ImageFile(File);

impl ImageFile {
    /// Returns a path that is valid, also for child processes, until this is dropped.
    pub(crate) fn path(&self) -> PathBuf {
        format!("/proc/{}/fd/{}", process::id(), self.0.as_raw_fd()).into()
    }
}

/// Mounts the host's file systems, read-only, as the root of a sandbox.
pub(crate) fn mount_host(instance: &Path) -> io::Result<()> {
    let target = create_mount_point(instance)?;
    mount::mount_bind_recursive("/", &target).map_err(cannot("mount the host's root"))?;
    // A file system that the host mounts later would be writable.
    mount::mount_change(&target, MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)?;
    mounts::make_read_only(&target)?;
    // The kernel refuses to mount the host network's sysfs directly on top of itself.
    mounts::mount_tmpfs(&target.join("sys"))
}

fn create_mount_point(instance: &Path) -> io::Result<PathBuf> {
    let path = instance.join(BUNDLE_DIRECTORY).join("rootfs");
    fs::create_dir(&path).map(|()| path)
}
