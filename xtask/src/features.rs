//! Checks that `cargo run` and `cargo test --workspace` enable the same features of each crate.
//!
//! Cargo builds a crate, and all of its dependents, once for each set of features.

use std::collections::BTreeSet;
use std::path::Path;

use crate::cargo;
use crate::outcome::CheckOutcome;

pub(crate) fn check(root: &Path) -> anyhow::Result<CheckOutcome> {
    let tree = |args: &[&str]| {
        cargo::output(
            root,
            &[&["tree", "--locked", "--prefix=none", "--format={p}|{f}|"], args].concat(),
        )
    };
    let mut found = BTreeSet::new();
    // Compare with and without proc macros and build scripts. They get separate feature sets, which
    // could hide a difference in the binary's own dependencies.
    for edges in ["--edges=normal,no-proc-macro", "--edges=normal,build"] {
        found.extend(differences(&tree(&[edges])?, &tree(&[edges, "--edges=dev", "--workspace"])?));
    }
    for difference in &found {
        eprintln!("error: {difference}; enable the same in xtask/dev-features/Cargo.toml");
    }
    Ok(CheckOutcome::passed_if(found.is_empty()))
}

/// Describes each crate build in `run_tree` that `test_tree` does not reuse. Both are output of
/// `cargo tree`.
fn differences(run_tree: &str, test_tree: &str) -> Vec<String> {
    let test_tree = builds(test_tree);
    let describe = |(package, features): &(&str, BTreeSet<&str>)| {
        let supersets =
            test_tree.iter().filter(|(name, set)| name == package && set.is_superset(features));
        let closest = supersets.map(|(_, set)| set - features).min_by_key(BTreeSet::len);
        let extra = Vec::from_iter(closest.unwrap_or_default());
        format!("{package} is built twice, because only the tests enable {extra:?}")
    };
    builds(run_tree).difference(&test_tree).map(describe).collect()
}

/// Parses lines of the form `NAME VERSION (SOURCE)|FEATURE,FEATURE|`.
fn builds(tree: &str) -> BTreeSet<(&str, BTreeSet<&str>)> {
    let builds = tree.lines().filter_map(|line| {
        let mut fields = line.split('|');
        let package = fields.next()?.split(" (").next()?;
        Some((package, fields.next()?.split_terminator(',').collect()))
    });
    builds.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_test_only_features() {
        let run_tree = "jobs v1 (/jobs)||\n\nsyn v2|full| (*)\ntokio v1|rt|";
        let test_tree =
            "jobs v1 (/jobs)|schema|\nloom v1||\nsyn v2|full|\nsyn v2|fold,full|\ntokio v1|fs,rt|";
        let expected = [
            r#"jobs v1 is built twice, because only the tests enable ["schema"]"#,
            r#"tokio v1 is built twice, because only the tests enable ["fs"]"#,
        ];
        assert_eq!(differences(run_tree, test_tree), expected);
    }
}
