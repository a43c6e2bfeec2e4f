//! Records the directories whose data has left this node.
//!
//! The record is not in the store, because a restored backup may bind a slot to its previous node.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::{fs, io};

use synod_sys::file::{Durability, replace};

/// Serializes the changes of the file.
static WRITER: Mutex<()> = Mutex::new(());

/// A file that maps directories to the nodes that received their data.
pub struct MovedData {
    file: PathBuf,
}

impl MovedData {
    #[must_use]
    pub fn new(data_dir: &Path) -> Self {
        Self { file: data_dir.join("moved-data.json") }
    }

    /// Returns the node that received one of `paths`.
    pub fn destination(&self, paths: &[PathBuf]) -> io::Result<Option<String>> {
        let mut moved = self.load()?;
        Ok(paths.iter().find_map(|path| moved.remove(path)))
    }

    /// Records that `node` received `paths`. `None` lets instances use them again.
    pub fn set(&self, paths: &[PathBuf], node: Option<&str>) -> io::Result<()> {
        let _writer = WRITER.lock().unwrap_or_else(PoisonError::into_inner);
        let mut moved = self.load()?;
        moved.retain(|path, _| !paths.contains(path));
        if let Some(node) = node {
            moved.extend(paths.iter().map(|path| (path.clone(), node.to_owned())));
        }
        replace(&self.file, &serde_json::to_vec(&moved)?, Durability::Durable)
    }

    fn load(&self) -> io::Result<BTreeMap<PathBuf, String>> {
        match fs::read(&self.file).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeMap::new()),
            moved => moved.map_err(|error| {
                io::Error::other(format!("cannot read {}: {error}", self.file.display()))
            }),
        }
    }
}
