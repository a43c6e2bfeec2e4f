//! Keeps the start records of each service's last instance, in `last/instances/<app>/<service>/`
//! under the data directory.
//!
//! They let users run a command in the environment of a service that is stopped or fails on every
//! start. `last/` has the layout of a data directory, so the code that reads a live instance's
//! records reads these too.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use synod_placement::SecretBinding;
use synod_shim::InstanceDirectory;
use synod_sys::process::Process;

use crate::assignment_record::AssignmentRecord;
use crate::container;
use crate::instance_command::{instance_command, instance_variables};
use crate::values::{ResolvedValues, ValueSource, ValuesRecord, remove_values};

/// The files that record how an instance was started.
const START_RECORD_FILES: [&str; 2] = ["assignment.json", "environment.json"];
/// The additional record of a service with configurations or secrets.
const VALUES_FILE: &str = "values.json";

fn archive_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("last")
}

/// Removes an instance's directory, but archives its start records.
pub(crate) fn archive_and_remove(directory: &InstanceDirectory) -> io::Result<()> {
    remove_values(directory);
    container::clean_up(directory);
    if let Err(error) = archive(directory) {
        let path = directory.path().display();
        tracing::warn!(%path, %error, "failed to archive the instance's start records");
    }
    directory.remove()
}

/// Moves the start records to the archive. Does nothing if one is missing, as with earlier
/// releases.
fn archive(directory: &InstanceDirectory) -> io::Result<()> {
    let path = directory.path();
    if !START_RECORD_FILES.iter().all(|name| path.join(name).exists()) {
        return Ok(());
    }
    let (Some(data_dir), Some((app, id))) = (path.ancestors().nth(3), directory.app_and_id())
    else {
        return Ok(());
    };
    // An id is `<service>-<slot>-<serial>`.
    let Some(service) = id.rsplitn(3, '-').nth(2) else { return Ok(()) };
    let last = InstanceDirectory::new(&archive_dir(data_dir), &app, service);
    // The environment may contain secrets.
    DirBuilder::new().recursive(true).mode(0o700).create(last.path())?;
    remove_values(&last);
    let _ = fs::remove_file(last.path().join(VALUES_FILE));
    if path.join(VALUES_FILE).exists() {
        fs::rename(path.join(VALUES_FILE), last.path().join(VALUES_FILE))?;
    }
    START_RECORD_FILES
        .iter()
        .try_for_each(|name| fs::rename(path.join(name), last.path().join(name)))
}

/// Like [`instance_command`], for the last instance of a service that has none now.
///
/// # Errors
/// Fails with `NotFound` if the service has had no instance since the app came up. Also fails if
/// the records cannot be read.
pub fn last_instance_command(
    data_dir: &Path,
    app: &str,
    service: &str,
    program: impl AsRef<OsStr>,
) -> io::Result<Command> {
    instance_command(&archive_dir(data_dir), app, service, program)
}

/// Like [`instance_variables`], for the last instance of a service that has none now.
///
/// # Errors
/// As [`last_instance_command`].
pub fn last_instance_variables(
    data_dir: &Path,
    app: &str,
    service: &str,
) -> io::Result<BTreeMap<String, String>> {
    instance_variables(&archive_dir(data_dir), app, service)
}

/// Writes the files and secrets of an ended instance again, for [`instance_command`]. Without
/// `instance`, writes those of the service's last start, for [`last_instance_command`]. They stay
/// until the records are archived, replaced or removed.
///
/// # Errors
/// Fails with `NotFound` if there are no records. Also fails if a value cannot be read or written.
pub async fn restore_values(
    source: &dyn ValueSource,
    current_secrets: BTreeMap<String, SecretBinding>,
    data_dir: &Path,
    app: &str,
    service: &str,
    instance: Option<&str>,
) -> io::Result<()> {
    let root = if instance.is_some() { data_dir.to_owned() } else { archive_dir(data_dir) };
    // The names come from a request, so they are compared instead of being joined to a path.
    let key = Some((app.to_owned(), instance.unwrap_or(service).to_owned()));
    let records =
        InstanceDirectory::all(&root)?.into_iter().find(|found| found.app_and_id() == key);
    let records = records.ok_or(io::ErrorKind::NotFound)?;
    if records.start_record()?.is_some_and(|start| Process::from(start.instance).is_running()) {
        return Err(io::Error::other("its files and secrets are being written; try again"));
    }
    let assignment: AssignmentRecord = records.assignment()?.ok_or(io::ErrorKind::NotFound)?;
    let record: ValuesRecord = records.values()?.ok_or(io::ErrorKind::NotFound)?;
    let Some(directory) = &record.directory else { return Ok(()) };
    // The store drops a secret's value once it is replaced.
    let mut bindings = record.bindings.clone();
    bindings.secrets.extend(current_secrets);
    let values = ResolvedValues::fetch(source, app, &assignment.service, &bindings).await?;
    let result =
        if directory.is_intact(&assignment.service) { Ok(()) } else { directory.write(&values) };
    if records.values()?.as_ref() != Some(&record) {
        // The record was removed meanwhile, so nothing else would remove the directory.
        let _ = fs::remove_dir_all(directory.path());
    }
    result
}

/// Removes what [`restore_values`] wrote for the last start of a service.
pub(crate) fn remove_service_values(data_dir: &Path, app: &str, service: &str) {
    remove_values(&InstanceDirectory::new(&archive_dir(data_dir), app, service));
}

/// Removes what [`restore_values`] wrote for the last starts of an app.
pub(crate) fn remove_restored_values(data_dir: &Path, app: &str) {
    let archived = InstanceDirectory::list_for_app(&archive_dir(data_dir), app);
    archived.iter().flatten().for_each(remove_values);
}

/// Removes the archived start records of an app that is down.
///
/// # Errors
/// Fails if the records cannot be removed.
pub fn remove_start_records(data_dir: &Path, app: &str) -> io::Result<()> {
    const ATTEMPTS: usize = 10;
    remove_restored_values(data_dir, app);
    let remove = || fs::remove_dir_all(archive_dir(data_dir).join("instances").join(app));
    // Retry, because the agent may still be archiving the records of the last instances.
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
        for name in START_RECORD_FILES {
            fs::write(directory.path().join(name), name).unwrap();
        }
        archive_and_remove(&directory).unwrap();
        assert!(!directory.path().exists());
        let last = InstanceDirectory::new(&archive_dir(dir.path()), "shop", "pay-next");
        assert!(START_RECORD_FILES.iter().all(|name| last.path().join(name).exists()));
        remove_start_records(dir.path(), "shop").unwrap();
        remove_start_records(dir.path(), "shop").unwrap();
        assert!(!last.path().exists());
    }
}
