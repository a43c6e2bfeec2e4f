use super::*;

const RULES_DOCUMENT: &str = "
# A document

```layers
floor core engine
clap-from engine
dev-only core/testkit
edge core/wal -> base  # a reason
no-std core/base
no-std-dependency hash
unsafe engine/sys
```
";

/// Returns a valid workspace.
fn packages() -> Vec<Package> {
    let mut base = package("core/base", &[]);
    base.is_no_std = true;
    base.external_deps.insert("hash".into());
    let mut sys = package("engine/sys", &[]);
    sys.inherits_workspace_lints = false;
    let wal = package("core/wal", &[("core/base", DependencyKind::Normal)]);
    let store = package("engine/store", &[("core/wal", DependencyKind::Normal)]);
    let xtask = package("./xtask", &[("engine/store", DependencyKind::Normal)]);
    vec![base, sys, wal, store, xtask, package("core/testkit", &[])]
}

fn package(location: &str, workspace_deps: &[(&str, DependencyKind)]) -> Package {
    Package {
        location: location.into(),
        workspace_deps: workspace_deps.iter().map(|(to, kind)| ((*to).into(), *kind)).collect(),
        inherits_workspace_lints: true,
        ..Package::default()
    }
}

/// Applies `change` to the valid workspace and returns the violations.
fn violations_after(change: impl FnOnce(&mut Vec<Package>)) -> Vec<String> {
    let rules = LayerRules::parse(RULES_DOCUMENT).expect("the list is well-formed");
    let mut packages = packages();
    change(&mut packages);
    violations(&rules, &packages)
}

/// Adds an edge to the valid workspace and returns the violations.
fn with_edge(from: &str, to: &str, kind: DependencyKind) -> Vec<String> {
    violations_after(|packages| {
        let from = packages.iter_mut().find(|package| package.location == from);
        from.expect("a package of the workspace").workspace_deps.push((to.into(), kind));
    })
}

#[track_caller]
fn assert_one(errors: &[String], expected: &str) {
    assert!(
        matches!(errors, [only] if only.contains(expected)),
        "expected `{expected}`, found {errors:?}"
    );
}

#[test]
fn accepts_valid_workspace() {
    assert_eq!(violations_after(|_| ()), Vec::<String>::new());
}

#[test]
fn rejects_upward_edge_even_for_tests() {
    for kind in [DependencyKind::Normal, DependencyKind::Dev] {
        assert_one(&with_edge("core/base", "engine/sys", kind), "points up, from core to engine");
    }
}

#[test]
fn rejects_unlisted_edge_except_for_tests() {
    let errors = with_edge("engine/store", "engine/sys", DependencyKind::Normal);
    assert_one(&errors, "engine/store -> engine/sys is not listed");
    assert!(with_edge("engine/store", "engine/sys", DependencyKind::Dev).is_empty());
}

#[test]
fn rejects_reverse_of_listed_edge() {
    let errors = with_edge("core/base", "core/wal", DependencyKind::Normal);
    assert_one(&errors, "core/base -> core/wal is not listed");
}

#[test]
fn rejects_stale_listed_edge() {
    let errors =
        violations_after(|packages| packages.retain(|package| package.location != "core/wal"));
    assert_one(&errors, "core/wal -> core/base does not exist");
    let errors = violations_after(|packages| {
        for package in packages.iter_mut().filter(|package| package.location == "core/wal") {
            package.workspace_deps[0].1 = DependencyKind::Dev;
        }
    });
    assert_one(&errors, "core/wal -> core/base does not exist");
}

#[test]
fn rejects_dependency_outside_crates() {
    let errors = with_edge("engine/store", "./xtask", DependencyKind::Normal);
    assert_one(&errors, "outside crates/");
}

#[test]
fn rejects_unlisted_floor() {
    let errors = violations_after(|packages| packages.push(package("attic/chest", &[])));
    assert_one(&errors, "attic, which is not a listed floor");
}

#[test]
fn replicated_cores_stay_pure() {
    assert_one(
        &violations_after(|packages| packages[0].is_no_std = false),
        "must declare #![no_std]",
    );
    let errors = violations_after(|packages| {
        packages[0].external_deps.insert("rand".into());
    });
    assert_one(&errors, "core/base uses rand");
}

#[test]
fn requires_workspace_lints() {
    let errors = violations_after(|packages| packages[3].inherits_workspace_lints = false);
    assert_one(&errors, "engine/store must declare [lints] workspace = true");
}

#[test]
fn rejects_stale_listed_crate() {
    let errors = violations_after(|packages| {
        packages.remove(1);
    });
    assert_one(&errors, "engine/sys is listed, but there is no such crate");
}

#[test]
fn rejects_malformed_list() {
    let parse_error = |line: &str| {
        let error = LayerRules::parse(&format!("```layers\n{line}\n```\n")).expect_err(line);
        format!("{error:#}")
    };
    assert!(parse_error("floor a b\nedge a/x -> b/y").contains("only edges within one floor"));
    assert!(parse_error("edge core/a -> b b").contains("b is listed twice"));
    assert!(parse_error("clap-from cli").contains("cli is not a listed floor"));
    assert!(parse_error("edge core/a").contains("expected `from -> to`"));
    assert!(parse_error("roof blue").contains("line `roof blue`"));
    assert!(parse_error("floor a\nfloor a").contains("listed twice"));
    assert!(LayerRules::parse("no block").is_err());
    assert!(LayerRules::parse("```layers\nfloor a\n").is_err());
}

#[test]
fn only_tests_may_use_a_dev_only_crate() {
    let errors = with_edge("engine/store", "core/testkit", DependencyKind::Normal);
    assert_one(&errors, "core/testkit is dev-only");
    assert!(with_edge("engine/store", "core/testkit", DependencyKind::Dev).is_empty());
}

#[test]
fn rejects_clap_in_low_libraries() {
    let with_clap = |location: &str, has_library| {
        violations_after(|packages| {
            packages.push(Package { has_library, requires_clap: true, ..package(location, &[]) });
        })
    };
    assert_one(&with_clap("core/library", true), "core/library depends on clap");
    assert!(with_clap("core/program", false).is_empty());
    assert!(with_clap("core/testkit", true).is_empty());
    assert!(with_clap("engine/library", true).is_empty());
}
