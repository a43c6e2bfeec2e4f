//! Starts cargo, and locates its target directory.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};

/// Returns the cargo that runs xtask, without the variables that describe xtask's package.
///
/// Some build scripts track these variables, and would rerun on every switch between a shell and xtask.
pub(crate) fn command() -> Command {
    let mut command = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    for (name, _) in env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(&name);
        }
    }
    command
}

/// Runs cargo in `root` and returns its standard output.
pub(crate) fn output(root: &Path, args: &[&str]) -> anyhow::Result<String> {
    let output =
        command().args(args).current_dir(root).output().context("failed to start cargo")?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "`cargo {}` failed:\n{errors}", args.join(" "));
    Ok(String::from_utf8(output.stdout)?)
}

pub(crate) fn target_dir(root: &Path) -> PathBuf {
    root.join(env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()))
}
