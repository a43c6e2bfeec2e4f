//! Records apps that were taken down while no daemon could start. The next daemon removes them
//! before it starts anything.

use std::path::PathBuf;
use std::{fs, io};

use anyhow::{Context, Result};
use synod_jobs::{AppChangeError, Jobs};
use synod_sys::file::{Durability, replace};

use crate::data_dir::DataDir;

/// Writes a marker for the next daemon.
pub fn record(data_dir: &DataDir, app: &str) -> Result<()> {
    let directory = marker_dir(data_dir);
    fs::create_dir_all(&directory)
        .and_then(|()| replace(&directory.join(app), b"", Durability::Durable))
        .with_context(|| format!("cannot write below {}", directory.display()))
}

/// Removes the marker of an app that is being started again.
pub fn cancel(data_dir: &DataDir, app: &str) -> Result<()> {
    let marker = marker_dir(data_dir).join(app);
    match fs::remove_file(&marker) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(error).with_context(|| format!("cannot remove {}", marker.display()))
        }
        _ => Ok(()),
    }
}

/// Takes down all marked apps.
pub async fn apply(data_dir: &DataDir, jobs: &Jobs) -> Result<()> {
    let markers = match fs::read_dir(marker_dir(data_dir)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        markers => markers?,
    };
    for marker in markers {
        let marker = marker?;
        let Ok(app) = marker.file_name().into_string() else { continue };
        match jobs.down(&app).await {
            Ok(()) => tracing::info!(app, "taken down, as requested while no daemon was running"),
            Err(AppChangeError::NotFound(_)) => {}
            Err(error) => return Err(error.into()),
        }
        fs::remove_file(marker.path())?;
    }
    Ok(())
}

fn marker_dir(data_dir: &DataDir) -> PathBuf {
    data_dir.path().join("down")
}
