//! Detects changes to the user's files in the directories that services run in.
//!
//! The `writes` module lists open files, which misses a program that opens, writes and closes a
//! file. Sizes and modification times reveal such a write afterwards, but not the writer.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::Result;
use synod_isolation::is_allowed;
use synod_operation::{Failure, FailureKind};
use synod_spec::App;
use synod_sys::process::written_files;

use super::writes::SYSTEM_DIRS;

/// Directories of regenerable tool data, which are not scanned.
const TOOL_DIRS: [&str; 9] =
    [".cache", ".git", ".gradle", ".hg", ".idea", ".jj", ".next", "__pycache__", "node_modules"];
/// Files that mark their directory as tool data.
const TOOL_DIR_MARKERS: [&str; 2] = ["CACHEDIR.TAG", "pyvenv.cfg"];
/// The breadth-first scan stops after this many directory entries.
const ENTRIES_MAX: usize = 100_000;
/// Maximum number of files listed in the error.
const LISTED_MAX: usize = 5;

pub struct UserFiles {
    roots: BTreeSet<PathBuf>,
    /// Files and directories that are known to change.
    ignored: BTreeSet<PathBuf>,
    allowed_paths: Vec<String>,
}

/// The size and modification time of each file at one moment.
pub struct FileStamps {
    files: BTreeMap<PathBuf, (u64, Option<SystemTime>)>,
    /// Directories that were skipped because of [`ENTRIES_MAX`].
    unscanned_dirs: BTreeSet<PathBuf>,
}

impl UserFiles {
    /// Covers the directories of the manifest and its services, except `ignored` and `allowed`
    /// paths.
    pub fn new(app: &App, ignored: &[PathBuf], allowed: &[String]) -> Self {
        let canonical = |path: &Path| path.canonicalize().ok();
        let dirs = app.services.values().map(|service| service.dir.as_path());
        let roots = dirs.chain(app.path.parent()).filter_map(canonical).collect();
        let mut ignored: BTreeSet<PathBuf> =
            ignored.iter().filter_map(|path| canonical(path)).collect();
        ignored.extend(SYSTEM_DIRS.map(PathBuf::from));
        // This command's own output may be redirected to a file.
        ignored.extend(written_files(std::process::id()));
        Self { roots, ignored, allowed_paths: allowed.to_vec() }
    }

    pub fn scan(&self) -> FileStamps {
        let (mut files, mut entry_count) = (BTreeMap::new(), 0);
        let mut pending_dirs: VecDeque<PathBuf> = self.roots.iter().cloned().collect();
        while entry_count < ENTRIES_MAX
            && let Some(dir) = pending_dirs.pop_front()
        {
            let mut entries: Vec<_> = fs::read_dir(dir).into_iter().flatten().flatten().collect();
            entries.sort_by_cached_key(fs::DirEntry::file_name);
            entry_count += entries.len();
            for path in entries.iter().map(fs::DirEntry::path) {
                // Follow symlinks to files, but not to directories, which may lead anywhere.
                let Ok(metadata) = fs::metadata(&path) else { continue };
                if self.ignored.contains(&path) || self.roots.contains(&path) {
                    continue;
                }
                if metadata.is_file() {
                    files.insert(path, (metadata.len(), metadata.modified().ok()));
                } else if metadata.is_dir() && !path.is_symlink() && !is_tool_dir(&path) {
                    pending_dirs.push_back(path);
                }
            }
        }
        FileStamps { files, unscanned_dirs: pending_dirs.into_iter().collect() }
    }

    /// Fails if files were created, changed or removed since `before`.
    pub fn ensure_unchanged(&self, before: &FileStamps) -> Result<()> {
        let changed = self.changed(before);
        if changed.is_empty() {
            return Ok(());
        }
        let listed = || changed.iter().take(LISTED_MAX);
        let mut file_list =
            listed().map(|file| file.display().to_string()).collect::<Vec<_>>().join(", ");
        if changed.len() > LISTED_MAX {
            file_list += &format!(" and {} more", changed.len() - LISTED_MAX);
        }
        let file_names =
            listed().map(|file| file.file_name().unwrap_or_default().to_string_lossy());
        let allow_flags: Vec<String> = file_names.map(|name| format!("--allow {name}")).collect();
        let message = format!(
            "rehearsal stopped: your files changed while the app ran, and were not restored: \
             {file_list}. Keep a service's files in a directory that it owns (data = \"...\" in the \
             manifest, and $SYNOD_DATA in the program). If they may change, or the load or \
             another program wrote them, pass {}, or allow their directory",
            allow_flags.join(" ")
        );
        Err(Failure::new(FailureKind::Denied, message).into())
    }

    fn changed(&self, before: &FileStamps) -> BTreeSet<PathBuf> {
        let after = self.scan();
        let is_unscanned =
            |dir: &Path| before.unscanned_dirs.contains(dir) || after.unscanned_dirs.contains(dir);
        let all = before.files.keys().chain(after.files.keys());
        let changed = all.filter(|file| before.files.get(*file) != after.files.get(*file));
        let comparable = changed.filter(|file| !file.ancestors().any(is_unscanned));
        comparable.filter(|file| !is_allowed(file, &self.allowed_paths)).cloned().collect()
    }
}

fn is_tool_dir(dir: &Path) -> bool {
    TOOL_DIRS.iter().any(|name| dir.ends_with(name))
        || TOOL_DIR_MARKERS.iter().any(|mark| dir.join(mark).exists())
}

#[cfg(test)]
mod tests {
    use synod_manifest::ManifestOptions;

    use super::*;

    #[test]
    fn detects_changes_except_ignored() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let root = dir.path().canonicalize().expect("canonicalize root");
        let write = |name: &str, text: &str| {
            let path = root.join(name);
            fs::create_dir_all(path.parent().expect("path has a parent")).expect("a directory");
            fs::write(path, text).expect("a file");
        };
        for name in ["same", "deep/grows", "goes", "live/db", "target/CACHEDIR.TAG"] {
            write(name, "1");
        }
        let manifest = "app = \"a\"\n[service.s]\nrun = \"s\"";
        let app =
            synod_manifest::parse(manifest, &root.join("app.toml"), &ManifestOptions::default());
        let allowed = ["logs".to_owned(), "./own.db".to_owned()];
        let files = UserFiles::new(&app.expect("valid manifest"), &[root.join("live")], &allowed);
        let before = files.scan();
        for name in
            ["deep/grows", "new", "live/db", "target/x", "__pycache__/x", "logs/x", "own.db-wal"]
        {
            write(name, "12");
        }
        fs::remove_file(root.join("goes")).expect("remove file");
        let expected = ["deep/grows", "goes", "new"].map(|name| root.join(name));
        assert_eq!(files.changed(&before), BTreeSet::from(expected));
    }
}
