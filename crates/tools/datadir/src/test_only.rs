//! Records the apps that a data directory has run only in tests.
//!
//! An app's events and its services' `data` belong together. A test may therefore replace `data`
//! with a copy only in a data directory that holds none of the real app's events.

use std::fs;
use std::io::ErrorKind;
use std::path::PathBuf;

use anyhow::{Context, Result};

use crate::data_dir::DataDir;
use crate::test_sandbox;

/// Marks the app as test-only, unless it has run here on its real data. Returns whether it is marked.
pub fn mark(data_dir: &DataDir, app: &str) -> Result<bool> {
    let marker = marker(data_dir, app);
    // Logs outlive `down`, in every release.
    if !data_dir.path().join("logs").join(app).exists() {
        fs::create_dir_all(&marker)
            .with_context(|| format!("cannot create {}", marker.display()))?;
    }
    Ok(marker.exists())
}

/// Records that the app runs here on its real data. Fails if the daemon cannot reach that data.
pub fn clear(data_dir: &DataDir, app: &str) -> Result<()> {
    test_sandbox::reject_daemon_in_other_sandbox(data_dir)?;
    // A `synod up` that a test's command runs still gets the copy.
    if test_sandbox::is_inside() {
        return Ok(());
    }
    let marker = marker(data_dir, app);
    match fs::remove_dir(&marker) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.with_context(|| format!("cannot remove {}", marker.display())),
    }
}

fn marker(data_dir: &DataDir, app: &str) -> PathBuf {
    data_dir.path().join("test-only").join(app)
}
