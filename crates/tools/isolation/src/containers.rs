//! Keeps the containers of a copy apart from the real app.
//!
//! Volumes need nothing here, because they are in the copy's own data directory.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder};
use std::os::unix::fs::{DirBuilderExt, symlink};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use synod_agent::SHARED_IMAGES_LINK;
use synod_datadir::DataDir;
use synod_spec::{App, MountSource, Service};

use crate::{is_allowed, resolve};

/// Returns the image store of `data_dir`, if the app needs one.
pub fn image_store(app: &App, data_dir: &DataDir) -> Option<PathBuf> {
    let is_stored = |service: &Service| service.image().is_some() || service.artifact.is_some();
    app.services.values().any(is_stored).then(|| resolve(&data_dir.images()))
}

/// Lets the daemon of `data_dir` run the images of another directory's `store`.
pub fn share_images(store: &Path, data_dir: &DataDir) -> Result<()> {
    let link = data_dir.path().join(SHARED_IMAGES_LINK);
    if fs::read_link(&link).is_ok_and(|target| target == store) {
        return Ok(());
    }
    let _ = fs::remove_file(&link);
    let created = DirBuilder::new().recursive(true).mode(0o700).create(data_dir.path());
    created
        .and_then(|()| symlink(store, &link))
        .with_context(|| format!("cannot create {}", link.display()))
}

/// Makes the bind mounts of real files read-only. Returns a note for each path.
pub fn protect_binds(app: &mut App, data_dir: &DataDir, allow_list: &[String]) -> BTreeSet<String> {
    let containers = app.services.values_mut().filter_map(|service| service.container.as_mut());
    let mut notes = BTreeSet::new();
    for mount in containers.flat_map(|container| &mut container.mounts) {
        let MountSource::Bind(path) = &mount.source else { continue };
        let is_exempt = path.starts_with(data_dir.path()) || is_allowed(&resolve(path), allow_list);
        if !is_exempt && !std::mem::replace(&mut mount.read_only, true) {
            let path = path.display();
            notes.insert(format!(
                "note: the copy mounts {path} read-only; --allow {path} lets it change the real files"
            ));
        }
    }
    notes
}
