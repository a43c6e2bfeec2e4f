//! The sandbox of a test: its copy is mounted over the real `data`, and the network is the machine's.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::ValueEnum;
use synod_datadir::{DataDir, test_sandbox};
use synod_isolation::sandbox::{self, Sandbox};
use synod_isolation::{DataCopy, resolve};
use synod_spec::App;
use synod_sys::lock::LockFile;
use synod_sys::namespace::NetworkMode;
use synod_term::Terminal;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(super) enum TestSandboxMode {
    /// Mount the test's copy over the real data
    #[default]
    Files,
    /// Use no namespaces
    Off,
}

pub(super) struct SandboxMounts {
    pub(super) copy: DataCopy,
    pub(super) hidden_dirs: BTreeSet<PathBuf>,
}

impl SandboxMounts {
    /// Moves this process, which must have one thread, into the sandbox.
    pub(super) fn enter(mut self, app: &App, data_dir: &DataDir) -> Result<()> {
        for dir in self.copy.directories() {
            // A mount needs a target directory. Ignore errors: if this user cannot create it,
            // neither can the services.
            let parent = dir.parent().map_or(Ok(()), fs::create_dir_all);
            let _ = parent.and_then(|()| DirBuilder::new().mode(0o700).create(&dir));
        }
        let marker = test_sandbox::marker(data_dir);
        fs::create_dir_all(&marker)
            .with_context(|| format!("cannot create {}", marker.display()))?;
        self.hidden_dirs.insert(marker);
        let images = data_dir.path().join(synod_agent::SHARED_IMAGES_LINK).canonicalize().ok();
        Sandbox::enter(app, NetworkMode::Shared, &self.hidden_dirs, images.as_deref())?
            .mount_copy(&self.copy)
    }
}

/// Returns the reason, if the test cannot have a sandbox.
pub(super) fn unavailable_reason(
    mode: TestSandboxMode,
    data_dir: &DataDir,
    app: &App,
    copy: &DataCopy,
) -> Result<Option<String>> {
    if mode == TestSandboxMode::Off {
        return Ok(Some("--sandbox off".to_owned()));
    }
    if LockFile::holder(&data_dir.lock())?.is_some() {
        return Ok(Some(format!("a daemon already runs on {}", data_dir.path().display())));
    }
    let directories = copy.directories();
    let mut needed = sandbox::required_paths(app)?.into_iter().chain([resolve(data_dir.path())]);
    if let Some(path) = needed.find(|path| directories.iter().any(|dir| path.starts_with(dir))) {
        return Ok(Some(format!("the test needs {}, which is inside `data`", path.display())));
    }
    let probe_error = sandbox::unavailable_reason(NetworkMode::Shared)?;
    Ok(probe_error.map(|reason| format!("cannot create namespaces: {reason}")))
}

pub(super) fn warn_unprotected(reason: &str, terminal: &Terminal) {
    terminal.info(&format!(
        "warning: this test has no sandbox ({reason}), so only $SYNOD_DATA is redirected; a program \
         that opens its data by another path changes the real data"
    ));
}
