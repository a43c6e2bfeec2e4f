//! Removes what nothing references.

use std::collections::BTreeSet;
use std::fs::{self, File, TryLockError};

use synod_oci::Digest;

use crate::error::Result;
use crate::helper::remove_tree;
use crate::store::{ImageStore, layer_name};

/// Exclusive access to the store.
#[derive(Debug)]
pub struct ImagePruner {
    store: ImageStore,
    _lock: File,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaggedImages {
    Keep,
    /// Also removes unfinished downloads.
    Remove,
}

/// The amounts that a prune removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PruneReport {
    pub images: usize,
    pub artifacts: usize,
    pub layers: usize,
    pub bytes: u64,
}

impl ImageStore {
    /// Returns `None` while a writer exists. Collect the roots after this call.
    pub fn pruner(&self) -> Result<Option<ImagePruner>> {
        let lock = self.open_lock()?;
        match lock.try_lock() {
            Ok(()) => Ok(Some(ImagePruner { store: self.clone(), _lock: lock })),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(error.into()),
        }
    }
}

impl ImagePruner {
    /// Removes all but the images and artifacts in `roots`.
    pub fn prune(&self, roots: &BTreeSet<Digest>, tagged: TaggedImages) -> Result<PruneReport> {
        let store = &self.store;
        let mut roots = roots.clone();
        for (name, digest) in store.tags()? {
            if tagged == TaggedImages::Keep {
                roots.insert(digest);
            } else if !roots.contains(&digest) {
                fs::remove_file(store.tag_path(&name))?;
            }
        }
        let mut keep = BTreeSet::new();
        for root in &roots {
            keep.insert(root.hex().to_owned());
            if let Some((digest, config)) = store.config(root)? {
                keep.insert(digest.hex().to_owned());
                keep.extend(config.diff_ids.iter().map(|id| layer_name(id).to_owned()));
            }
        }
        let report = PruneReport {
            images: self.discard("manifests", &keep)?,
            artifacts: self.discard("artifacts", &keep)?,
            layers: self.discard("layers", &keep)?,
            bytes: store.list("sizes")?.difference(&keep).map(|name| store.size(name)).sum(),
        };
        self.discard("configs", &keep)?;
        self.discard("sizes", &keep)?;
        if tagged == TaggedImages::Remove {
            self.discard("downloads", &keep)?;
        }
        for name in store.list("tmp")? {
            remove_tree(&store.path("tmp", &name))?;
        }
        Ok(report)
    }

    /// Moves entries to `tmp/`, so that a crash leaves no partial layer. Returns their number.
    fn discard(&self, directory: &str, keep: &BTreeSet<String>) -> Result<usize> {
        let store = &self.store;
        let unused = &store.list(directory)? - keep;
        for name in &unused {
            fs::rename(
                store.path(directory, name),
                store.path("tmp", &synod_sys::random::hex(8)?),
            )?;
        }
        if !unused.is_empty() {
            synod_sys::file::sync_directory(&store.root.join(directory))?;
        }
        Ok(unused.len())
    }
}
