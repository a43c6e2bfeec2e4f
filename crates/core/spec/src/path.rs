//! Resolution of relative paths without file system access.

use std::path::{Component, Path, PathBuf};

/// Joins `path` to `base` and removes `.` and `..` lexically. Does not follow symlinks.
pub fn resolve_path(base: &Path, path: &str) -> PathBuf {
    let mut resolved = PathBuf::new();
    for component in base.join(path).components() {
        match component {
            Component::CurDir => {}
            Component::ParentDir => {
                resolved.pop();
            }
            other => resolved.push(other),
        }
    }
    resolved
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resolves_lexically() {
        let check = |path, expect| {
            assert_eq!(resolve_path(Path::new("/srv/shop"), path), Path::new(expect), "{path:?}");
        };
        check("", "/srv/shop");
        check(".", "/srv/shop");
        check("api/./src", "/srv/shop/api/src");
        check("../other/", "/srv/other");
        check("../../../..", "/");
        check("/opt/api", "/opt/api");
    }
}
