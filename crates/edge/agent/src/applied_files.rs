//! Checks whether a service's files have changed since the app was applied.
//!
//! An instance that restarts after a crash or reboot reads the files as they are at that moment.
//! The check runs at its start, because a later one could not detect files that were changed and
//! then changed back.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use synod_jobs::{Assignment, Sources};

/// Returns whether the service's files are unmodified since they were applied.
pub(crate) async fn files_unchanged(assignment: &Assignment) -> bool {
    let spec = &assignment.job.spec;
    let Some(sources) = assignment.app.sources.get(&spec.name).cloned() else { return false };
    let dir = spec.dir.clone();
    let check = move || {
        let latest_ms = latest_change_ms(&dir, &sources);
        latest_ms.is_some_and(|changed_ms| {
            sources.youngest_ms.is_some_and(|applied_ms| changed_ms <= applied_ms)
        })
    };
    // This blocks only briefly, so `Tasks` need not track or cancel it.
    tokio::task::spawn_blocking(check).await.unwrap_or(false)
}

/// Returns the latest change time of the files, in milliseconds since the Unix epoch. Returns
/// `None` if a file is missing, or if there are so many that only their directories are recorded.
#[must_use]
pub fn latest_change_ms(dir: &Path, sources: &Sources) -> Option<u64> {
    let mut latest_ms = 0;
    let mut visit = |name: &str| {
        let is_file = !name.is_empty() && !name.ends_with('/');
        let meta = fs::metadata(dir.join(name)).ok().filter(|_| is_file)?;
        // Unlike mtime, ctime cannot be set back.
        let changed_ms = u64::try_from(meta.ctime() * 1000 + meta.ctime_nsec() / 1_000_000);
        latest_ms = latest_ms.max(changed_ms.ok()?);
        Some(())
    };
    for (name, fingerprint) in &sources.files {
        // A watched file need not exist.
        if fingerprint != "none" || dir.join(name).exists() {
            visit(name)?;
        }
    }
    for (tree, files) in &sources.trees {
        // Skip the entry named after its tree: it stands for installed packages and is not a file.
        files.keys().filter(|name| *name != tree).try_for_each(|name| visit(name))?;
    }
    Some(latest_ms)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn latest_change_requires_all_files() {
        let dir = tempfile::tempdir().expect("create temp dir");
        let write = |name: &str| fs::write(dir.path().join(name), name).expect("write file");
        ["a.py", "b.py"].into_iter().for_each(write);
        let fingerprints = |name: &str, fingerprint: &str| {
            BTreeMap::from([(name.to_owned(), fingerprint.to_owned())])
        };
        let packages = "packages of .venv";
        let trees = [("*.py", "b.py"), (packages, packages)];
        let trees = trees.map(|(tree, name)| (tree.to_owned(), fingerprints(name, "1")));
        let mut sources =
            Sources { files: fingerprints("a.py", "1"), trees: trees.into(), ..Sources::default() };
        sources.files.extend(fingerprints("config.json", "none"));
        let latest = |sources: &Sources| latest_change_ms(dir.path(), sources);
        let first = latest(&sources).expect("all files exist");
        while latest(&sources) == Some(first) {
            write("config.json");
        }
        assert!(latest(&sources) > Some(first));

        let many = [("*.js".to_owned(), fingerprints("lib/", "1"))];
        assert_eq!(latest(&Sources { trees: many.into(), ..sources.clone() }), None);
        fs::remove_file(dir.path().join("b.py")).expect("remove file");
        assert_eq!(latest(&sources), None);
    }
}
