//! How each service was started last, kept when the instance has gone: `last/instances/<app>/<service>/` in the
//! data directory.
//!
//! For who runs a command as the service would, though that was stopped, or fails at each start. The records are
//! those of an instance, in a data directory of their own, so that they are read as those of an instance are.

use std::ffi::OsStr;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use synod_shim::InstanceDirectory;

use crate::instance_command::instance_command;

/// What tells how an instance was started.
const RECORDS: [&str; 2] = ["assignment.json", "environment.json"];

fn archive_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("last")
}

/// Removes the directory of an instance, but keeps the records of how it was started.
pub(crate) fn archive_and_remove(directory: &InstanceDirectory) -> io::Result<()> {
    if let Err(error) = archive(directory) {
        let path = directory.path().display();
        tracing::warn!(%path, %error, "how an instance was started is not known any more");
    }
    directory.remove()
}

/// Keeps what tells how the instance of this directory was started. Earlier releases tell less.
fn archive(directory: &InstanceDirectory) -> io::Result<()> {
    let path = directory.path();
    if !RECORDS.iter().all(|name| path.join(name).exists()) {
        return Ok(());
    }
    let (Some(data_dir), Some((app, id))) = (path.ancestors().nth(3), directory.app_and_id())
    else {
        return Ok(());
    };
    // An id is `<service>-<slot>-<revision>`.
    let Some(service) = id.rsplitn(3, '-').nth(2) else { return Ok(()) };
    let last = InstanceDirectory::new(&archive_dir(data_dir), &app, service);
    // The environment is for its user's eyes only.
    DirBuilder::new().recursive(true).mode(0o700).create(last.path())?;
    RECORDS.iter().try_for_each(|name| fs::rename(path.join(name), last.path().join(name)))
}

/// As [`instance_command`], for the last instance of a service that has none now.
///
/// # Errors
/// `NotFound` when there was none since the app came up; otherwise when its records can't be read.
pub fn last_instance_command(
    data_dir: &Path,
    app: &str,
    service: &str,
    program: impl AsRef<OsStr>,
) -> io::Result<Command> {
    instance_command(&archive_dir(data_dir), app, service, program)
}

/// Forgets how the services of an app were started, once it is down.
///
/// # Errors
/// When the records can't be removed.
pub fn remove_start_records(data_dir: &Path, app: &str) -> io::Result<()> {
    const ATTEMPTS: usize = 10;
    let remove = || fs::remove_dir_all(archive_dir(data_dir).join("instances").join(app));
    // The agent may be putting the records of the last instances there at this moment.
    let lost_race = |removed: &io::Result<()>| {
        removed.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::DirectoryNotEmpty)
    };
    match (0..ATTEMPTS).map(|_| remove()).find(|removed| !lost_race(removed)).unwrap_or_else(remove)
    {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_records_until_app_is_down() {
        let dir = tempfile::tempdir().unwrap();
        let directory = InstanceDirectory::new(dir.path(), "shop", "pay-next-0-12");
        directory.create().unwrap();
        for name in RECORDS {
            fs::write(directory.path().join(name), name).unwrap();
        }
        archive_and_remove(&directory).unwrap();
        assert!(!directory.path().exists());
        let last = InstanceDirectory::new(&archive_dir(dir.path()), "shop", "pay-next");
        assert!(RECORDS.iter().all(|name| last.path().join(name).exists()));
        remove_start_records(dir.path(), "shop").unwrap();
        remove_start_records(dir.path(), "shop").unwrap();
        assert!(!last.path().exists());
    }
}
