//! Read-only access to a project's files and the machine's programs.

use crate::path;

/// Directories without first-party production sources.
const IGNORED_DIRS: [&str; 13] = [
    "__pycache__",
    "__tests__",
    "build",
    "coverage",
    "dist",
    "docs",
    "examples",
    "node_modules",
    "target",
    "test",
    "tests",
    "vendor",
    "venv",
];
/// Extensions of source and configuration files.
const SOURCE_EXTENSIONS: [&str; 22] = [
    "cjs",
    "conf",
    "cs",
    "ex",
    "exs",
    "go",
    "ini",
    "java",
    "js",
    "json",
    "kt",
    "mjs",
    "php",
    "properties",
    "py",
    "rb",
    "rs",
    "sh",
    "toml",
    "ts",
    "yaml",
    "yml",
];
/// Bounds the search, which only yields hints and must stay fast in a large tree.
const ENTRIES_MAX: usize = 5000;
const SOURCES_LEN_MAX: usize = 4 << 20;

/// A project's files and the machine's programs. Paths are relative to the project's root
/// directory, which is `.`.
pub trait Project {
    /// Returns the absolute path of the root directory.
    fn root(&self) -> String;

    /// Reads a file, replacing invalid bytes with U+FFFD. Returns `None` if it is missing or too
    /// large.
    fn text(&self, path: &str) -> Option<String>;

    /// Lists a directory in any order. A missing directory is empty.
    fn entries(&self, dir: &str) -> Vec<ProjectEntry>;

    /// Returns an installed program's name, or its path if it is not in `PATH`.
    fn program(&self, name: &str) -> Option<String>;

    /// Returns whether services would run as root.
    fn is_root(&self) -> bool;
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProjectEntry {
    /// The file name, without its directory.
    pub name: String,
    /// Whether this is a directory, after following symlinks.
    pub is_dir: bool,
}

/// A first-party source file.
pub(crate) struct ProjectSource {
    pub(crate) path: String,
    pub(crate) text: String,
}

impl dyn Project + '_ {
    pub(crate) fn has(&self, path: &str) -> bool {
        let name = path::name(path);
        self.entries(path::parent(path)).iter().any(|entry| entry.name == name)
    }

    pub(crate) fn has_in(&self, dir: &str, name: &str) -> bool {
        self.has(&path::join(dir, name))
    }

    pub(crate) fn text_in(&self, dir: &str, name: &str) -> Option<String> {
        self.text(&path::join(dir, name))
    }

    /// Returns the subdirectories of `dir` that may hold sources, sorted.
    pub(crate) fn directories(&self, dir: &str) -> Vec<String> {
        let subdirs = self.searchable_entries(dir).into_iter().filter(|entry| entry.is_dir);
        subdirs.map(|entry| path::join(dir, &entry.name)).collect()
    }

    /// Returns the directories under `dir` that match a workspace pattern, such as `crates/*`.
    pub(crate) fn glob_dirs(&self, dir: &str, pattern: &str) -> Vec<String> {
        let step = |dirs: Vec<String>, part: &str| match part.split_once('*') {
            None => dirs.iter().map(|dir| path::join(dir, part)).collect(),
            // Any depth; three levels are enough for a workspace.
            Some(("", "*")) => {
                let below = |dirs: &Vec<String>| {
                    Some(dirs.iter().flat_map(|dir| self.directories(dir)).collect())
                };
                std::iter::successors(Some(dirs), below).take(4).flatten().collect()
            }
            Some((start, end)) => {
                let end = end.trim_start_matches('*');
                let fits = |dir: &String| path::name(dir).starts_with(start) && dir.ends_with(end);
                dirs.iter().flat_map(|dir| self.directories(dir)).filter(fits).collect()
            }
        };
        pattern.split('/').fold(vec![dir.to_owned()], step)
    }

    /// Returns the sources under `dir`, in breadth-first order.
    pub(crate) fn sources(&self, dir: &str) -> Vec<ProjectSource> {
        let (mut sources, mut entry_count, mut total_bytes) = (Vec::new(), 0, 0);
        let mut dirs = std::collections::VecDeque::from([dir.to_owned()]);
        while let Some(dir) = dirs.pop_front().filter(|_| entry_count < ENTRIES_MAX) {
            for entry in self.searchable_entries(&dir) {
                entry_count += 1;
                let path = path::join(&dir, &entry.name);
                if entry.is_dir {
                    dirs.push_back(path);
                } else if is_source(&entry.name) && total_bytes < SOURCES_LEN_MAX {
                    let text = self.text(&path).unwrap_or_default();
                    total_bytes += text.len();
                    sources.push(ProjectSource { path, text });
                }
            }
        }
        sources
    }

    fn searchable_entries(&self, dir: &str) -> Vec<ProjectEntry> {
        let mut entries = self.entries(dir);
        entries
            .retain(|entry| !entry.name.starts_with('.') && !IGNORED_DIRS.contains(&&*entry.name));
        entries.sort();
        entries
    }
}

impl ProjectSource {
    /// Returns the lines that are neither comments nor minified code, with their locations.
    pub(crate) fn lines(&self) -> impl Iterator<Item = (LineLocation<'_>, &str)> {
        let is_code = |(_, line): &(usize, &str)| {
            let is_comment = ["#", "//", "/*", "*"].iter().any(|mark| line.starts_with(mark));
            !is_comment && line.len() <= 400
        };
        let lines = self.text.lines().map(str::trim).enumerate().filter(is_code);
        lines.map(|(index, line)| (LineLocation { path: &self.path, line: index + 1 }, line))
    }
}

/// A file and a line, displayed as `app.py:7`.
#[derive(Clone, Copy)]
pub(crate) struct LineLocation<'a> {
    pub(crate) path: &'a str,
    pub(crate) line: usize,
}

impl std::fmt::Display for LineLocation<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.path, self.line)
    }
}

fn is_source(name: &str) -> bool {
    let excluded = ["compose", "lock", "app.toml", "test", ".spec.", ".min."];
    let extension = name.rsplit('.').next().unwrap_or_default();
    // Express starts from `bin/www`.
    (SOURCE_EXTENSIONS.contains(&extension) || name == "www")
        && !excluded.iter().any(|part| name.contains(part))
}
