//! Applies `.gitignore` rules to exclude generated files from build inputs.

use std::path::{Path, PathBuf};

use ignore::gitignore::Gitignore;

/// The rules that apply under a directory.
#[derive(Debug, Default)]
pub(super) struct IgnoreRules {
    /// One entry per `.gitignore`, outermost first.
    files: Vec<Gitignore>,
}

impl IgnoreRules {
    /// Loads the rules of the ancestors of `dir`, up to the repository root, or up to `top` outside
    /// a repository.
    ///
    /// The rules are discarded if they ignore `dir` itself. For example, a home directory may be a
    /// repository that ignores everything.
    pub(super) fn from_ancestors(dir: &Path, top: &Path) -> Self {
        let is_root = |dir: &&Path| dir.join(".git").exists();
        let root = dir.ancestors().find(is_root);
        let root = root.or_else(|| Some(top).filter(|top| dir.starts_with(top))).unwrap_or(dir);
        let mut above: Vec<&Path> =
            dir.ancestors().skip(1).take_while(|above| above.starts_with(root)).collect();
        above.reverse();
        let mut rules = Self::default();
        above.into_iter().for_each(|above| rules.enter(above));
        let parts = dir.ancestors().take_while(|part| *part != root);
        if parts.into_iter().any(|part| rules.is_ignored(part, true)) {
            Self::default()
        } else {
            rules
        }
    }

    /// Adds the `.gitignore` in `dir`, if any.
    pub(super) fn enter(&mut self, dir: &Path) {
        let path: PathBuf = dir.join(".gitignore");
        if path.is_file() {
            // Skip invalid lines, as git does.
            self.files.push(Gitignore::new(path).0);
        }
    }

    /// Returns whether `path` is ignored, assuming that its parent is not.
    pub(super) fn is_ignored(&self, path: &Path, is_dir: bool) -> bool {
        let applicable = self.files.iter().rev().filter(|file| path.starts_with(file.path()));
        let mut matched =
            applicable.map(|file| file.matched(path, is_dir)).filter(|matched| !matched.is_none());
        matched.next().is_some_and(|matched| matched.is_ignore())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn inner_rules_override_outer_rules() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let root = dir.path().join("home/shop");
        let write = |name: &str, text: &str| {
            let path = dir.path().join("home").join(name);
            fs::create_dir_all(path.parent().expect("path has a parent")).expect("a directory");
            fs::write(path, text).expect("write file");
        };
        write(".gitignore", "*.rs\n");
        write("shop/.gitignore", "uploads/\n*.csv\n");
        write("shop/api/.gitignore", "!prices.csv\n/cache\n");
        let check = |path: &str, is_dir, expected| {
            let mut ignored = IgnoreRules::from_ancestors(&root.join("api"), &root);
            ignored.enter(&root.join("api"));
            assert_eq!(ignored.is_ignored(&root.join(path), is_dir), expected, "{path}");
        };
        check("api/uploads", true, true);
        check("api/uploads", false, false);
        check("api/stock.csv", false, true);
        check("api/prices.csv", false, false);
        check("api/cache", true, true);
        check("api/src/cache", true, false);
        check("api/main.rs", false, false);
        fs::create_dir(dir.path().join("home/.git")).expect("a directory");
        check("api/main.rs", false, true);
        write(".gitignore", "*\n");
        check("api/main.rs", false, false);
    }
}
