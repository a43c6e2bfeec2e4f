//! Keeps a test's copy of the services' `data` directories for later tests with the same
//! `--data-dir`. The store keeps the events of earlier tests, and the data must match them.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, symlink};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use synod_datadir::DataDir;
use synod_isolation::{DataCopy, resolve, temporary_directory};
use synod_operation::{Failure, FailureKind};
use synod_term::Terminal;

/// Returns the path of the app's copy, which may be a symlink.
pub(super) fn path(data_dir: &DataDir, app: &str) -> PathBuf {
    resolve(data_dir.path()).join("test-data").join(app)
}

/// Opens the copy at `path`. The first test creates it.
pub(super) fn open(
    path: &Path,
    copy: &mut DataCopy,
    allow_list: &[String],
    terminal: &Terminal,
) -> Result<()> {
    let copy_dir = find_or_create(path, copy)?;
    let origin = if copy.reopen(&copy_dir)? {
        "the test continues with the data and events of earlier tests".to_owned()
    } else if let Some(busy_dir) = copy.save_unless_busy(allow_list)?.first() {
        format!("{} is in use, so the test starts with empty data", busy_dir.display())
    } else {
        "the test runs on a copy of the data (--in-place uses the real data)".to_owned()
    };
    copy.create_missing_directories()?;
    terminal.info(&format!("{origin}; its data is kept in {}", copy_dir.display()));
    Ok(())
}

/// Returns the directory of the copy, and creates it if there is none.
fn find_or_create(path: &Path, copy: &DataCopy) -> Result<PathBuf> {
    let conflict = |reason: &str| {
        let path = path.display();
        let message = format!(
            "the data of earlier tests, {path}, {reason}; nothing was started. Use a new --data-dir"
        );
        Err(Failure::new(FailureKind::Conflict, message).into())
    };
    if let Ok(target) = fs::read_link(path) {
        // If the temporary directory was deleted, another user may have recreated it.
        let is_owned_by_user = fs::symlink_metadata(&target)
            .is_ok_and(|metadata| metadata.is_dir() && metadata.uid() == synod_sys::user::id());
        return if is_owned_by_user {
            Ok(target)
        } else {
            conflict("has been deleted, but not their events")
        };
    }
    if path.exists() && copy.has_other_users() {
        return conflict("is not accessible to services that run as other users");
    }
    let cannot_create = || format!("cannot create {}", path.display());
    let create = |dir| DirBuilder::new().recursive(true).mode(0o700).create(dir);
    // Keep the copy outside the daemon's data directory if services run as other users, which
    // cannot enter it, or if the copy would lie inside a directory that is being copied.
    if copy.has_other_users() || copy.directories().iter().any(|dir| path.starts_with(dir)) {
        let outside = temporary_directory("synod-test-")?;
        path.parent().map_or(Ok(()), create).with_context(cannot_create)?;
        symlink(outside.path(), path).with_context(cannot_create)?;
        return Ok(outside.keep());
    }
    create(path).with_context(cannot_create)?;
    Ok(path.to_owned())
}
