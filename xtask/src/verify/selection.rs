//! Selects and orders the slow suites by the files that changed. This module does no I/O.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::step::VerifyStep;

/// Maps each crate's directory to the directories of its dependencies, without dev-dependencies.
pub(super) type CrateGraph = BTreeMap<String, Vec<String>>;

const SYNOD: &str = "crates/apps/synod";
const LAB: &str = "crates/sim/lab";

/// Each suite with the crates that it runs and the other paths that it reads.
const SUITES: [(VerifyStep, &[&str]); 8] = [
    (VerifyStep::Shop, &[SYNOD, "examples/shop"]),
    (
        VerifyStep::Interop,
        &[SYNOD, "docs/operate/runbook", "examples/shop", "interop", "packaging"],
    ),
    (VerifyStep::Machines, &[SYNOD, "examples/shop", "interop"]),
    (VerifyStep::Console, &[SYNOD, "examples/shop", "interop"]),
    (VerifyStep::Package, &[SYNOD, "CHANGELOG.md", "LICENSE", "examples/hello", "packaging"]),
    (VerifyStep::Fuzz, &["fuzz", "examples/shop/app.toml"]),
    (VerifyStep::Kills, &[LAB, "docs/internals/mutants.md"]),
    (VerifyStep::Seeds, &[LAB]),
];

/// Paths outside crates that affect only the suites that list them. The same holds for Markdown files.
const LOCAL_PATHS: [&str; 7] =
    ["LICENSE", "deny.toml", "docs", "examples", "interop", "packaging", "rustfmt.toml"];

pub(super) fn all_suites() -> Vec<VerifyStep> {
    SUITES.map(|(step, _)| step).to_vec()
}

/// Returns the suites that `files` affect, starting with the suite that the most files affect.
/// The Kubernetes suite is selected rarely, and then comes first.
pub(super) fn select(files: &BTreeSet<String>, crates: &CrateGraph) -> Vec<VerifyStep> {
    let mut counts = SUITES.map(|(step, paths)| {
        let inputs = with_dependencies(paths, crates);
        (step, files.iter().filter(|file| affects(file, &inputs, crates)).count())
    });
    counts.sort_by_key(|&(_, count)| Reverse(count));
    let affected = counts.into_iter().filter(|&(_, count)| count > 0).map(|(step, _)| step);
    let has_kubernetes = files.iter().any(|file| is_kubernetes_code(file));
    has_kubernetes.then_some(VerifyStep::Kubernetes).into_iter().chain(affected).collect()
}

/// Goes by the path alone, because crates of every layer have a module for Kubernetes.
fn is_kubernetes_code(file: &str) -> bool {
    let parts = ["kube", "k8s", "crates/services/workloads/", "examples/shop/", "package/image"];
    !file.starts_with("docs/") && parts.iter().any(|part| file.contains(part))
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

/// Returns whether a change to `file` affects a suite with these `inputs`. A change to xtask
/// affects every suite. So does a change to an unknown path, such as `Cargo.lock`, a toolchain file
/// or a deleted crate.
fn affects(file: &str, inputs: &BTreeSet<&str>, crates: &CrateGraph) -> bool {
    let is_in = |dir: &str| Path::new(file).starts_with(dir);
    let is_known = file.ends_with(".md")
        || LOCAL_PATHS.into_iter().chain(crates.keys().map(String::as_str)).any(is_in);
    !is_known || is_in("xtask") || inputs.iter().copied().any(is_in)
}

#[cfg(test)]
mod tests {
    use super::VerifyStep::{
        Console, Fuzz, Interop, Kills, Kubernetes, Machines, Package, Seeds, Shop,
    };
    use super::*;

    #[track_caller]
    fn check(files: &[&str], expected: &[VerifyStep]) {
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
    fn crate_change_selects_dependent_suites() {
        check(&["crates/base/src/lib.rs"], &all_suites());
        check(&["crates/http/src/lib.rs"], &[Shop, Interop, Machines, Console, Package]);
        check(&["crates/http-tests/src/lib.rs"], &[]);
    }

    #[test]
    fn file_change_selects_suites_that_read_it() {
        check(&["README.md", "docs/openapi.json"], &[]);
        check(&["docs/operate/runbook/backup.md"], &[Interop]);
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
        check(&files, &[Fuzz, Interop, Machines, Console, Shop, Package, Kills, Seeds]);
    }

    #[test]
    fn kubernetes_code_selects_its_suite() {
        check(
            &["crates/http/src/kubernetes.rs"],
            &[Kubernetes, Shop, Interop, Machines, Console, Package],
        );
        check(&["docs/kubernetes/traffic.md"], &[]);
    }

    #[test]
    fn every_listed_path_exists() {
        for path in SUITES.iter().flat_map(|(_, paths)| *paths).chain(&LOCAL_PATHS) {
            assert!(synod_manual::repository().join(path).exists(), "{path}");
        }
    }
}
