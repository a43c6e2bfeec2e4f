//! Builds the binaries of earlier releases from their commits, and caches them in `target/released`.

use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};

use crate::{build, cargo};

/// The commit of release 0.1.0.
pub(crate) const FIRST_RELEASE: &str = "50ea9545fcf195ae63b82a468e0111839e773465";
/// The commits of all releases, oldest first.
pub(crate) const RELEASES: [&str; 2] = [FIRST_RELEASE, "171bce08a9da9f808eb72763e01d3356f7d16786"];

/// Returns the binary of a release. Prints a warning and returns `None` if this clone lacks the commit.
pub(crate) fn program(root: &Path, commit: &str) -> anyhow::Result<Option<PathBuf>> {
    if let Some(configured) = env::var_os("SYNOD_RELEASED").filter(|_| commit == FIRST_RELEASE) {
        ensure!(
            Path::new(&configured).is_file(),
            "SYNOD_RELEASED={} is not a file",
            configured.display()
        );
        return Ok(Some(std::path::absolute(configured)?));
    }
    let cache_dir = cargo::target_dir(root).join("released").join(&commit[..7]);
    let program = cache_dir.join("synod");
    if program.is_file() {
        return Ok(Some(program));
    }
    if !has_commit(root, commit) {
        eprintln!(
            "== THE RELEASED PROGRAM IS MISSING: this clone has no commit {commit}; get it with \
             `git fetch --unshallow`, or copy a build of it to {}",
            program.display()
        );
        return Ok(None);
    }
    eprintln!("== building the release of {} once, for {}", &commit[..7], program.display());
    let source = cache_dir.join("source");
    export(root, commit, &source)?;
    // Use a separate target directory: cargo conflates crates with the same name and version across
    // workspaces, and would reuse the current ones. An optimized build would write the same data
    // and take much longer.
    let built = build::program_in(&source, &cache_dir.join("target"), "synod", "dev")?;
    // Rename into place, so that an interrupted copy is not mistaken for the binary.
    let temp_file = cache_dir.join("synod.draft");
    fs::copy(&built, &temp_file).with_context(|| format!("failed to copy {}", built.display()))?;
    fs::rename(&temp_file, &program)?;
    fs::remove_dir_all(&source)?;
    fs::remove_dir_all(cache_dir.join("target"))?;
    Ok(Some(program))
}

fn has_commit(root: &Path, commit: &str) -> bool {
    let name = format!("{commit}^{{commit}}");
    let mut git = Command::new("git");
    git.current_dir(root).args(["cat-file", "-e", &name]).stderr(Stdio::null());
    git.status().is_ok_and(|status| status.success())
}

/// Extracts the files of `commit` into `source`, replacing its contents.
fn export(root: &Path, commit: &str, source: &Path) -> anyhow::Result<()> {
    match fs::remove_dir_all(source) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error.into()),
        _ => fs::create_dir_all(source)?,
    }
    let mut archive = Command::new("git")
        .current_dir(root)
        .args(["archive", "--format=tar", commit])
        .stdout(Stdio::piped())
        .spawn()
        .context("failed to start git")?;
    let files = archive.stdout.take().context("stdout is not piped")?;
    let unpacked = Command::new("tar").arg("-x").arg("-C").arg(source).stdin(files).status();
    ensure!(archive.wait()?.success(), "git archive failed; see above");
    ensure!(unpacked.context("failed to start tar")?.success(), "tar failed; see above");
    Ok(())
}
