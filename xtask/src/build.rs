//! Builds the workspace's executables, and locates external programs.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, ensure};

use crate::cargo;

/// Returns the binary that `SYNOD_BINARY` names, if the variable is set.
pub(crate) fn installed_synod() -> anyhow::Result<Option<PathBuf>> {
    let Some(file) = std::env::var_os("SYNOD_BINARY") else { return Ok(None) };
    ensure!(Path::new(&file).is_file(), "SYNOD_BINARY={} is not a file", file.display());
    eprintln!("using SYNOD_BINARY={}", file.display());
    Ok(Some(std::path::absolute(file)?))
}

/// Returns the binary that `SYNOD_BINARY` names, or builds one. The `dev` build is the tests' binary.
pub(crate) fn synod(root: &Path, profile: &str) -> anyhow::Result<PathBuf> {
    match installed_synod()? {
        Some(file) => Ok(file),
        None if profile == "dev" => executable(root, &["build"], "synod", profile),
        None => program(root, "synod", profile),
    }
}

/// Builds a package's bench and returns its path.
pub(crate) fn bench(
    root: &Path,
    package: &str,
    name: &str,
    profile: &str,
) -> anyhow::Result<PathBuf> {
    let args = ["bench", "--no-run", "--package", package, "--bench", name];
    executable(root, &args, name, profile)
}

/// Builds a test that runs on its own, reusing the build of `cargo test --workspace`.
pub(crate) fn test(root: &Path, name: &str) -> anyhow::Result<PathBuf> {
    executable(root, &["test", "--no-run", "--workspace", "--test", name], name, "test")
}

/// Builds a binary without a test harness, using the features of `cargo test --workspace` so that
/// it reuses that build.
pub(crate) fn program_as_test(root: &Path, name: &str) -> anyhow::Result<PathBuf> {
    executable(root, &["test", "--no-run", "--workspace", "--bin", name], name, "test")
}

/// Builds a package's binary and returns its path.
pub(crate) fn program(root: &Path, name: &str, profile: &str) -> anyhow::Result<PathBuf> {
    executable(root, &program_arguments(name), name, profile)
}

/// Like [`program`], but builds the workspace at `source` into `target`.
pub(crate) fn program_in(
    source: &Path,
    target: &Path,
    name: &str,
    profile: &str,
) -> anyhow::Result<PathBuf> {
    let mut args = program_arguments(name).to_vec();
    let target = target.to_str().context("the target directory's path is not valid UTF-8")?;
    args.extend(["--target-dir", target]);
    executable(source, &args, name, profile)
}

/// Builds one of the lab's programs from the workspace at `source`. Both use the same features, so
/// that they share their libraries.
pub(crate) fn lab_in(source: &Path, target: &Path, name: &str) -> anyhow::Result<PathBuf> {
    let target = target.to_str().context("the target directory's path is not valid UTF-8")?;
    let package = ["build", "--package", "synod-lab", "--features", "marks,mutants"];
    let args = [&package[..], &["--bin", name, "--target-dir", target]].concat();
    executable(source, &args, name, "release")
}

fn program_arguments(name: &str) -> [&str; 5] {
    ["build", "--package", name, "--bin", name]
}

/// Runs cargo with `args`, and returns the path of the executable `name` that it built.
pub(crate) fn executable(
    root: &Path,
    args: &[&str],
    name: &str,
    profile: &str,
) -> anyhow::Result<PathBuf> {
    let built = cargo::command()
        .current_dir(root)
        .args(args)
        .args(["--locked", "--message-format", "json-render-diagnostics", "--profile", profile])
        .stderr(Stdio::inherit())
        .output()
        .context("failed to start cargo")?;
    ensure!(built.status.success(), "failed to build {name}; see above");
    let executable = |line: &str| {
        let message: serde_json::Value = serde_json::from_str(line).ok()?;
        let is_wanted = message["target"]["name"] == name;
        is_wanted.then(|| message["executable"].as_str().map(PathBuf::from)).flatten()
    };
    let messages = String::from_utf8_lossy(&built.stdout);
    let found = messages.lines().find_map(executable);
    found.with_context(|| format!("cargo did not report the path of {name}"))
}

/// Searches `PATH`, and then `/usr/sbin`, where Debian installs servers.
pub(crate) fn find_program(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let dirs = std::env::split_paths(&path).chain([PathBuf::from("/usr/sbin")]);
    dirs.map(|dir| dir.join(name)).find(|file| file.is_file())
}
