//! The temporary directory of a rehearsal.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use synod_cli_session::CliSession;
use synod_datadir::DataDir;
use synod_isolation::temporary_directory;
use tempfile::TempDir;

/// Holds the rehearsal's daemon state and copies of the app's data. Deleted on drop.
pub(super) struct ScratchDir {
    dir: TempDir,
    session: CliSession,
}

impl ScratchDir {
    pub(super) fn new(session: &CliSession) -> Result<Self> {
        let dir = temporary_directory("synod-rehearsal-")?;
        let data_dir = DataDir::resolve(Some(dir.path().join("state")))?;
        let session = CliSession { data_dir, terminal: session.terminal.into_quiet() };
        Ok(Self { dir, session })
    }

    /// Returns the session for the rehearsal's own daemon.
    pub(super) fn session(&self) -> &CliSession {
        &self.session
    }

    pub(super) fn path(&self) -> &Path {
        self.dir.path()
    }

    /// Returns the path of the file that captures the load's output.
    pub(super) fn load_log(&self) -> PathBuf {
        self.dir.path().join("load.log")
    }

    /// Removes the state of the previous seed's daemon.
    pub(super) fn reset(&self) -> Result<()> {
        let state = self.session.data_dir.path();
        synod_images::remove_tree(state)
            .with_context(|| format!("cannot remove {}", state.display()))
    }
}

impl Drop for ScratchDir {
    fn drop(&mut self) {
        // `TempDir` cannot remove the files of a container's users.
        let _ = synod_images::remove_tree(self.dir.path());
    }
}
