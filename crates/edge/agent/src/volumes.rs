//! The directories of an app's volumes.
//!
//! ```text
//! volumes/<app>/<name>/data                        a named volume
//! volumes/<app>/<service>@<slot>@<target>/data     an anonymous one
//! ```
//!
//! A container may give `data` to a user whose files the daemon cannot open, so the lock is on its
//! parent. Only one agent uses these directories, and it holds the locks.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use synod_spec::{Mount, MountSource, Service};

/// The volumes of one app.
#[derive(Clone, Debug)]
pub struct AppVolumes {
    path: PathBuf,
}

impl AppVolumes {
    #[must_use]
    pub fn new(data_dir: &Path, app: &str) -> Self {
        Self { path: data_dir.join("volumes").join(app) }
    }

    /// Returns the apps that have volumes, whether they run or not.
    ///
    /// # Errors
    /// Fails if the data directory cannot be read.
    pub fn apps(data_dir: &Path) -> io::Result<Vec<String>> {
        entry_names(&data_dir.join("volumes"))
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Deletes all volumes, and returns their number. No instance of the app may be running.
    ///
    /// # Errors
    /// Fails if a file cannot be removed.
    pub fn remove(&self) -> io::Result<usize> {
        // Rename first, so that an interrupted removal leaves no partial database to start on.
        let trash = self.path.join(".removed");
        synod_images::remove_tree(&trash)?;
        let names = entry_names(&self.path)?;
        fs::create_dir_all(&trash)?;
        names.iter().try_for_each(|name| fs::rename(self.path.join(name), trash.join(name)))?;
        synod_images::remove_tree(&trash)?;
        // A concurrent `synod up` may have created new volumes.
        let _ = fs::remove_dir(&self.path);
        Ok(names.len())
    }

    /// Creates the volume of `mount` if it is missing, and returns the directory to mount.
    pub(crate) fn create(&self, service: &str, slot: u32, mount: &Mount) -> io::Result<PathBuf> {
        let directory = self.directory(service, slot, mount);
        create_private_dir(&directory)?;
        let data = directory.join("data");
        fs::create_dir_all(&data).map(|()| data)
    }

    /// Returns the directories that an instance must lock, in the order that avoids deadlocks.
    pub(crate) fn exclusive(&self, service: &Service, slot: u32) -> BTreeSet<PathBuf> {
        let exclusive = service.mounts().iter().filter(|mount| !mount.read_only).filter(|mount| {
            matches!(
                mount.source,
                MountSource::Anonymous | MountSource::Volume { shared: false, .. }
            )
        });
        exclusive.map(|mount| self.directory(&service.name, slot, mount)).collect()
    }

    pub(crate) fn directory(&self, service: &str, slot: u32, mount: &Mount) -> PathBuf {
        if let MountSource::Volume { name, .. } = &mount.source {
            return self.path.join(name);
        }
        let target = mount.target.trim_matches('/').replace('%', "%25").replace('/', "%2F");
        self.path.join(format!("{service}@{slot}@{target}"))
    }
}

/// Creates the directory with mode 0700, and its parents with the default mode.
pub(crate) fn create_private_dir(dir: &Path) -> io::Result<()> {
    if dir.is_dir() {
        return Ok(());
    }
    dir.parent().map_or(Ok(()), fs::create_dir_all)?;
    DirBuilder::new().recursive(true).mode(0o700).create(dir)
}

fn entry_names(directory: &Path) -> io::Result<Vec<String>> {
    match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries?.map(|entry| Ok(entry?.file_name().to_string_lossy().into())).collect(),
    }
}
