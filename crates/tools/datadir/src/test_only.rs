//! Records the apps that a data directory has run only in tests.
//!
//! `synod test` runs an app on a copy of its services' `data` directories. Those files must stay
//! consistent with the app's events in the store. A test may therefore use the copy only in a data
//! directory that holds none of the real app's events.

use std::fs;
use std::io::ErrorKind;
use std::path::PathBuf;

use anyhow::{Context, Result};

use crate::data_dir::DataDir;
use crate::test_sandbox;

/// Marks the app as test-only, unless it has run here on its real data. Returns whether it is marked.
pub fn mark(data_dir: &DataDir, app: &str) -> Result<bool> {
    let marker = marker(data_dir, app);
    // A log directory shows that the app has run here before, because no release deletes logs on
    // `synod down`. In that case, leave the marker as it is.
    if !data_dir.path().join("logs").join(app).exists() {
        fs::create_dir_all(&marker)
            .with_context(|| format!("cannot create {}", marker.display()))?;
    }
    Ok(marker.exists())
}

/// Removes the test-only marker, because the app now runs here on its real data. Fails if the
/// daemon is in a test's sandbox, which hides that data.
pub fn clear(data_dir: &DataDir, app: &str) -> Result<()> {
    test_sandbox::reject_daemon_in_other_sandbox(data_dir)?;
    // Inside a test's sandbox, `synod up` still uses the copied data, so keep the marker.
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
