//! The paths of znodes.

use alloc::format;
use alloc::string::String;

pub const ROOT: &str = "/";
pub const CONFIG: &str = "/zookeeper/config";

/// The nodes that every tree has, parents first. They cannot be deleted.
pub const BUILT_IN: [&str; 4] = [ROOT, "/zookeeper", CONFIG, "/zookeeper/quota"];

/// Returns whether a node may have this path.
#[must_use]
pub fn is_valid(path: &str) -> bool {
    // ZooKeeper checks UTF-16 units, so it also refuses every character that needs two of them.
    let is_forbidden = |character: char| {
        character.is_control() || matches!(character, '\u{e000}'..='\u{f8ff}' | '\u{fff0}'..)
    };
    let Some(names) = path.strip_prefix('/') else { return false };
    names.is_empty()
        || !names.contains(is_forbidden)
            && names.split('/').all(|name| !matches!(name, "" | "." | ".."))
}

/// Returns the text before the last slash, or `None` if there is no slash. The root is its own
/// parent.
#[must_use]
pub fn parent(path: &str) -> Option<&str> {
    let (parent, _) = path.rsplit_once('/')?;
    Some(if parent.is_empty() { ROOT } else { parent })
}

/// Returns the ancestors of a valid path, nearest first.
pub fn ancestors(path: &str) -> impl Iterator<Item = &str> {
    core::iter::successors(Some(path), |path| parent(path).filter(|_| *path != ROOT)).skip(1)
}

#[must_use]
pub fn join(parent: &str, name: &str) -> String {
    format!("{}/{name}", parent.trim_end_matches('/'))
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    #[test]
    fn validates_paths() {
        for path in ["/", "/a", "/a/b.c", "/...", "/a b/é", "/.a/..b"] {
            assert!(is_valid(path), "{path}");
        }
        for path in ["", "a", "/a/", "//a", "/a/.", "/../a", "/\0", "/\u{85}", "/\u{e000}", "/😀"]
        {
            assert!(!is_valid(path), "{path:?}");
        }
    }

    #[test]
    fn lists_ancestors() {
        assert_eq!(ancestors("/a/b/c").collect::<Vec<_>>(), ["/a/b", "/a", "/"]);
        assert_eq!(ancestors("/").count(), 0);
    }
}
