//! Replaces the store and its certificates atomically, even across a power cut.
//!
//! The new files are written to a draft directory, and one rename turns it into the staging
//! directory. That rename is the commit point. Before it, the next start discards the draft. After
//! it, the next start moves any remaining staged files into place. The old files go to an archive,
//! which is itself a valid data directory.

use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::{Context, Result};
use synod_datadir::DataDir;
use synod_datadir::credentials::credentials_file;
use synod_member::StoreIdentity;
use synod_sys::file::sync_directory;

use crate::identity::authority_file;

const DRAFT_DIR: &str = "forcing.draft";
const STAGING_DIR: &str = "forcing";

/// The store moves last, because the staged store's cluster id determines the archive's name.
const REPLACED_PATHS: [fn(&DataDir) -> PathBuf; 3] =
    [authority_file, credentials_file, DataDir::store];

/// Returns the directory for the files that the cluster `new` replaces.
pub(super) fn archive_dir(data_dir: &DataDir, new: StoreIdentity) -> PathBuf {
    data_dir.path().join(format!("before-{}", new.cluster))
}

/// Calls `fill`, which must write the new files durably, and then commits them.
pub(super) fn write(data_dir: &DataDir, fill: impl FnOnce(&DataDir) -> Result<()>) -> Result<()> {
    let draft = subdirectory(data_dir, DRAFT_DIR)?;
    draft.create()?;
    if let Err(error) = fill(&draft) {
        // Free the disk space. If that fails, the next start retries.
        let _ = fs::remove_dir_all(draft.path());
        return Err(error.context("failed to write the new store; the old one is unchanged"));
    }
    rename(draft.path(), &data_dir.path().join(STAGING_DIR))
}

/// Moves the staged files into place. Returns whether there was a staging directory.
pub(super) fn install(data_dir: &DataDir) -> Result<bool> {
    remove(&data_dir.path().join(DRAFT_DIR))?;
    let stage = subdirectory(data_dir, STAGING_DIR)?;
    if !stage.path().exists() {
        return Ok(false);
    }
    if let Some(new) = synod_member::identity(&stage.store())? {
        let archive = DataDir::resolve(Some(archive_dir(data_dir, new)))?;
        archive.create()?;
        sync_directory(data_dir.path())?;
        for path_in in REPLACED_PATHS.into_iter().filter(|path_in| path_in(&stage).exists()) {
            if path_in(data_dir).exists() {
                rename(&path_in(data_dir), &path_in(&archive))?;
            }
            rename(&path_in(&stage), &path_in(data_dir))?;
        }
    }
    remove(stage.path())?;
    Ok(true)
}

fn subdirectory(data_dir: &DataDir, name: &str) -> Result<DataDir> {
    DataDir::resolve(Some(data_dir.path().join(name)))
}

fn rename(from: &Path, to: &Path) -> Result<()> {
    let parents = [to, from].into_iter().filter_map(Path::parent);
    let moved =
        fs::rename(from, to).and_then(|()| parents.into_iter().try_for_each(sync_directory));
    moved.with_context(|| format!("cannot move {} to {}", from.display(), to.display()))
}

fn remove(directory: &Path) -> Result<()> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.with_context(|| format!("cannot remove {}", directory.display())),
    }
}
