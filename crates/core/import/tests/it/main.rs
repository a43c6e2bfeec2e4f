//! Imports in-memory projects and checks the generated manifests.

mod compose;
mod packages;

use std::collections::BTreeSet;
use std::path::Path;

use synod_import::{Error, ImportedManifest, Project, ProjectEntry};

/// Paths and their contents. All programs are installed except `mongod`, `python3.7` and
/// `missing-*`.
struct MemoryProject<'a>(&'a [(&'a str, &'a str)]);

impl Project for MemoryProject<'_> {
    fn root(&self) -> String {
        "/srv/shop".to_owned()
    }

    fn text(&self, path: &str) -> Option<String> {
        self.0.iter().find(|(name, _)| *name == path).map(|(_, text)| (*text).to_owned())
    }

    fn entries(&self, dir: &str) -> Vec<ProjectEntry> {
        let prefix = if dir == "." { String::new() } else { format!("{dir}/") };
        let entry = |(path, _): &(&str, &str)| {
            let rest = path.strip_prefix(&prefix)?;
            Some(ProjectEntry {
                name: rest.split('/').next()?.to_owned(),
                is_dir: rest.contains('/'),
            })
        };
        self.0.iter().filter_map(entry).collect::<BTreeSet<_>>().into_iter().collect()
    }

    fn program(&self, name: &str) -> Option<String> {
        (!name.starts_with("missing-") && !["mongod", "python3.7"].contains(&name))
            .then(|| name.to_owned())
    }

    fn is_root(&self) -> bool {
        false
    }
}

fn try_import(files: &[(&str, &str)]) -> Result<ImportedManifest, Error> {
    synod_import::import(&MemoryProject(files), "My Shop", None)
}

/// Returns the generated manifest's parse errors, unless it has no enabled service.
fn problems(import: &ImportedManifest) -> Option<String> {
    let parsed =
        synod_manifest::parse(&import.manifest, Path::new("/app.toml"), &Default::default());
    let problems = parsed.err().filter(|_| !import.services.is_empty())?;
    Some(format!("{problems:#?}\n{}", import.manifest))
}

/// Checks that the manifest is valid and contains `lines` in order, and that the reported issues
/// match the substrings in `issues` one to one.
#[track_caller]
fn check(files: &[(&str, &str)], lines: &str, issues: &[&str]) -> ImportedManifest {
    let import = try_import(files).unwrap();
    assert_eq!(problems(&import), None);
    let mut written = import.manifest.lines();
    for line in lines.lines().map(str::trim).filter(|line| !line.is_empty()) {
        assert!(
            written.any(|actual| actual == line),
            "`{line}` is missing or out of order in\n{}",
            import.manifest
        );
    }
    let found: Vec<String> = (import.issues.iter())
        .map(|issue| format!("{}: {}; {}", issue.subject, issue.problem, issue.remedy))
        .collect();
    let all_fit = found.iter().zip(issues).all(|(found, part)| found.contains(part));
    assert!(all_fit && found.len() == issues.len(), "{found:#?}");
    import
}
