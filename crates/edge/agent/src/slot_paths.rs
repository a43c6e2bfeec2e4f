//! Records the directories that hold a slot's data, so that they can be found after `synod down`.

use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::{Deserialize, Serialize};
use synod_spec::{MountSource, NODE_DIR, Service, path_on_node};
use synod_sys::file::{Durability, replace};

use crate::volumes::AppVolumes;

/// The `data` directory and the volumes of one slot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotPaths {
    /// Paths in a node's data directory start with [`NODE_DIR`].
    pub paths: Vec<PathBuf>,
}

impl SlotPaths {
    /// Returns the paths of a slot whose current data directory has the number `directory`.
    #[must_use]
    pub fn of(app: &str, service: &Service, slot: u32, directory: u32) -> Self {
        let volumes = AppVolumes::new(Path::new(NODE_DIR), app);
        let mut paths = Vec::from_iter(service.numbered_data_dir(slot, directory));
        for mount in service.mounts() {
            let path = volumes.directory(&service.name, slot, mount);
            if matches!(mount.source, MountSource::Anonymous | MountSource::Volume { .. })
                && !paths.contains(&path)
            {
                paths.push(path);
            }
        }
        Self { paths }
    }

    /// Returns `None` if the slot has never had data on this node.
    pub fn load(data_dir: &Path, app: &str, service: &str, slot: u32) -> io::Result<Option<Self>> {
        match fs::read(record_path(data_dir, app, service, slot)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            bytes => Ok(serde_json::from_slice(&bytes?)?),
        }
    }

    /// Writes the record, unless it is empty or unchanged.
    pub fn save(&self, data_dir: &Path, app: &str, service: &str, slot: u32) -> io::Result<()> {
        let saved = || Self::load(data_dir, app, service, slot).ok().flatten();
        if self.paths.is_empty() || saved().as_ref() == Some(self) {
            return Ok(());
        }
        let path = record_path(data_dir, app, service, slot);
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        replace(&path, &serde_json::to_vec(self)?, Durability::Durable)
    }

    /// Returns the paths on the node that owns `data_dir`.
    #[must_use]
    pub fn resolve(&self, data_dir: &Path) -> Vec<PathBuf> {
        self.paths.iter().map(|path| path_on_node(path, data_dir)).collect()
    }
}

fn record_path(data_dir: &Path, app: &str, service: &str, slot: u32) -> PathBuf {
    data_dir.join("slots").join(app).join(format!("{service}@{slot}.json"))
}
