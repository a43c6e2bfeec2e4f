//! The user's files in the directories that services run in, and whether a rehearsal has changed some.
//!
//! A program that opens a file, writes and closes it is not found by what it has open. Times and sizes show it afterwards.
//! They don't say who wrote.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::Result;
use synod_isolation::is_allowed;
use synod_operation::{Failure, FailureKind};
use synod_spec::App;
use synod_sys::process::written_files;

use super::writes::OF_NOBODY;

/// Directories in which tools keep what they can make again, and the files that mark others as such.
const OF_TOOLS: [&str; 9] =
    [".cache", ".git", ".gradle", ".hg", ".idea", ".jj", ".next", "__pycache__", "node_modules"];
const MARKS: [&str; 2] = ["CACHEDIR.TAG", "pyvenv.cfg"];
/// Deeper levels are left out once so many names were read.
const NAMES_MAX: usize = 100_000;
/// So many changed files are named.
const NAMED_MAX: usize = 5;

pub struct Files {
    roots: BTreeSet<PathBuf>,
    /// Files and directories that are known to change.
    others: BTreeSet<PathBuf>,
    allowed: Vec<String>,
}

/// The files at one moment.
pub struct Stamps {
    files: BTreeMap<PathBuf, (u64, Option<SystemTime>)>,
    /// The directories that were found and not read.
    unread: BTreeSet<PathBuf>,
}

impl Files {
    /// Those beside the manifest and in the directories of its services, but for `others` and what is `allowed`.
    pub fn new(app: &App, others: &[PathBuf], allowed: &[String]) -> Self {
        let real = |path: &Path| path.canonicalize().ok();
        let dirs = app.services.values().map(|service| service.dir.as_path());
        let roots = dirs.chain(app.path.parent()).filter_map(real).collect();
        let mut others: BTreeSet<PathBuf> = others.iter().filter_map(|path| real(path)).collect();
        others.extend(OF_NOBODY.map(PathBuf::from));
        // What this command prints may go to a file.
        others.extend(written_files(std::process::id()));
        Self { roots, others, allowed: allowed.to_vec() }
    }

    pub fn stamps(&self) -> Stamps {
        let (mut files, mut names) = (BTreeMap::new(), 0);
        let mut unread: VecDeque<PathBuf> = self.roots.iter().cloned().collect();
        while names < NAMES_MAX
            && let Some(dir) = unread.pop_front()
        {
            let mut entries: Vec<_> = fs::read_dir(dir).into_iter().flatten().flatten().collect();
            entries.sort_by_cached_key(fs::DirEntry::file_name);
            names += entries.len();
            for path in entries.iter().map(fs::DirEntry::path) {
                // A link to a file stands for that file. Links to directories may lead anywhere.
                let Ok(found) = fs::metadata(&path) else { continue };
                if self.others.contains(&path) || self.roots.contains(&path) {
                    continue;
                }
                if found.is_file() {
                    files.insert(path, (found.len(), found.modified().ok()));
                } else if found.is_dir() && !path.is_symlink() && !is_of_tools(&path) {
                    unread.push_back(path);
                }
            }
        }
        Stamps { files, unread: unread.into_iter().collect() }
    }

    /// Refuses to go on when files were made, changed or removed since `before`.
    pub fn refuse_changed(&self, before: &Stamps) -> Result<()> {
        let changed = self.changed(before);
        if changed.is_empty() {
            return Ok(());
        }
        let named = || changed.iter().take(NAMED_MAX);
        let mut shown =
            named().map(|file| file.display().to_string()).collect::<Vec<_>>().join(", ");
        if changed.len() > NAMED_MAX {
            shown += &format!(" and {} more", changed.len() - NAMED_MAX);
        }
        let short = named().map(|file| file.file_name().unwrap_or_default().to_string_lossy());
        let allow: Vec<String> = short.map(|name| format!("--allow {name}")).collect();
        let message = format!(
            "the rehearsal ends, since files of yours changed while the app ran, and stay so: {shown}. Keep what a \
             service writes in a directory that it owns (data = \"...\" in the manifest, and $SYNOD_DATA in the \
             program). If they may change, or the load or somebody else wrote them, write {}, or allow their directory",
            allow.join(" ")
        );
        Err(Failure::new(FailureKind::Denied, message).into())
    }

    fn changed(&self, before: &Stamps) -> BTreeSet<PathBuf> {
        let now = self.stamps();
        let is_unread = |dir: &Path| before.unread.contains(dir) || now.unread.contains(dir);
        let all = before.files.keys().chain(now.files.keys());
        let changed = all.filter(|file| before.files.get(*file) != now.files.get(*file));
        let known = changed.filter(|file| !file.ancestors().any(is_unread));
        known.filter(|file| !is_allowed(file, &self.allowed)).cloned().collect()
    }
}

fn is_of_tools(dir: &Path) -> bool {
    OF_TOOLS.iter().any(|name| dir.ends_with(name))
        || MARKS.iter().any(|mark| dir.join(mark).exists())
}

#[cfg(test)]
mod tests {
    use synod_manifest::ManifestOptions;

    use super::*;

    #[test]
    fn files_that_are_made_changed_or_removed_are_found_unless_they_may_change() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let root = dir.path().canonicalize().expect("it is there");
        let write = |name: &str, text: &str| {
            let path = root.join(name);
            fs::create_dir_all(path.parent().expect("it is below the root")).expect("a directory");
            fs::write(path, text).expect("a file");
        };
        for name in ["same", "deep/grows", "goes", "live/db", "target/CACHEDIR.TAG"] {
            write(name, "1");
        }
        let manifest = "app = \"a\"\n[service.s]\nrun = \"s\"";
        let app =
            synod_manifest::parse(manifest, &root.join("app.toml"), &ManifestOptions::default());
        let allowed = ["logs".to_owned(), "./own.db".to_owned()];
        let files = Files::new(&app.expect("a good manifest"), &[root.join("live")], &allowed);
        let before = files.stamps();
        for name in
            ["deep/grows", "new", "live/db", "target/x", "__pycache__/x", "logs/x", "own.db-wal"]
        {
            write(name, "12");
        }
        fs::remove_file(root.join("goes")).expect("it was there");
        let expected = ["deep/grows", "goes", "new"].map(|name| root.join(name));
        assert_eq!(files.changed(&before), BTreeSet::from(expected));
    }
}
