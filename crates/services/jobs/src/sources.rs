//! Detects changes to the source files that a service runs from.
//!
//! Files are compared one by one with their recorded fingerprints, and are not part of a job's
//! version. An upgrade to a release that tracks more files therefore restarts nothing: new files
//! are recorded, and compared from then on.

use std::collections::{BTreeMap, BTreeSet};

/// The files that a service runs from, with a fingerprint of each.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sources {
    /// The files that the manifest names, by path.
    pub files: BTreeMap<String, String>,
    /// The files found in directories, by directory and file type, then by path.
    pub trees: BTreeMap<String, BTreeMap<String, String>>,
    /// Like `trees`, for files with a lasting effect, such as migration steps. Removing one, for
    /// example by switching branches, is not a change.
    pub steps: BTreeMap<String, BTreeMap<String, String>>,
    /// The newest modification time of the files, in milliseconds since the Unix epoch.
    pub youngest_ms: Option<u64>,
}

/// The current fingerprints of an app's files, which a client sends with a restart.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AppFingerprints {
    /// The build fingerprints, by service.
    pub builds: BTreeMap<String, String>,
    /// The source files, by service.
    pub sources: BTreeMap<String, Sources>,
}

impl Sources {
    /// Updates the recorded files and trees from `current`. Adds no others, because they were not
    /// part of the last apply.
    ///
    /// A missing file, for example after switching branches, counts as changed when it reappears.
    pub(crate) fn refresh(&mut self, current: &Self) {
        self.youngest_ms = current.youngest_ms;
        for (path, fingerprint) in &mut self.files {
            *fingerprint = current.files.get(path).map_or_else(|| "none".to_owned(), String::clone);
        }
        for (tree, files) in &mut self.trees {
            *files = current.trees.get(tree).cloned().unwrap_or_default();
        }
        for (tree, steps) in &mut self.steps {
            if let Some(current) = current.steps.get(tree) {
                steps.clone_from(current);
            }
        }
    }

    /// Describes the files that differ from `recorded`, if any.
    ///
    /// A file or tree that only one side lists is ignored, because the other side did not track it.
    /// Within a common tree, added and removed files count. In `steps`, removed files do not.
    pub(crate) fn changed_since(&self, recorded: &Self) -> Option<String> {
        let files = self.files.iter();
        let files = files.filter(|(path, fingerprint)| {
            recorded.files.get(*path).is_some_and(|recorded| recorded != *fingerprint)
        });
        let mut changed: BTreeSet<&str> = files.map(|(path, _)| path.as_str()).collect();
        for (tree, current) in &self.trees {
            let Some(before) = recorded.trees.get(tree) else { continue };
            let paths = current.keys().chain(before.keys());
            let paths = paths.filter(|path| current.get(*path) != before.get(*path));
            changed.extend(paths.map(String::as_str));
        }
        for (tree, current) in &self.steps {
            let Some(before) = recorded.steps.get(tree) else { continue };
            let differ = current
                .iter()
                .filter(|(path, fingerprint)| before.get(*path) != Some(*fingerprint));
            changed.extend(differ.map(|(path, _)| path.as_str()));
        }
        let first = changed.first()?;
        Some(match changed.len() - 1 {
            0 => (*first).to_owned(),
            others => format!("{first} and {others} more"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fingerprints(text: &str) -> BTreeMap<String, String> {
        let pairs = text.split_whitespace().map(|pair| pair.split_once('=').unwrap());
        pairs.map(|(path, fingerprint)| (path.to_owned(), fingerprint.to_owned())).collect()
    }

    fn sources(files: &str, trees: &[(&str, &str)]) -> Sources {
        let trees = trees.iter().map(|(tree, files)| ((*tree).to_owned(), fingerprints(files)));
        Sources { files: fingerprints(files), trees: trees.collect(), ..Sources::default() }
    }

    #[test]
    fn reports_changes_of_recorded_files_only() {
        let check = |before: &Sources, current: &Sources, expected: Option<&str>| {
            assert_eq!(current.changed_since(before).as_deref(), expected);
        };
        let before = sources("a.py=1 b.conf=1", &[("*.py", "a.py=1 lib/c.py=1")]);
        check(&before, &before, None);
        check(&Sources::default(), &before, None);
        check(&before, &Sources::default(), None);
        check(&before, &sources("a.py=1 b.conf=2", &[]), Some("b.conf"));
        check(&before, &sources("new=1", &[("*.js", "x.js=1")]), None);
        let edited = sources("a.py=2", &[("*.py", "a.py=2 lib/c.py=1")]);
        check(&before, &edited, Some("a.py"));
        check(&before, &sources("", &[("*.py", "a.py=1 lib/c.py=1 d.py=1")]), Some("d.py"));
        check(&before, &sources("", &[("*.py", "d.py=1")]), Some("a.py and 2 more"));
    }

    #[test]
    fn removed_step_is_not_a_change() {
        let steps = |files| Sources {
            steps: [("migrations".to_owned(), fingerprints(files))].into(),
            ..Sources::default()
        };
        let check = |current, expected: Option<&str>| {
            assert_eq!(
                steps(current).changed_since(&steps("1.sql=1 2.sql=1")).as_deref(),
                expected
            );
        };
        check("1.sql=1 2.sql=1", None);
        check("1.sql=1", None);
        check("1.sql=1 2.sql=2", Some("2.sql"));
        check("1.sql=1 3.sql=1", Some("3.sql"));
        assert_eq!(steps("1.sql=1").changed_since(&Sources::default()), None);
    }

    #[test]
    fn refresh_updates_recorded_files_and_tracks_missing_ones() {
        let before = sources("a.py=1 b.conf=1", &[("*.py", "a.py=1 lib/c.py=1")]);
        let mut recorded = before.clone();
        recorded.refresh(&sources("a.py=2 d=1", &[("*.py", "a.py=2"), ("*.js", "x.js=1")]));
        assert_eq!(recorded, sources("a.py=2 b.conf=none", &[("*.py", "a.py=2")]));
        recorded.refresh(&Sources::default());
        let changed = before.changed_since(&recorded);
        assert_eq!(changed.as_deref(), Some("a.py and 2 more"));
    }
}
