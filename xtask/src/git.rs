//! Runs git.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};

/// Runs git in the clone at `root` and returns its standard output.
pub(crate) fn output(root: &Path, args: &[&str]) -> anyhow::Result<String> {
    // Git would otherwise use the repository of a parent directory.
    ensure!(root.join(".git").exists(), "{} is not a git clone", root.display());
    let output =
        Command::new("git").args(args).current_dir(root).output().context("failed to start git")?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "`git {}` failed: {}", args.join(" "), errors.trim());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
