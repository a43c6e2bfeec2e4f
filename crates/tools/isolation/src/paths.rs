//! Compares paths that may have several names, or may not exist yet.

use std::path::{Component, Path, PathBuf};

/// The files that SQLite keeps beside a database.
const SQLITE_SUFFIXES: [&str; 3] = ["-journal", "-shm", "-wal"];

/// Returns the absolute `path` without `..`, and without links in the part that exists.
pub fn resolve(path: &Path) -> PathBuf {
    let mut resolved = PathBuf::new();
    for component in path.components() {
        match component {
            Component::ParentDir => drop(resolved.pop()),
            other => resolved.push(other),
        }
        resolved = resolved.canonicalize().unwrap_or(resolved);
    }
    resolved
}

/// Returns whether `--allow` names the file, its SQLite database, or one of its parent directories.
pub fn is_allowed(file: &Path, allow_list: &[String]) -> bool {
    let text = file.to_string_lossy();
    let database =
        SQLITE_SUFFIXES.iter().find_map(|suffix| text.strip_suffix(suffix)).map(Path::new);
    let names = allow_list.iter().map(|name| name.trim_start_matches("./"));
    let mut names = names.filter(|name| !name.is_empty());
    names.any(|name| file.ancestors().chain(database).any(|path| path.ends_with(name)))
}
