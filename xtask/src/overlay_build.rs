//! Builds the mutants and the Byzantine binary from a copy of the tree with overlays (source
//! patches that insert bugs) applied.
//!
//! The copy persists in the target directory, and unchanged files are not rewritten. Cargo compares
//! modification times, so the next build is incremental.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::{Context, anyhow};
use synod_overlay::{BYZANTINE_FOLDER, FOLDER, apply, read_all, switch_on};

use crate::{build, cargo};

/// The paths that a build needs: the sources, the docs that they include, and every workspace
/// manifest.
const COPIED_PATHS: [&str; 7] =
    ["Cargo.lock", "Cargo.toml", "crates", "docs", "examples", "fuzz", "xtask"];

/// The name of `crates/` in the tree and in the copy. They must differ: the two share a target
/// directory to reuse third-party builds, and cargo conflates crates with the same name, version
/// and relative path, even across workspaces.
const CRATES_DIR_RENAME: (&str, &str) = ("crates", "overlaid");

/// Builds one of the lab's programs with every known bug compiled in, each behind its switch.
pub(crate) fn build_lab_program(root: &Path, name: &str) -> anyhow::Result<PathBuf> {
    let (target, patched) = (cargo::target_dir(root), patched_files(root, FOLDER)?);
    let copy = target.join("overlaid");
    write_copy(root, &copy, patched)?;
    build::lab_in(&copy, &target, name)
}

/// Builds a Byzantine `synod` and returns its path. It uses a separate target directory, so that it
/// never overwrites the honest binary.
pub(crate) fn build_byzantine_synod(root: &Path) -> anyhow::Result<PathBuf> {
    let (dir, mut patched) =
        (cargo::target_dir(root).join("liar"), patched_files(root, BYZANTINE_FOLDER)?);
    switch_on(&mut patched, "L1");
    write_copy(root, &dir.join("source"), patched)?;
    build::program_in(&dir.join("source"), &dir.join("target"), "synod", "dev")
}

/// Applies the overlays in `dir`, and returns the new contents of the changed files.
fn patched_files(root: &Path, dir: &str) -> anyhow::Result<BTreeMap<String, String>> {
    let overlays = read_all(&root.join(dir))?;
    apply(&overlays, |path| fs::read_to_string(root.join(path)).ok()).map_err(|errors| {
        let errors: Vec<String> = errors.iter().map(ToString::to_string).collect();
        anyhow!("{}", errors.join("\nerror: "))
    })
}

fn write_copy(root: &Path, copy: &Path, patched: BTreeMap<String, String>) -> anyhow::Result<()> {
    let mut changed: BTreeMap<PathBuf, Vec<u8>> =
        patched.into_iter().map(|(path, text)| (root.join(path), text.into_bytes())).collect();
    let manifest = root.join("Cargo.toml");
    let text = fs::read_to_string(&manifest)?;
    let (from, to) = (format!("\"{}/", CRATES_DIR_RENAME.0), format!("\"{}/", CRATES_DIR_RENAME.1));
    changed.insert(manifest, text.replace(&from, &to).into_bytes());

    fs::create_dir_all(copy)?;
    for name in COPIED_PATHS {
        let to = if name == CRATES_DIR_RENAME.0 { CRATES_DIR_RENAME.1 } else { name };
        mirror(&root.join(name), &copy.join(to), &changed)
            .with_context(|| format!("failed to copy {name} to {}", copy.display()))?;
    }
    Ok(())
}

/// Syncs `to` with `from`, substituting the contents in `changed`.
fn mirror(from: &Path, to: &Path, changed: &BTreeMap<PathBuf, Vec<u8>>) -> io::Result<()> {
    if !from.is_dir() {
        let contents = changed.get(from).cloned().map_or_else(|| fs::read(from), Ok)?;
        let is_current = fs::read(to).is_ok_and(|existing| existing == contents);
        return if is_current { Ok(()) } else { fs::write(to, contents) };
    }
    fs::create_dir_all(to)?;
    let names = names_in(from)?;
    for stale in names_in(to)?.difference(&names) {
        let stale = to.join(stale);
        if stale.is_dir() { fs::remove_dir_all(stale)? } else { fs::remove_file(stale)? }
    }
    names.iter().try_for_each(|name| mirror(&from.join(name), &to.join(name), changed))
}

fn names_in(dir: &Path) -> io::Result<BTreeSet<OsString>> {
    fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mirror_preserves_mtime_of_unchanged_files() {
        let dir = tempfile::tempdir().expect("create temp dir");
        let (from, to) = (dir.path().join("from"), dir.path().join("to"));
        fs::create_dir_all(from.join("src")).expect("create temp dir");
        let write = |name: &str, text: &str| fs::write(from.join(name), text).expect("write file");
        let read = |name: &str| fs::read_to_string(to.join(name)).ok();
        let time = |name: &str| {
            fs::metadata(to.join(name))
                .and_then(|metadata| metadata.modified())
                .expect("read mtime")
        };
        write("src/old.rs", "old");
        write("src/same.rs", "same");
        write("src/laid.rs", "right");
        let changed = BTreeMap::from([(from.join("src/laid.rs"), b"wrong".to_vec())]);
        mirror(&from, &to, &changed).expect("mirror tree");
        let times = [time("src/same.rs"), time("src/laid.rs")];
        fs::remove_file(from.join("src/old.rs")).expect("remove file");
        write("src/new.rs", "new");
        mirror(&from, &to, &changed).expect("mirror tree");
        assert_eq!((read("src/old.rs"), read("src/new.rs").as_deref()), (None, Some("new")));
        assert_eq!(read("src/laid.rs").as_deref(), Some("wrong"));
        assert_eq!([time("src/same.rs"), time("src/laid.rs")], times);
    }
}
