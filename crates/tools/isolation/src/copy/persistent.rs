//! A copy that is saved once and never reset, so that several commands use it in turn.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use synod_sys::file::{Durability, replace};

use super::{DataCopy, ORIGINAL_DIR, WORKING_COPY_DIR};

/// Lists the real paths that were saved.
const INDEX_FILE: &str = "saved.json";

impl DataCopy {
    /// Uses `base` for the copy. Returns whether an earlier command has saved one there.
    pub fn reopen(&mut self, base: &Path) -> Result<bool> {
        base.clone_into(&mut self.base);
        if !base.join(WORKING_COPY_DIR).exists() {
            return Ok(false);
        }
        let index = base.join(INDEX_FILE);
        let cannot_read = || format!("cannot read {}; use a new --data-dir", index.display());
        let bytes = fs::read(&index).with_context(cannot_read)?;
        self.saved_paths = serde_json::from_slice(&bytes).with_context(cannot_read)?;
        Ok(true)
    }

    /// Like [`Self::save`], but the result becomes the working copy once it is complete. If some
    /// directories are in use, the copy is empty and they are returned.
    pub fn save_unless_busy(&mut self, allow_list: &[String]) -> Result<Vec<PathBuf>> {
        let original = self.base.join(ORIGINAL_DIR);
        // Remove the partial copy that an interrupted command may have left.
        if original.exists() {
            fs::remove_dir_all(&original)
                .with_context(|| format!("cannot remove {}", original.display()))?;
        }
        let busy = self.save(allow_list)?;
        replace(
            &self.base.join(INDEX_FILE),
            &serde_json::to_vec(&self.saved_paths)?,
            Durability::Volatile,
        )
        .and_then(|()| fs::create_dir_all(&original))
        .and_then(|()| fs::rename(&original, self.base.join(WORKING_COPY_DIR)))
        .with_context(|| format!("cannot write to {}", self.base.display()))?;
        Ok(busy)
    }

    /// Adds an empty directory for each `data` that the working copy lacks.
    pub fn create_missing_directories(&mut self) -> Result<()> {
        let directories = self.directories();
        let mut paths = std::mem::take(&mut self.saved_paths);
        paths.retain(|real| self.mirror_path(WORKING_COPY_DIR, real).exists());
        for real in &paths | &directories {
            if self.is_saved(&real) {
                continue;
            }
            let working = self.mirror_path(WORKING_COPY_DIR, &real);
            if !working.exists() {
                let parent = working.parent().map_or(Ok(()), fs::create_dir_all);
                parent
                    .and_then(|()| DirBuilder::new().mode(0o700).create(&working))
                    .with_context(|| format!("cannot create {}", working.display()))?;
            }
            self.saved_paths.insert(real);
        }
        self.expose()
    }
}
