//! Apps that were taken down while no daemon could start: the next one does the rest before it starts
//! anything.

use std::path::PathBuf;
use std::{fs, io};

use anyhow::{Context, Result};
use synod_jobs::{AppChangeError, Jobs};
use synod_sys::file::{Durability, replace};

use crate::data_dir::DataDir;

/// Leaves a note for the next daemon.
pub fn note(data_dir: &DataDir, app: &str) -> Result<()> {
    let notes = notes(data_dir);
    fs::create_dir_all(&notes)
        .and_then(|()| replace(&notes.join(app), b"", Durability::Durable))
        .with_context(|| format!("cannot write below {}", notes.display()))
}

/// Removes the note, since the app is started again.
pub fn forget(data_dir: &DataDir, app: &str) -> Result<()> {
    let note = notes(data_dir).join(app);
    match fs::remove_file(&note) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(error).with_context(|| format!("cannot remove {}", note.display()))
        }
        _ => Ok(()),
    }
}

/// Takes down the apps that there are notes for.
pub async fn carry_out(data_dir: &DataDir, jobs: &Jobs) -> Result<()> {
    let noted = match fs::read_dir(notes(data_dir)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        noted => noted?,
    };
    for note in noted {
        let note = note?;
        let Ok(app) = note.file_name().into_string() else { continue };
        match jobs.down(&app).await {
            Ok(()) => tracing::info!(app, "taken down, as was asked for without a daemon"),
            Err(AppChangeError::NotFound(_)) => {}
            Err(error) => return Err(error.into()),
        }
        fs::remove_file(note.path())?;
    }
    Ok(())
}

fn notes(data_dir: &DataDir) -> PathBuf {
    data_dir.path().join("down")
}
