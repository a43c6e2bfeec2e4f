//! Prepares empty volumes and data directories for the image's user.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::rootfs::ImageRoot;

/// Gives an empty volume the files, owner and mode that the image has at `target`.
pub(crate) fn seed(volume: &Path, root: &ImageRoot, target: &Path) -> io::Result<()> {
    let Some(source) = root.find(target)?.filter(|source| source.path().is_dir()) else {
        return Ok(());
    };
    let mut staging = PathBuf::from(volume);
    staging.as_mut_os_string().push(".seed");
    fs::create_dir_all(&staging)?;
    // Containers that share the volume may start at the same time.
    let lock = File::open(&staging)?;
    lock.lock()?;
    let complete = staging.join("complete");
    if is_empty(volume)? && !complete.exists() {
        let metadata = source.path().metadata()?;
        chown(volume, Some(metadata.uid()), Some(metadata.gid()))?;
        fs::set_permissions(volume, metadata.permissions())?;
        if !is_empty(&source.path())? {
            let partial = staging.join("partial");
            copy_tree(&source.path(), &partial)?;
            // After a power failure, the volume would otherwise keep truncated files.
            rustix::fs::syncfs(&lock)?;
            fs::rename(partial, &complete)?;
        }
    }
    // This also finishes the move of a shim that was killed.
    if complete.exists() {
        for entry in fs::read_dir(&complete)? {
            let entry = entry?;
            fs::rename(entry.path(), volume.join(entry.file_name()))?;
        }
        fs::remove_dir(complete)?;
    }
    Ok(())
}

/// Gives an empty directory to `uid`. It keeps its group, so that the agent can still lock it.
pub(crate) fn assign_owner(directory: &Path, uid: u32) -> io::Result<()> {
    if is_empty(directory)? {
        chown(directory, Some(uid), None)?;
        fs::set_permissions(directory, Permissions::from_mode(0o750))?;
    }
    Ok(())
}

fn copy_tree(source: &Path, destination: &Path) -> io::Result<()> {
    synod_images::remove_tree(destination)?;
    let output = Command::new("cp").arg("-a").arg(source.join(".")).arg(destination).output()?;
    if output.status.success() {
        return Ok(());
    }
    let message = String::from_utf8_lossy(&output.stderr);
    Err(io::Error::other(message.lines().next().unwrap_or("cp was killed")))
}

fn is_empty(directory: &Path) -> io::Result<bool> {
    Ok(fs::read_dir(directory)?.next().is_none())
}
