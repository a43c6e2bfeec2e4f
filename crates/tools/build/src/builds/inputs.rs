//! Build inputs, and the stored record of the last build.
//!
//! Records outlive releases. Digests must stay compatible with the first release, or an upgrade
//! would rebuild everything.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs::{self, File, Metadata};
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use synod_base::Digest;
use synod_spec::Build;

use super::ignore_rules::IgnoreRules;
use crate::sources;
use crate::sources::tree::{FileTree, redirected_outputs};

/// Directories that hold outputs or tools, never inputs.
const IGNORED_DIRS: [&str; 4] = ["__pycache__", "node_modules", "target", "venv"];

/// Output directories that programs use without mentioning them in `run`.
const OUTPUT_DIRS: [&str; 7] =
    [".next", ".venv", "build", "dist", "node_modules", "vendor", "venv"];

/// The files that may affect the builds in a directory.
#[derive(Clone, Debug, Default)]
pub(super) struct BuildInputs {
    /// Source files.
    pub files: FileStamps,
    /// Ignored files, which the first release also counted as inputs.
    ignored: FileStamps,
    /// Symlink targets, and files outside the directory that commands refer to. The first release
    /// did not follow symlinks.
    linked: FileStamps,
    /// The directories that contain the inputs.
    pub dirs: BTreeSet<PathBuf>,
    /// The output directories that exist.
    outputs: BTreeSet<String>,
}

pub type FileStamps = BTreeMap<PathBuf, FileStamp>;

/// A file's size and mtime, for change detection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileStamp {
    size: u64,
    secs: i64,
    nanos: i64,
}

/// Paths that are never build inputs.
#[derive(Clone, Debug, Default)]
pub(super) struct InputExclusions {
    /// Data directories, the manifest, env files, and the files of configurations and secrets.
    pub paths: BTreeSet<PathBuf>,
    /// The manifest's directory.
    pub manifest_dir: PathBuf,
}

impl FileStamp {
    pub(super) fn from_metadata(meta: &Metadata) -> Self {
        Self { size: meta.size(), secs: meta.mtime(), nanos: meta.mtime_nsec() }
    }
}

impl BuildInputs {
    /// Scans `dir`, except for the services' data, which changes while they run. Unreadable entries
    /// are skipped: they belong to another user or were just deleted.
    pub(super) fn read(dir: &Path, exclusions: &InputExclusions) -> Self {
        let outputs = OUTPUT_DIRS.into_iter().filter(|name| dir.join(name).is_dir());
        let outputs = outputs.map(str::to_owned).collect();
        let mut inputs = Self { outputs, ..Self::default() };
        let redirects = redirected_outputs();
        let mut ignored = IgnoreRules::from_ancestors(dir, &exclusions.manifest_dir);
        let mut pending = vec![(dir.to_owned(), false)];
        while let Some((dir, is_ignored)) = pending.pop() {
            if !is_ignored {
                inputs.dirs.insert(dir.clone());
                ignored.enter(&dir);
            }
            for entry in fs::read_dir(&dir).into_iter().flatten().flatten() {
                let (path, name) = (entry.path(), entry.file_name());
                let Ok(kind) = entry.file_type() else { continue };
                if name.as_encoded_bytes().starts_with(b".") {
                    continue;
                }
                let is_excluded = exclusions.paths.contains(&path);
                let is_skipped = is_excluded || IGNORED_DIRS.iter().any(|ignored| name == *ignored);
                let is_ignored = is_ignored || ignored.is_ignored(&path, kind.is_dir());
                if kind.is_dir() {
                    if !is_skipped {
                        pending.push((path, is_ignored));
                    }
                } else if let Ok(meta) = entry.metadata()
                    && !redirects.contains(&(meta.dev(), meta.ino()))
                {
                    if kind.is_symlink() && !is_skipped && !is_ignored {
                        inputs.add_link_target(&path, exclusions);
                    }
                    let is_ignored = is_ignored || is_excluded || !is_input(&path);
                    let files = if is_ignored { &mut inputs.ignored } else { &mut inputs.files };
                    files.insert(path, FileStamp::from_metadata(&meta));
                }
            }
        }
        inputs
    }

    /// Adds files outside `dir` that `command` refers to, such as `../requirements.txt`. Tools do
    /// not count.
    pub(super) fn add_referenced(
        &mut self,
        dir: &Path,
        command: &str,
        exclusions: &InputExclusions,
    ) {
        let is_tool = |part: &OsStr| {
            part != ".." && part.as_encoded_bytes().starts_with(b".")
                || IGNORED_DIRS.iter().any(|ignored| part == *ignored)
        };
        let Ok(canonical_dir) = dir.canonicalize() else { return };
        for path in sources::script_paths(dir, command) {
            let relative = path.strip_prefix(dir).unwrap_or(&path);
            let Ok(canonical) = path.canonicalize() else { continue };
            let is_outside =
                !canonical.starts_with(&canonical_dir) && !exclusions.paths.contains(&canonical);
            if is_outside
                && canonical.is_file()
                && is_input(&canonical)
                && !relative.iter().any(is_tool)
            {
                self.dirs.extend(canonical.parent().map(Path::to_owned));
                self.add_link_target(&canonical, exclusions);
            }
        }
    }

    fn add_link_target(&mut self, link: &Path, exclusions: &InputExclusions) {
        let tree = match link.is_dir() {
            true => FileTree::read(link, &exclusions.paths, is_input).unwrap_or_default(),
            false => FileTree { files: [link.to_owned()].into(), ..FileTree::default() },
        };
        self.dirs.extend(tree.dirs);
        let stamped = |path: PathBuf| {
            let stamp = FileStamp::from_metadata(&fs::metadata(&path).ok()?);
            Some((path, stamp))
        };
        self.linked.extend(tree.files.into_iter().filter_map(stamped));
    }

    /// Returns whether `recorded_digest` is the digest of these inputs. Also accepts the first
    /// release's digest, which covered all files.
    fn matches_digest(&self, recorded_digest: &str, command: &str) -> bool {
        let mut all = self.files.clone();
        all.extend(self.ignored.iter().map(|(path, stamp)| (path.clone(), *stamp)));
        recorded_digest == digest(command, &self.files)
            || recorded_digest == digest_if(command, &all, |_| true)
    }
}

/// Returns the changed files, newest first, followed by the removed ones.
pub fn changed(before: &FileStamps, current: &FileStamps) -> Vec<PathBuf> {
    let differ = current.iter().filter(|(path, stamp)| before.get(*path) != Some(*stamp));
    let mut differ: Vec<_> = differ.collect();
    differ.sort_by_key(|(_, stamp)| std::cmp::Reverse((stamp.secs, stamp.nanos)));
    let gone = before.keys().filter(|path| !current.contains_key(*path));
    differ.into_iter().map(|(path, _)| path).chain(gone).cloned().collect()
}

/// Excludes files that a running service may write beside its sources, but keeps package lock
/// files.
fn is_input(path: &Path) -> bool {
    !sources::is_runtime_file(path) || path.extension().is_some_and(|extension| extension == "lock")
}

/// Uses git's heuristic: a zero byte near the start.
fn is_binary(path: &Path) -> bool {
    let mut head = Vec::new();
    let read = File::open(path).and_then(|file| file.take(8000).read_to_end(&mut head));
    read.is_ok() && head.contains(&0)
}

/// Digests `command` and the files that it reads.
fn digest(command: &str, files: &FileStamps) -> String {
    let dependency_filter = Build::dependency_file_filter(command);
    let is_dependency_file = |path: &Path| {
        dependency_filter.as_ref().is_some_and(|is_dependency_file| is_dependency_file(path))
    };
    let refers_to_sources = |path: &PathBuf| {
        is_dependency_file(path)
            && fs::read(path).is_ok_and(|text| {
                Build::refers_to_local_sources(path, &String::from_utf8_lossy(&text))
            })
    };
    let reads_all = dependency_filter.is_none() || files.keys().any(refers_to_sources);
    digest_if(command, files, |path| reads_all || is_dependency_file(path))
}

fn digest_if(command: &str, files: &FileStamps, is_read: impl Fn(&Path) -> bool) -> String {
    let mut digest = Digest::default();
    digest.add(format!("command {command}").as_bytes());
    for (path, FileStamp { size, secs, nanos }) in files.iter().filter(|(path, _)| is_read(path)) {
        digest.add(format!("{} {size} {secs} {nanos}", path.display()).as_bytes());
    }
    digest.to_string()
}

/// The inputs of a past build.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct BuildRecord {
    inputs: String,
    /// The digest of symlink targets. Absent if there were none, or in records of earlier releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    linked: Option<String>,
    /// The input digest of a failed build. If set, `inputs` is empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    failed: Option<String>,
    /// Files created or changed during the build.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    touched: BTreeMap<String, TouchedFile>,
    /// The output directories that existed after the build. Removing one triggers a rebuild.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    outputs: BTreeSet<String>,
}

/// A file that changed during a build. Either the build or the user wrote it. `bytes` is a
/// fingerprint of its content.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct TouchedFile {
    bytes: Option<String>,
    /// The number of further consecutive builds in which the file must change to count as an output
    /// regardless of its content.
    #[serde(rename = "doubt")]
    builds_left: u8,
}

impl TouchedFile {
    /// A file that changes during this many consecutive builds counts as an output. The threshold
    /// for binaries is lower, because users rarely edit one during a build.
    const BUILDS_UNTIL_OUTPUT: u8 = 10;
    const BINARY_BUILDS_UNTIL_OUTPUT: u8 = 2;

    fn is_output(&self, last: Option<&Self>) -> bool {
        self.builds_left == 0 || last.is_some_and(|last| last.bytes == self.bytes)
    }
}

impl BuildRecord {
    pub(super) fn path(records_dir: &Path, dir: &Path, command: &str) -> PathBuf {
        let mut digest = Digest::default();
        digest.add(dir.as_os_str().as_encoded_bytes());
        digest.add(format!("command {command}").as_bytes());
        records_dir.join(format!("{digest}.json"))
    }

    /// Reads a record. Returns `None` if it is missing or invalid.
    pub(super) fn read(path: &Path) -> Option<Self> {
        serde_json::from_slice(&fs::read(path).ok()?).ok()
    }

    pub(super) fn write(&self, path: &Path) -> Result<()> {
        let bytes = serde_json::to_vec(self).context("failed to serialize the build record")?;
        fs::write(path, bytes).with_context(|| format!("cannot write {}", path.display()))
    }

    /// Creates the record of `command` from the inputs `before` and `after` the builds that
    /// produced `programs`.
    ///
    /// A file that changed in between counts as a user edit, unless it is a known output. The build
    /// may have missed the edit, so the next `up` builds again.
    pub(super) fn new(
        command: &str,
        before: &BuildInputs,
        after: &BuildInputs,
        last: Option<&Self>,
        programs: &BTreeSet<PathBuf>,
    ) -> Self {
        let mut touched = BTreeMap::new();
        let mut digest_inputs = |before: &FileStamps, after: &FileStamps| {
            let mut files = after.clone();
            for (path, stamp) in &mut files {
                let old = before.get(path);
                if old == Some(stamp) {
                    continue;
                }
                let name = path.display().to_string();
                let previous = last.and_then(|last| last.touched.get(&name));
                let builds_left = match previous {
                    _ if old.is_none() || programs.contains(path) => 0,
                    Some(previous) => previous.builds_left.saturating_sub(1),
                    None if last.is_none() && is_binary(path) => {
                        TouchedFile::BINARY_BUILDS_UNTIL_OUTPUT
                    }
                    None => TouchedFile::BUILDS_UNTIL_OUTPUT,
                };
                let current = TouchedFile {
                    bytes: (builds_left > 0).then(|| sources::fingerprint(path)).flatten(),
                    builds_left,
                };
                if let Some(old) = old.filter(|_| !current.is_output(previous)) {
                    *stamp = *old;
                }
                touched.insert(name, current);
            }
            digest(command, &files)
        };
        let inputs = digest_inputs(&before.files, &after.files);
        let linked =
            (!after.linked.is_empty()).then(|| digest_inputs(&before.linked, &after.linked));
        Self { inputs, linked, failed: None, touched, outputs: after.outputs.clone() }
    }

    /// Returns a record that matches no inputs, for a build that is unfinished or whose outputs
    /// were overwritten.
    pub(super) fn stale(last: Option<Self>) -> Self {
        Self { inputs: String::new(), ..last.unwrap_or_default() }
    }

    /// Marks the build as failed. Keeps the outputs known to `last`, which this build may not have
    /// reached.
    pub(super) fn into_failed(mut self, last: Option<&Self>) -> Self {
        for (name, touched) in last.iter().flat_map(|last| &last.touched) {
            self.touched.entry(name.clone()).or_insert_with(|| touched.clone());
        }
        Self { inputs: String::new(), failed: Some(self.inputs), ..self }
    }

    /// Returns whether the build already failed with the current inputs.
    pub(super) fn has_failed_with(&self, command: &str, current: &BuildInputs) -> bool {
        self.failed.as_ref().is_some_and(|inputs| current.matches_digest(inputs, command))
    }

    /// Returns whether the inputs are unchanged and all output directories still exist.
    pub(super) fn is_up_to_date(&self, command: &str, current: &BuildInputs) -> bool {
        let matches_link_targets = |linked: &String| *linked == digest(command, &current.linked);
        current.matches_digest(&self.inputs, command)
            && self.linked.as_ref().is_none_or(matches_link_targets)
            && self.outputs.is_subset(&current.outputs)
    }

    /// Fills in the fields that earlier releases omitted. Returns `None` if nothing changes.
    pub(super) fn upgraded(&self, command: &str, current: &BuildInputs) -> Option<Self> {
        let mut filled = self.clone();
        if filled.linked.is_none() && !current.linked.is_empty() {
            filled.linked = Some(digest(command, &current.linked));
        }
        if filled.outputs.is_empty() {
            filled.outputs.clone_from(&current.outputs);
        }
        (filled != *self).then_some(filled)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected values come from release 50ea954.
    #[test]
    fn record_format_matches_first_release() {
        let path = BuildRecord::path(Path::new("builds"), Path::new("/srv/app"), "make all");
        assert_eq!(path, Path::new("builds/6cf33a98641c4d779b0f532a1a60ee21.json"));
        let stamp = |size, secs, nanos| FileStamp { size, secs, nanos };
        let files =
            [("/srv/app/main.c", stamp(12, 1_790_000_000, 5)), ("/srv/app/ü", stamp(0, -1, 0))];
        let files = files.map(|(path, stamp)| (PathBuf::from(path), stamp)).into();
        let current = BuildInputs { files, ..BuildInputs::default() };
        let written = r#"{"inputs":"9087448da0e78ca948badca05fcc3a58"}"#;
        assert!(
            serde_json::from_str::<BuildRecord>(written)
                .expect("a record")
                .is_up_to_date("make all", &current)
        );
        let record = BuildRecord::new("make all", &current, &current, None, &BTreeSet::new());
        assert_eq!(serde_json::to_string(&record).expect("plain text"), written);
    }

    #[test]
    fn detects_changed_inputs_and_ignores_outputs() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let write = |name: &str, text: &str| {
            let path = dir.path().join(name);
            fs::create_dir_all(path.parent().expect("path has a parent")).expect("a directory");
            fs::write(path, text).expect("write file");
        };
        let paths = ["data/0", "api.env"].map(|name| dir.path().join(name)).into();
        let exclusions = InputExclusions { paths, manifest_dir: dir.path().to_owned() };
        let read = || digest("make", &BuildInputs::read(dir.path(), &exclusions).files);
        write(".gitignore", "uploads\n");
        write("src/main.c", "one");
        let before = read();
        for output in [
            "target/out",
            "node_modules/x",
            "src/venv/x",
            "src/__pycache__/x",
            ".git/x",
            "data/0/x",
            "visits.log.1",
            "src/app.db-wal",
            "nginx.pid",
            "api.env",
            "uploads/a/face.png",
        ] {
            write(output, "x");
            assert_eq!(read(), before, "{output}");
        }
        for input in ["src/main.c", "yarn.lock"] {
            let before = read();
            write(input, "longer");
            assert_ne!(read(), before, "{input}");
        }
    }

    #[test]
    fn install_depends_only_on_package_lists() {
        let command = "pip install -r requirements.txt";
        let stamps = |source, list| {
            let stamp = |size| FileStamp { size, secs: 1, nanos: 0 };
            let files = [("/app/main.py", stamp(source)), ("/app/requirements.txt", stamp(list))];
            let files = files.map(|(path, stamp)| (PathBuf::from(path), stamp)).into();
            BuildInputs { files, ..BuildInputs::default() }
        };
        let current = stamps(1, 1);
        let record = BuildRecord::new(command, &current, &current, None, &BTreeSet::new());
        assert!(record.is_up_to_date(command, &stamps(2, 1)));
        assert!(!record.is_up_to_date(command, &stamps(1, 2)));
        let dir = tempfile::tempdir().expect("a temporary directory");
        let list = dir.path().join("requirements.txt");
        fs::write(&list, "flask\n./lib\n").expect("write file");
        let local = |size| {
            let stamp = |size| FileStamp { size, secs: 1, nanos: 0 };
            let files = [(dir.path().join("lib/a.py"), stamp(size)), (list.clone(), stamp(1))];
            digest(command, &files.into())
        };
        assert_ne!(local(1), local(2), "sources in a listed directory are installed");
        let inputs = digest_if(command, &current.files, |_| true);
        let legacy = BuildRecord { inputs, ..BuildRecord::default() };
        assert!(legacy.is_up_to_date(command, &current));
    }

    #[test]
    fn removed_output_directory_triggers_rebuild() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let read = || BuildInputs::read(dir.path(), &InputExclusions::default());
        let before = read();
        fs::create_dir(dir.path().join("node_modules")).expect("a directory");
        let record = BuildRecord::new("npm install", &before, &read(), None, &BTreeSet::new());
        assert!(record.is_up_to_date("npm install", &read()));
        let legacy = BuildRecord { outputs: BTreeSet::new(), ..record.clone() };
        assert_eq!(legacy.upgraded("npm install", &read()), Some(record.clone()));
        fs::remove_dir(dir.path().join("node_modules")).expect("it is empty");
        assert!(!record.is_up_to_date("npm install", &read()));
    }

    #[test]
    fn tracks_referenced_files_outside_directory() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let app = dir.path().join("api");
        fs::create_dir_all(&app).expect("a directory");
        fs::create_dir_all(dir.path().join(".venv")).expect("a directory");
        let command =
            "test -d ../.venv; ../.venv/pip install -r ../list.txt --constraint=../bounds.txt";
        let write =
            |name: &str, text: &str| fs::write(dir.path().join(name), text).expect("write file");
        let names = ["list.txt", "bounds.txt", "other.txt", ".venv/pip"];
        names.iter().for_each(|name| write(name, "one"));
        let read = || {
            let mut inputs = BuildInputs::read(&app, &InputExclusions::default());
            inputs.add_referenced(&app, command, &InputExclusions::default());
            inputs
        };
        for (name, counts) in names.into_iter().zip([true, true, false, false]) {
            let current = read();
            let record = BuildRecord::new(command, &current, &current, None, &BTreeSet::new());
            assert!(record.is_up_to_date(command, &current));
            write(name, "longer");
            assert_eq!(record.is_up_to_date(command, &read()), !counts, "{name}");
        }
    }

    #[test]
    fn tracks_symlink_targets_after_upgrade() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let (app, shared) = (dir.path().join("app"), dir.path().join("shared"));
        fs::create_dir_all(&app).expect("a directory");
        fs::create_dir_all(&shared).expect("a directory");
        fs::write(shared.join("main.c"), "one").expect("write file");
        std::os::unix::fs::symlink(&shared, app.join("src")).expect("a link");
        let read = || BuildInputs::read(&app, &InputExclusions::default());
        let current = read();
        let legacy =
            BuildRecord { inputs: digest("make", &current.files), ..BuildRecord::default() };
        let record =
            legacy.upgraded("make", &current).expect("the old record lacks symlink targets");
        assert!(
            record.is_up_to_date("make", &current) && record.upgraded("make", &current).is_none()
        );
        fs::write(shared.join("main.c"), "longer").expect("write file");
        assert!(legacy.is_up_to_date("make", &read()));
        assert!(!record.is_up_to_date("make", &read()));
    }
}
