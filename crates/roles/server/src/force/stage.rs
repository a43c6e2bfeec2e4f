//! Putting a new store and its certificates in the place of the old ones, whenever the power fails.
//!
//! The new files are written into a draft directory, and one rename makes the draft the stage. Before that rename the
//! old files count, and the draft is thrown away. After it the new ones count, and any start moves what is still on
//! the stage into place. The old files go to a directory that is a data directory itself.

use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::{Context, Result};
use synod_datadir::DataDir;
use synod_datadir::credentials::credentials_file;
use synod_member::StoreIdentity;
use synod_sys::file::sync_directory;

use crate::identity::authority_file;

const DRAFT: &str = "forcing.draft";
const STAGE: &str = "forcing";

/// The store comes last: while it is on the stage, it says where the old files go.
const PARTS: [fn(&DataDir) -> PathBuf; 3] = [authority_file, credentials_file, DataDir::store];

/// Where the files are kept that the cluster of `new` has replaced.
pub(super) fn archive_dir(data_dir: &DataDir, new: StoreIdentity) -> PathBuf {
    data_dir.path().join(format!("before-{}", new.cluster))
}

/// Has `fill` write the new files durably, and makes them count.
pub(super) fn write(data_dir: &DataDir, fill: impl FnOnce(&DataDir) -> Result<()>) -> Result<()> {
    let draft = subdirectory(data_dir, DRAFT)?;
    draft.create()?;
    if let Err(error) = fill(&draft) {
        // It takes room, and the next start tries to remove it again.
        let _ = fs::remove_dir_all(draft.path());
        return Err(error.context("the new store can't be written; the old one is as it was"));
    }
    rename(draft.path(), &data_dir.path().join(STAGE))
}

/// Moves what is on the stage into place, and answers whether there was a stage.
pub(super) fn install(data_dir: &DataDir) -> Result<bool> {
    remove(&data_dir.path().join(DRAFT))?;
    let stage = subdirectory(data_dir, STAGE)?;
    if !stage.path().exists() {
        return Ok(false);
    }
    if let Some(new) = synod_member::identity(&stage.store())? {
        let archive = DataDir::resolve(Some(archive_dir(data_dir, new)))?;
        archive.create()?;
        sync_directory(data_dir.path())?;
        for part in PARTS.into_iter().filter(|part| part(&stage).exists()) {
            if part(data_dir).exists() {
                rename(&part(data_dir), &part(&archive))?;
            }
            rename(&part(&stage), &part(data_dir))?;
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
