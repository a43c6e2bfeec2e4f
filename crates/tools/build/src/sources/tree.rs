//! Lists the files under a directory, except generated and downloaded ones.

use std::collections::{BTreeSet, HashSet};
use std::fs::{self, File, Metadata};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Directories that hold outputs, tools or downloaded packages.
const IGNORED_DIRS: [&str; 10] = [
    "__pycache__",
    "bower_components",
    "build",
    "dist",
    "dist-packages",
    "node_modules",
    "site-packages",
    "target",
    "vendor",
    "venv",
];
/// Files that mark their directory as a cache or virtual environment.
const MARKER_FILES: [&str; 2] = ["CACHEDIR.TAG", "pyvenv.cfg"];

/// A larger tree is probably a home directory, not a project.
const ENTRIES_MAX: usize = 50_000;

#[derive(Debug, Default)]
pub(crate) struct FileTree {
    /// The matching files, including symlinks.
    pub(crate) files: BTreeSet<PathBuf>,
    /// The root and all scanned subdirectories.
    pub(crate) dirs: BTreeSet<PathBuf>,
}

impl FileTree {
    /// Scans `root`, except for `excluded`. Unreadable entries are skipped: they belong to another
    /// user or were just deleted. Returns `None` if there are too many entries.
    pub(crate) fn read(
        root: &Path,
        excluded: &BTreeSet<PathBuf>,
        is_wanted: impl Fn(&Path) -> bool,
    ) -> Option<Self> {
        let mut tree = Self::default();
        let mut pending = vec![root.to_owned()];
        // Symlinks may form cycles.
        let mut seen = HashSet::new();
        let mut count = 0;
        while let Some(dir) = pending.pop() {
            let Ok(meta) = fs::metadata(&dir) else { continue };
            if !seen.insert((meta.dev(), meta.ino())) {
                continue;
            }
            let Ok(entries) = fs::read_dir(&dir) else { continue };
            let entries: Vec<_> = entries.flatten().collect();
            count += entries.len();
            if count > ENTRIES_MAX {
                return None;
            }
            let is_mark =
                |entry: &fs::DirEntry| MARKER_FILES.iter().any(|mark| entry.file_name() == *mark);
            if dir != root && entries.iter().any(is_mark) {
                continue;
            }
            for entry in entries {
                let (path, name) = (entry.path(), entry.file_name());
                if name.as_encoded_bytes().starts_with(b".") || excluded.contains(&path) {
                    continue;
                }
                let Ok(kind) = entry.file_type() else { continue };
                let is_dir = if kind.is_symlink() { path.is_dir() } else { kind.is_dir() };
                if is_dir {
                    if !IGNORED_DIRS.iter().any(|ignored| name == *ignored) {
                        pending.push(path);
                    }
                } else if is_wanted(&path) && path.is_file() {
                    tree.files.insert(path);
                }
            }
            tree.dirs.insert(dir);
        }
        Some(tree)
    }
}

/// Returns the device and inode of files that stdout and stderr are redirected to. Otherwise the
/// output of `synod up > log` would count as a change.
pub(crate) fn redirected_outputs() -> Vec<(u64, u64)> {
    let outputs =
        [io::stdout().as_fd().try_clone_to_owned(), io::stderr().as_fd().try_clone_to_owned()];
    let metas =
        outputs.into_iter().flatten().filter_map(|output| File::from(output).metadata().ok());
    metas.filter(Metadata::is_file).map(|meta| (meta.dev(), meta.ino())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skips_generated_files_and_follows_symlinks() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let root = dir.path().join("app");
        let elsewhere = dir.path().join("shared");
        for file in [
            "app/main.py",
            "app/lib/a.py",
            "app/notes.txt",
            "app/.git/x.py",
            "app/env/pyvenv.cfg",
            "app/env/lib/x.py",
            "app/node_modules/x.py",
            "app/data/x.py",
            "shared/b.py",
        ] {
            let path = dir.path().join(file);
            fs::create_dir_all(path.parent().expect("path has a parent")).expect("a directory");
            fs::write(path, "").expect("write file");
        }
        std::os::unix::fs::symlink(&elsewhere, root.join("shared")).expect("a link");
        std::os::unix::fs::symlink(&root, root.join("lib/circle")).expect("a link");
        let data_dirs = [root.join("data")].into();
        let tree =
            FileTree::read(&root, &data_dirs, |path| path.extension().is_some_and(|e| e == "py"));
        let tree = tree.expect("it is small");
        let files: Vec<_> =
            tree.files.iter().map(|path| path.strip_prefix(&root).expect("below")).collect();
        assert_eq!(files, ["lib/a.py", "main.py", "shared/b.py"].map(Path::new));
        assert_eq!(tree.dirs.len(), 3);
    }
}
