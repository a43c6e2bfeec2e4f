//! Finds the source files of each service, so that `up` can detect changes.
//!
//! Sources are the files in `run` and `watch`. For an interpreter they also include its installed
//! packages, and all files of its language under the script's directory (or under `dir` for a
//! module or package). A task depends only on the files that it refers to, plus the migration steps
//! if it migrates a database. Files that a service writes are never sources, and large data files
//! are not read.

mod command;
mod language;
mod migration;
mod package_script;
mod packages;
#[cfg(test)]
mod tests;
pub(crate) mod tree;

use std::collections::{BTreeMap, BTreeSet};
use std::env;
use std::fs::{self, File, Metadata};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use synod_agent::latest_change_ms;
use synod_base::Digest;
use synod_datadir::DataDir;
use synod_jobs::Sources;
use synod_spec::{App, Kind, Service, Template, TemplateSegment};

use command::{ParsedCommand, base_name, commands};
use language::{Language, find_program, interpreter, is_interpreter, is_source};
use tree::{FileTree, redirected_outputs};

/// Extensions of files that programs write at runtime.
const RUNTIME_EXTENSIONS: [&str; 20] = [
    "aof", "db", "db3", "err", "journal", "ldb", "lock", "log", "mdb", "out", "pid", "rdb", "shm",
    "sock", "sqlite", "sqlite3", "swp", "tmp", "trace", "wal",
];

/// A larger file counts as data, unless it is executable or source code.
const TEXT_MAX: u64 = 8 << 20;

/// A tree with more files is recorded by its directories, so that the store need not keep long lists.
const LISTED_MAX: usize = 400;

/// Package scripts nested deeper than this are assumed to form a cycle.
const DEPTH_MAX: u8 = 4;

/// The source files of an app's services.
#[derive(Debug, Default)]
pub struct SourceScan {
    pub sources: BTreeMap<String, Sources>,
    /// The directories that contain the sources.
    pub dirs: BTreeSet<PathBuf>,
    /// Warnings for the user, one line each.
    pub warnings: Vec<String>,
}

/// Finds and fingerprints the sources of all services.
pub fn find(app: &App, data_dir: &DataDir) -> SourceScan {
    let data_dirs = data_directories(app, data_dir);
    let versioned_files = app.config_and_secret_files();
    let mut scan = SourceScan::default();
    for service in app.services.values() {
        let mut finder = SourceFinder {
            service,
            data_dirs: &data_dirs,
            versioned_files: &versioned_files,
            sources: Sources::default(),
            scan: &mut scan,
        };
        let started_ms = u64::try_from(Timestamp::now().as_millisecond()).unwrap_or(0);
        if !runs_stored_copy(service) {
            finder.add_run();
        }
        finder.add_watched();
        let mut sources = finder.sources;
        // A file modified during the scan may have been read before the change. Record the newest
        // modification time only if it precedes the scan.
        let youngest_ms = latest_change_ms(&service.dir, &sources);
        sources.youngest_ms = youngest_ms.filter(|youngest_ms| *youngest_ms <= started_ms);
        scan.sources.insert(service.name.clone(), sources);
    }
    scan
}

/// Returns whether the service runs an image or artifact, whose digest identifies its programs.
#[must_use]
pub fn runs_stored_copy(service: &Service) -> bool {
    service.image().is_some() || service.artifact.is_some()
}

/// Returns the data directories of the services and the daemon.
pub(crate) fn data_directories(app: &App, data_dir: &DataDir) -> BTreeSet<PathBuf> {
    let declared: Vec<PathBuf> = app.services.values().flat_map(Service::directories).collect();
    let rebuilt: Vec<PathBuf> =
        declared.iter().flat_map(|directory| rebuild_directories(directory)).collect();
    declared.into_iter().chain(rebuilt).chain([data_dir.path().to_owned()]).collect()
}

/// Returns the siblings named `<directory>.<number>`, which read model rebuilds create.
fn rebuild_directories(directory: &Path) -> Vec<PathBuf> {
    let siblings = directory.parent().and_then(|parent| fs::read_dir(parent).ok());
    let base = directory.file_name().unwrap_or_default().to_string_lossy();
    let is_rebuilt = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let number = name.strip_prefix(&*base).and_then(|rest| rest.strip_prefix('.'));
        number.is_some_and(|number| number.parse::<u32>().is_ok())
    };
    let paths = siblings.into_iter().flatten().flatten().map(|entry| entry.path());
    paths.filter(is_rebuilt).collect()
}

/// Returns whether an argument of `run` is a large file or one that the service may write.
pub(crate) fn has_data_argument(service: &Service) -> bool {
    let words = service.run.iter().skip(1).filter_map(Template::as_literal);
    words
        .map(|word| service.dir.join(word))
        .any(|path| fs::metadata(&path).is_ok_and(|meta| meta.is_file() && is_data(&path, &meta)))
}

fn is_data(path: &Path, meta: &Metadata) -> bool {
    let is_executable = meta.permissions().mode() & 0o111 != 0;
    !is_executable && (is_runtime_file(path) || meta.len() > TEXT_MAX && !is_source(path))
}

/// Returns whether the name suggests a file written at runtime, or an editor's temporary file.
pub(crate) fn is_runtime_file(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    // As in `app.db-wal` and `app.log.1`.
    let extensions = name.split('.').skip(1).filter(|part| !part.starts_with(char::is_numeric));
    let extension = extensions.last().and_then(|extension| extension.split('-').next());
    name.starts_with('#')
        || name.ends_with('~')
        || extension.is_some_and(|extension| RUNTIME_EXTENSIONS.contains(&extension))
}

/// Returns the words of a shell script, interpreted as relative paths.
pub(crate) fn script_paths(dir: &Path, script: &str) -> Vec<PathBuf> {
    let words = ["sh".to_owned(), "-c".to_owned(), script.to_owned()];
    let paths = |ParsedCommand { dir, words }: ParsedCommand| {
        let values = words.into_iter().map(|word| match word.split_once('=') {
            // As in `--requirement=list.txt`.
            Some((_, value)) if word.starts_with('-') => value.to_owned(),
            _ => word,
        });
        let values = values.filter(|word| !word.starts_with('/'));
        values.map(|word| dir.join(word)).collect::<Vec<_>>()
    };
    commands(dir, &words).into_iter().flat_map(paths).collect()
}

/// Expands a template, omitting values that are known only when an instance starts.
fn expand(text: &Template) -> String {
    let expand_segment = |segment: &TemplateSegment| match segment {
        TemplateSegment::Env { name, default } => {
            let set = env::var(name).ok().filter(|value| !value.is_empty());
            set.or_else(|| default.clone()).unwrap_or_default()
        }
        TemplateSegment::Literal(text) => text.clone(),
        _ => String::new(),
    };
    text.segments.iter().map(expand_segment).collect()
}

/// Returns whether `program` is a path instead of a name to find in `PATH`. Some wrappers accept a
/// script without a slash.
fn is_path(program: &str) -> bool {
    program.contains('/') || is_source(Path::new(program))
}

struct SourceFinder<'a> {
    service: &'a Service,
    data_dirs: &'a BTreeSet<PathBuf>,
    /// The files of configurations and secrets. They are sources only where a service names them.
    versioned_files: &'a [&'a PathBuf],
    sources: Sources,
    scan: &'a mut SourceScan,
}

impl SourceFinder<'_> {
    fn add_run(&mut self) {
        let words: Vec<String> = self.service.run.iter().map(expand).collect();
        for command in commands(&self.service.dir, &words) {
            self.add_command(&command, 0);
        }
    }

    /// Adds a command's sources. `depth` counts the enclosing package scripts.
    fn add_command(&mut self, command: &ParsedCommand, depth: u8) {
        let Some((program, arguments)) = command.words.split_first() else { return };
        let path = self.resolve_program(&command.dir, program);
        if is_path(program) {
            self.add_file(&command.dir.join(program), true);
        }
        let mut is_watched = false;
        for word in arguments {
            // The program watches this file itself, and may write it.
            if std::mem::replace(&mut is_watched, word == "--watch") {
                continue;
            }
            // As in `--config=app.toml`.
            let value = word.split_once('=').filter(|_| word.starts_with('-'));
            self.add_file(
                &command.dir.join(value.map_or(word.as_str(), |(_, value)| value)),
                false,
            );
        }
        if migration::migrates(command) {
            self.add_migration_steps(&command.dir);
        }
        let language = Language::from_tool(base_name(program))
            .or_else(|| Language::from_script(path.as_deref()?));
        let Some(language) = language else { return };
        let mut has_hot_reload = command.has_hot_reload();
        if let Some(script) = package_script::script(&command.dir, base_name(program), arguments) {
            self.add_file(&command.dir.join("package.json"), false);
            let words = ["sh".to_owned(), "-c".to_owned(), script];
            for inner in commands(&command.dir, &words).iter().filter(|_| depth < DEPTH_MAX) {
                has_hot_reload |= inner.has_hot_reload();
                self.add_command(inner, depth + 1);
            }
        }
        if self.service.kind == Kind::Task {
            return self.add_python_module(&command.dir, arguments);
        }
        // Even programs with hot reload do not watch their packages.
        self.add_packages(&command.dir, path.as_deref(), language);
        if has_hot_reload {
            return;
        }
        for root in source_roots(command, path.as_deref(), language) {
            let pattern = format!("*.{{{}}}", language.extensions.join(","));
            self.add_tree(&root, &pattern, |path| language.matches(path));
        }
    }

    /// Resolves a program name to its file.
    fn resolve_program(&self, dir: &Path, program: &str) -> Option<PathBuf> {
        if is_path(program) {
            return Some(dir.join(program)).filter(|path| path.is_file());
        }
        let configured = self.service.env.get("PATH").map(|path| expand(path).into());
        let path = configured.or_else(|| env::var_os("PATH")).unwrap_or_default();
        find_program(program, dir, &path)
    }

    /// Adds the installed packages. They form a separate tree, because they can appear or vanish as
    /// a whole.
    fn add_packages(&mut self, dir: &Path, program: Option<&Path>, language: Language) {
        let words: Vec<String> = self.service.run.iter().map(expand).collect();
        let programs = if packages::activates_venv(&words.join(" ")) {
            Vec::new()
        } else {
            let interpreter = program.and_then(interpreter);
            let interpreter = interpreter.and_then(|name| self.resolve_program(dir, &name));
            program.map(Path::to_owned).into_iter().chain(interpreter).collect()
        };
        if let Some((location, hash)) = packages::installed(language, dir, &programs) {
            let name = format!("packages of {}", self.relative_path(&location));
            self.sources.trees.insert(name.clone(), [(name, shortened(&hash))].into());
        }
    }

    /// Adds the file that `python -m NAME` runs.
    fn add_python_module(&mut self, dir: &Path, arguments: &[String]) {
        let Some(index) = arguments.iter().position(|word| word == "-m") else { return };
        let Some(name) = arguments.get(index + 1) else { return };
        let path = dir.join(name.replace('.', "/"));
        self.add_file(&path.with_extension("py"), false);
        self.add_file(&path.join("__main__.py"), false);
    }

    /// Adds `path` if it is a regular file and not data.
    fn add_file(&mut self, path: &Path, is_program: bool) {
        let Ok(meta) = fs::metadata(path) else { return };
        let is_in_data_dir = self.data_dirs.iter().any(|data_dirs| path.starts_with(data_dirs));
        if !meta.is_file() || is_in_data_dir || !is_program && is_data(path, &meta) {
            return;
        }
        if let Some(hash) = fingerprint(path) {
            self.sources.files.insert(self.relative_path(path), hash);
            self.scan.dirs.extend(path.parent().map(Path::to_owned));
        }
    }

    fn add_watched(&mut self) {
        for path in &self.service.watch {
            if path.is_dir() {
                // Skip files that the service or this command writes, which would cause a restart
                // loop.
                let redirects = redirected_outputs();
                let is_redirect = |path: &Path| {
                    fs::metadata(path)
                        .is_ok_and(|meta| redirects.contains(&(meta.dev(), meta.ino())))
                };
                self.add_tree(path, "*", |path| !is_runtime_file(path) && !is_redirect(path));
                continue;
            }
            if !path.exists() {
                let (name, path) = (&self.service.name, path.display());
                self.scan.warnings.push(format!("service.{name}.watch: {path} does not exist"));
            }
            // Record a missing file too, so that its creation counts as a change.
            let hash = fingerprint(path).unwrap_or_else(|| "none".to_owned());
            self.sources.files.insert(self.relative_path(path), hash);
            self.scan.dirs.extend(path.parent().map(Path::to_owned));
        }
    }

    /// Adds the migration steps in `dir`. The last `LISTED_MAX` by name are enough to detect a new
    /// one.
    fn add_migration_steps(&mut self, dir: &Path) {
        let is_step = |path: &Path| {
            !is_runtime_file(path) && path.strip_prefix(dir).is_ok_and(migration::is_step)
        };
        let Some((id, mut steps)) = self.read_tree(dir, "migrations", is_step) else { return };
        while steps.len() > LISTED_MAX {
            steps.pop_first();
        }
        self.sources.steps.insert(id, steps);
    }

    fn add_tree(&mut self, root: &Path, pattern: &str, is_wanted: impl Fn(&Path) -> bool) {
        if let Some((id, hashes)) = self.read_tree(root, pattern, is_wanted) {
            self.sources.trees.insert(id, fold_large_tree(hashes));
        }
    }

    /// Returns the tree's id and the fingerprints of its files.
    fn read_tree(
        &mut self,
        root: &Path,
        pattern: &str,
        is_wanted: impl Fn(&Path) -> bool,
    ) -> Option<(String, BTreeMap<String, String>)> {
        let prefix = self.relative_path(root);
        let is_wanted =
            |path: &Path| is_wanted(path) && self.versioned_files.iter().all(|file| *file != path);
        let Some(tree) = FileTree::read(root, self.data_dirs, is_wanted) else {
            self.scan.warnings.push(format!(
                "too many files under {} to detect changes; list the sources of service.{} in \
                 its `watch`",
                root.display(),
                self.service.name
            ));
            return None;
        };
        let hashes = tree
            .files
            .iter()
            .filter_map(|path| Some((self.relative_path(path), fingerprint(path)?)));
        let id = if prefix.is_empty() { pattern.to_owned() } else { format!("{prefix}/{pattern}") };
        let hashes = hashes.collect();
        self.scan.dirs.extend(tree.dirs);
        Some((id, hashes))
    }

    /// Formats a path relative to the service's `dir`.
    fn relative_path(&self, path: &Path) -> String {
        let path: PathBuf = path.components().collect();
        path.strip_prefix(&self.service.dir).unwrap_or(&path).display().to_string()
    }
}

/// Returns the directories that a command's interpreter loads from: the script's, or else the
/// working directory and any directory arguments.
fn source_roots(
    command: &ParsedCommand,
    program: Option<&Path>,
    language: Language,
) -> BTreeSet<PathBuf> {
    let ParsedCommand { dir, words } = command;
    let name = base_name(&words[0]);
    let existing =
        words[1..].iter().filter(|word| !word.starts_with('-')).map(|word| dir.join(word));
    let existing: Vec<_> = existing.filter(|path| path.exists()).collect();
    let scripts: Vec<PathBuf> = if Language::from_tool(name).is_none() {
        // An installed program loads from its working directory.
        let is_installed = |path: &&Path| {
            let dirs = ["bin", "sbin"];
            path.parent().is_some_and(|parent| dirs.iter().any(|dir| parent.ends_with(dir)))
        };
        program.filter(|path| !is_installed(path)).map(Path::to_owned).into_iter().collect()
    } else if is_interpreter(name) && !words.iter().any(|word| word == "-m") {
        let mut scripts = existing.clone();
        scripts.retain(|path| language.matches(path));
        let first = existing.first().filter(|path| scripts.is_empty() && path.is_file());
        scripts.extend(first.cloned());
        scripts
    } else {
        Vec::new()
    };
    let mut roots: BTreeSet<PathBuf> =
        scripts.iter().filter_map(|path| Some(path.parent()?.components().collect())).collect();
    if roots.is_empty() {
        let directories = existing.iter().filter(|path| path.is_dir()).chain([dir]);
        roots = directories.map(|path| path.components().collect()).collect();
    }
    let all = roots.clone();
    roots.retain(|root| !all.iter().any(|other| other != root && root.starts_with(other)));
    roots
}

/// Merges the fingerprints by directory if there are more than `LISTED_MAX`.
fn fold_large_tree(hashes: BTreeMap<String, String>) -> BTreeMap<String, String> {
    if hashes.len() <= LISTED_MAX {
        return hashes;
    }
    let folded = |dir_of: fn(&str) -> Option<&str>| {
        let mut dirs = BTreeMap::<String, Digest>::new();
        for (path, hash) in &hashes {
            let dir = dir_of(path).map_or_else(String::new, |dir| format!("{dir}/"));
            dirs.entry(dir).or_default().add(format!("{path} {hash}").as_bytes());
        }
        dirs.into_iter().map(|(dir, digest)| (dir, digest.to_string())).collect::<BTreeMap<_, _>>()
    };
    let dirs = folded(|path| path.rsplit_once('/').map(|(dir, _)| dir));
    if dirs.len() <= LISTED_MAX {
        dirs
    } else {
        folded(|path| path.split_once('/').map(|(dir, _)| dir))
    }
}

/// Fingerprints a file's content. For a data file, size and mtime are enough.
pub(crate) fn fingerprint(path: &Path) -> Option<String> {
    let file = File::open(path).ok()?;
    let meta = file.metadata().ok().filter(Metadata::is_file)?;
    let mut digest = Digest::default();
    if is_data(path, &meta) {
        digest.add(format!("{} {} {}", meta.len(), meta.mtime(), meta.mtime_nsec()).as_bytes());
    } else {
        crate::program::digest(Path::new(""), file, &mut digest).ok()?;
    }
    Some(shortened(&digest))
}

fn shortened(digest: &Digest) -> String {
    const DIGITS: usize = 16;
    let mut text = digest.to_string();
    text.truncate(DIGITS);
    text
}
