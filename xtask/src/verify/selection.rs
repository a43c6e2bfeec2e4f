//! Selects and orders the slow suites by the files that changed. This module does no I/O.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::step::Step;

/// Maps each crate's directory to the directories of its dependencies, without dev-dependencies.
pub(super) type CrateGraph = BTreeMap<String, Vec<String>>;

const SYNOD: &str = "crates/apps/synod";
const LAB: &str = "crates/sim/lab";

/// Each suite with the crates that it runs and the other paths that it reads.
const SUITES: [(Step, &[&str]); 6] = [
    (Step::Shop, &[SYNOD, "examples/shop"]),
    (Step::Interop, &[SYNOD, "docs/runbook", "examples/shop", "interop", "packaging"]),
    (Step::Package, &[SYNOD, "CHANGELOG.md", "LICENSE", "examples/hello", "packaging"]),
    (Step::Fuzz, &["fuzz", "examples/shop/app.toml"]),
    (Step::Kills, &[LAB, "docs/mutants.md"]),
    (Step::Seeds, &[LAB]),
];

/// Paths outside crates that affect only the suites that list them. The same holds for Markdown files.
const LOCAL_PATHS: [&str; 7] =
    ["LICENSE", "deny.toml", "docs", "examples", "interop", "packaging", "rustfmt.toml"];

pub(super) fn all_suites() -> Vec<Step> {
    SUITES.map(|(step, _)| step).to_vec()
}

/// Returns the suites that `files` affect, starting with the suite that the most files affect.
pub(super) fn select(files: &BTreeSet<String>, crates: &CrateGraph) -> Vec<Step> {
    let mut counts = SUITES.map(|(step, paths)| {
        let inputs = with_dependencies(paths, crates);
        (step, files.iter().filter(|file| affects(file, &inputs, crates)).count())
    });
    counts.sort_by_key(|&(_, count)| Reverse(count));
    counts.into_iter().filter(|&(_, count)| count > 0).map(|(step, _)| step).collect()
}

fn with_dependencies<'a>(paths: &[&'a str], crates: &'a CrateGraph) -> BTreeSet<&'a str> {
    let mut inputs = BTreeSet::new();
    let mut pending = paths.to_vec();
    while let Some(path) = pending.pop() {
        if inputs.insert(path) {
            pending.extend(crates.get(path).into_iter().flatten().map(String::as_str));
        }
    }
    inputs
}

/// A change to xtask affects every suite. So does a change to an unknown path, such as `Cargo.lock`,
/// a toolchain file or a deleted crate.
fn affects(file: &str, inputs: &BTreeSet<&str>, crates: &CrateGraph) -> bool {
    let is_in = |dir: &str| Path::new(file).starts_with(dir);
    let is_known = file.ends_with(".md")
        || LOCAL_PATHS.into_iter().chain(crates.keys().map(String::as_str)).any(is_in);
    !is_known || is_in("xtask") || inputs.iter().copied().any(is_in)
}

#[cfg(test)]
mod tests {
    use super::Step::{Fuzz, Interop, Kills, Package, Seeds, Shop};
    use super::*;

    #[track_caller]
    fn check(files: &[&str], expected: &[Step]) {
        let crates = [
            (SYNOD, "crates/http crates/sim/lab"),
            (LAB, "crates/raft"),
            ("fuzz", "crates/raft"),
            ("crates/raft", "crates/base"),
            ("crates/base", ""),
            ("crates/http", ""),
            ("crates/http-tests", "crates/http"),
            ("xtask", ""),
        ];
        let crates = crates
            .map(|(dir, uses)| (dir.into(), uses.split_whitespace().map(Into::into).collect()));
        let files = files.iter().map(ToString::to_string).collect();
        assert_eq!(select(&files, &crates.into()), expected, "{files:?}");
    }

    #[test]
    fn a_crate_selects_the_suites_of_its_dependents() {
        check(&["crates/base/src/lib.rs"], &all_suites());
        check(&["crates/http/src/lib.rs"], &[Shop, Interop, Package]);
        check(&["crates/http-tests/src/lib.rs"], &[]);
    }

    #[test]
    fn other_files_select_the_suites_that_read_them() {
        check(&["README.md", "docs/openapi.json"], &[]);
        check(&["docs/runbook/backup.md"], &[Interop]);
        check(&["examples/hello/app.toml"], &[Package]);
    }

    #[test]
    fn build_settings_and_unknown_paths_select_every_suite() {
        let settings = ["Cargo.lock", "Cargo.toml", "rust-toolchain.toml", ".cargo/config.toml"];
        for file in settings.into_iter().chain([".ci/run", "xtask/a.rs", "crates/deleted/a.rs"]) {
            check(&[file], &all_suites());
        }
    }

    #[test]
    fn the_most_affected_suite_comes_first() {
        let files = ["Cargo.lock", "fuzz/a.rs", "fuzz/b.rs", "interop/run.py"];
        check(&files, &[Fuzz, Interop, Shop, Package, Kills, Seeds]);
    }

    #[test]
    fn every_listed_path_exists() {
        for path in SUITES.iter().flat_map(|(_, paths)| *paths).chain(&LOCAL_PATHS) {
            assert!(synod_manual::repository().join(path).exists(), "{path}");
        }
    }
}
