//! A Synod daemon with its own data directory and a free gateway port.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};

/// The first command starts the daemon. Dropping this value stops the daemon and its apps.
pub(crate) struct PrivateDaemon {
    synod: PathBuf,
    dir: PathBuf,
}

impl PrivateDaemon {
    pub(crate) fn new(synod: &Path, dir: &Path) -> anyhow::Result<Self> {
        Ok(Self { synod: std::path::absolute(synod)?, dir: std::path::absolute(dir)? })
    }

    /// Returns the parent of the data directory and of each app's directory.
    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the variables that direct a `synod` command to this daemon.
    pub(crate) fn env(&self) -> [(&'static str, PathBuf); 2] {
        [("SYNOD_DATA_DIR", self.dir.join("data")), ("SYNOD_GATEWAY_PORT", "0".into())]
    }

    /// Runs a `synod` command and returns its standard output.
    pub(crate) fn run(&self, args: &[&str]) -> anyhow::Result<String> {
        let output = Command::new(&self.synod).args(args).envs(self.env()).output();
        let output = output.with_context(|| format!("failed to start {}", self.synod.display()))?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "`synod {}` failed: {errors}", args.join(" "));
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Writes `manifest` into the directory `app`, and starts the app.
    pub(crate) fn up(&self, app: &str, manifest: &str, args: &[&str]) -> anyhow::Result<()> {
        fs::create_dir_all(self.dir.join(app))?;
        let file = self.dir.join(app).join("app.toml");
        fs::write(&file, manifest)?;
        self.run(&[&["up", "--detach", &file.to_string_lossy()], args].concat()).map(drop)
    }
}

impl Drop for PrivateDaemon {
    fn drop(&mut self) {
        for args in [["down", "--all"], ["daemon", "stop"]] {
            if let Err(error) = self.run(&args) {
                eprintln!("warning: {error:#}");
            }
        }
    }
}
