//! An instance's files, in `instances/<app>/<id>/` under the data directory. Only their owner can
//! read them.
//!
//! | file | written by | contents |
//! |---|---|---|
//! | `assignment.json` | agent | the data needed to adopt the instance or clean up after it |
//! | `environment.json` | agent | the instance's full environment, with placeholders for secrets |
//! | `references.json` | agent | the values of the service's `${env.NAME}`, if any, for masking probe output |
//! | `values.json` | agent | the versions of its configurations and secrets, if any, and their directory |
//! | `start.json` | shim | the processes of the shim and the instance |
//! | `exit.json` | shim | the instance's exit; synced, so that it survives without a daemon |
//! | `shim.sock` | shim | the control socket |
//! | `shim.log` | shim | the shim's own errors; normally empty |
//!
//! The reader and the writer may be of different releases. So fields are only ever added, with a
//! default, and unknown fields are ignored.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use synod_placement::ExitCause;
use synod_sys::file::{Durability, replace, sync_directory};
use synod_sys::process::{self, Process};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InstanceDirectory {
    path: PathBuf,
}

impl InstanceDirectory {
    /// Returns the directory of an instance, which need not exist.
    pub fn new(data_dir: &Path, app: &str, id: &str) -> Self {
        Self { path: data_dir.join("instances").join(app).join(id) }
    }

    pub fn from_path(path: PathBuf) -> Self {
        Self { path }
    }

    /// Lists the directories of all instances.
    pub fn all(data_dir: &Path) -> io::Result<Vec<Self>> {
        let mut found = Vec::new();
        for app in directories(&data_dir.join("instances"))? {
            found.extend(directories(&app)?.into_iter().map(Self::from_path));
        }
        Ok(found)
    }

    /// Lists the directories of an app's instances.
    pub fn list_for_app(data_dir: &Path, app: &str) -> io::Result<Vec<Self>> {
        let found = directories(&data_dir.join("instances").join(app))?;
        Ok(found.into_iter().map(Self::from_path).collect())
    }

    /// Returns the names of the apps that have instances.
    pub fn apps(data_dir: &Path) -> io::Result<Vec<String>> {
        let found = directories(&data_dir.join("instances"))?;
        let name = |path: PathBuf| Some(path.file_name()?.to_str()?.to_owned());
        Ok(found.into_iter().filter_map(name).collect())
    }

    /// Finds the directory of a running shim from its stderr, which is `shim.log`.
    pub fn from_shim_pid(pid: u32) -> Option<Self> {
        let directory =
            Self::from_path(fs::read_link(format!("/proc/{pid}/fd/2")).ok()?.parent()?.to_owned());
        directory.socket().exists().then_some(directory)
    }

    /// Returns the data directory that contains this directory.
    pub fn data_dir(&self) -> Option<PathBuf> {
        self.path.ancestors().nth(3).map(Path::to_owned)
    }

    /// Returns the app and the instance id from the path.
    pub fn app_and_id(&self) -> Option<(String, String)> {
        let name = |path: &Path| Some(path.file_name()?.to_str()?.to_owned());
        Some((name(self.path.parent()?)?, name(&self.path)?))
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn socket(&self) -> PathBuf {
        self.path.join("shim.sock")
    }

    pub fn shim_log(&self) -> PathBuf {
        self.path.join("shim.log")
    }

    pub fn create(&self) -> io::Result<()> {
        fs::create_dir_all(&self.path)
    }

    /// Removes the directory recursively.
    pub fn remove(&self) -> io::Result<()> {
        match fs::remove_dir_all(&self.path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        // Remove the app's directory too if it is now empty.
        if let Some(app) = self.path.parent() {
            let _ = fs::remove_dir(app);
        }
        Ok(())
    }

    pub fn write_assignment<T: Serialize>(&self, assignment: &T) -> io::Result<()> {
        self.write("assignment.json", assignment, Durability::Volatile)
    }

    /// Makes the assignment survive a power cut.
    pub fn sync_assignment(&self) -> io::Result<()> {
        fs::File::open(self.path.join("assignment.json"))?.sync_all()?;
        self.path.ancestors().take(3).try_for_each(sync_directory)
    }

    pub fn assignment<T: DeserializeOwned>(&self) -> io::Result<Option<T>> {
        self.read("assignment.json")
    }

    pub fn write_environment(&self, environment: &BTreeMap<String, String>) -> io::Result<()> {
        self.write("environment.json", environment, Durability::Volatile)
    }

    pub fn environment(&self) -> io::Result<Option<BTreeMap<String, String>>> {
        self.read("environment.json")
    }

    pub fn write_references(&self, values: &BTreeMap<&str, &str>) -> io::Result<()> {
        self.write("references.json", values, Durability::Volatile)
    }

    pub fn references(&self) -> io::Result<Option<BTreeMap<String, String>>> {
        self.read("references.json")
    }

    pub fn write_values<T: Serialize>(&self, record: &T) -> io::Result<()> {
        self.write("values.json", record, Durability::Volatile)
    }

    pub fn values<T: DeserializeOwned>(&self) -> io::Result<Option<T>> {
        self.read("values.json")
    }

    /// Does not sync, because the processes do not survive a power cut either.
    pub(crate) fn write_start(&self, start: &StartRecord) -> io::Result<()> {
        self.write("start.json", start, Durability::Volatile)
    }

    /// Reads the start record. Ignores one from before a reboot, whose process ids may have been
    /// reused.
    pub fn start_record(&self) -> io::Result<Option<StartRecord>> {
        let record: Option<StartRecord> = self.read("start.json")?;
        Ok(record.filter(|record| record.boot.is_none() || record.boot == process::boot_id()))
    }

    pub(crate) fn write_exit(&self, exit: &ExitRecord) -> io::Result<()> {
        self.write("exit.json", exit, Durability::Durable)
    }

    pub fn exit_record(&self) -> io::Result<Option<ExitRecord>> {
        self.read("exit.json")
    }

    fn write<T: Serialize>(
        &self,
        name: &str,
        record: &T,
        durability: Durability,
    ) -> io::Result<()> {
        replace(&self.path.join(name), &serde_json::to_vec(record)?, durability)
    }

    fn read<T: DeserializeOwned>(&self, name: &str) -> io::Result<Option<T>> {
        match fs::read(self.path.join(name)) {
            Ok(bytes) => Ok(Some(serde_json::from_slice(&bytes)?)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// The contents of `start.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartRecord {
    /// The shim's protocol version.
    pub protocol: u32,
    pub shim: ProcessRecord,
    pub instance: ProcessRecord,
    /// Milliseconds since the Unix epoch.
    pub started_ms: u64,
    /// The machine's boot id. The first release does not write it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boot: Option<String>,
}

/// The serialized form of a [`Process`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessRecord {
    pub pid: u32,
    pub start: u64,
}

impl From<Process> for ProcessRecord {
    fn from(process: Process) -> Self {
        Self { pid: process.pid, start: process.start }
    }
}

impl From<ProcessRecord> for Process {
    fn from(record: ProcessRecord) -> Self {
        Self { pid: record.pid, start: record.start }
    }
}

/// The contents of `exit.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExitRecord {
    #[serde(with = "synod_jobs::format")]
    pub cause: ExitCause,
    /// Whether a stop was requested, in which case the exit is not a failure.
    #[serde(rename = "asked")]
    pub stop_requested: bool,
    /// Milliseconds since the Unix epoch.
    pub at_ms: u64,
}

fn directories(parent: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(parent) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut found = Vec::new();
    for entry in entries {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            found.push(entry.path());
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignores_start_record_from_earlier_boot() {
        let dir = tempfile::tempdir().unwrap();
        let directory = InstanceDirectory::from_path(dir.path().to_owned());
        let me = ProcessRecord::from(Process::current().unwrap());
        for (boot, is_known) in [
            (process::boot_id(), true),
            // As the first release wrote it.
            (None, true),
            (Some("another".to_owned()), false),
        ] {
            let record = StartRecord { protocol: 1, shim: me, instance: me, started_ms: 5, boot };
            directory.write_start(&record).unwrap();
            assert_eq!(directory.start_record().unwrap(), is_known.then_some(record));
        }
    }
}
