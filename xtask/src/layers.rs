//! Checks the dependencies between crates, and between the top-level modules of each crate.
//!
//! Each crate belongs to a floor (a folder under `crates/`). Dependencies must point to a lower
//! floor, or be listed as an edge within the floor. [`LayerRules`] holds the rules of
//! `docs/internals/layers.md`, [`Package`] holds cargo's metadata, and [`violations`] compares the
//! two.

mod cycles;
mod imports;
mod package;
mod profiles;
mod rules;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use anyhow::{Context, bail};

use package::{DependencyKind, Package};
use rules::LayerRules;

const RULES_PATH: &str = "docs/internals/layers.md";

/// Checks the workspace at `root` and returns a summary line.
pub(crate) fn check_workspace(root: &Path) -> anyhow::Result<String> {
    let document = root.join(RULES_PATH);
    let text = fs::read_to_string(&document)
        .with_context(|| format!("cannot read {}", document.display()))?;
    let rules = LayerRules::parse(&text).context(RULES_PATH)?;
    let packages = package::read_all(root)?;
    let mut errors = violations(&rules, &packages);
    let manifest = fs::read_to_string(root.join("Cargo.toml")).context("cannot read Cargo.toml")?;
    errors.extend(profiles::check(&manifest));
    for package in packages.iter().filter(|package| package.floor().is_some()) {
        for crate_root in &package.crate_roots {
            errors.extend(cycles::check(root, crate_root)?);
        }
    }
    if errors.is_empty() {
        let edges = packages.iter().map(|package| package.workspace_deps.len()).sum::<usize>();
        return Ok(format!("layers: {} packages, {edges} edges, no violations", packages.len()));
    }
    for violation in &errors {
        eprintln!("layers: {violation}");
    }
    bail!("{} violations; see {RULES_PATH}", errors.len());
}

/// Returns one message per violation.
fn violations(rules: &LayerRules, packages: &[Package]) -> Vec<String> {
    let mut errors = Vec::new();
    let mut used_edges = BTreeSet::new();
    for package in packages {
        check_floor(rules, package, &mut errors);
        check_edges(rules, package, &mut used_edges, &mut errors);
        check_no_std_and_lints(rules, package, &mut errors);
        check_product_dependencies(rules, package, &mut errors);
    }
    let stale = rules.edges.iter().filter(|edge| !used_edges.contains(*edge));
    errors.extend(stale.map(|(from, to)| {
        format!("the listed edge {from} -> {to} does not exist; remove it from the list")
    }));
    for listed in rules.no_std.iter().chain(&rules.may_be_unsafe).chain(&rules.dev_only) {
        if !packages.iter().any(|package| package.location == *listed) {
            errors.push(format!("{listed} is listed, but there is no such crate"));
        }
    }
    errors
}

fn check_floor(rules: &LayerRules, package: &Package, errors: &mut Vec<String>) {
    if let Some(floor) = package.floor()
        && rules.height(floor).is_none()
    {
        errors.push(format!("{} is in {floor}, which is not a listed floor", package.location));
    }
}

fn check_edges(
    rules: &LayerRules,
    package: &Package,
    used_edges: &mut BTreeSet<(String, String)>,
    errors: &mut Vec<String>,
) {
    for (to, kind) in &package.workspace_deps {
        let from = &package.location;
        let Some(from_floor) = package.floor() else { continue };
        let Some((to_floor, _)) = to.split_once('/').filter(|_| !package::is_outside(to)) else {
            errors.push(format!("{from} -> {to}: a crate may not use a package outside crates/"));
            continue;
        };
        let edge = (from.clone(), to.clone());
        match rules.height(from_floor).cmp(&rules.height(to_floor)) {
            std::cmp::Ordering::Greater => {}
            std::cmp::Ordering::Less => {
                errors.push(format!("{from} -> {to} points up, from {from_floor} to {to_floor}"));
            }
            std::cmp::Ordering::Equal if *kind == DependencyKind::Dev => {}
            std::cmp::Ordering::Equal if rules.edges.contains(&edge) => {
                used_edges.insert(edge);
            }
            std::cmp::Ordering::Equal => errors.push(format!(
                "{from} -> {to} is not listed among the edges within {from_floor}; \
                 remove it, or list it with its reason"
            )),
        }
    }
}

fn check_no_std_and_lints(rules: &LayerRules, package: &Package, errors: &mut Vec<String>) {
    let location = &package.location;
    if rules.no_std.contains(location) {
        if !package.is_no_std {
            errors
                .push(format!("{location} is a replicated core; its root must declare #![no_std]"));
        }
        for dependency in package.external_deps.difference(&rules.no_std_dependencies) {
            errors.push(format!(
                "{location} uses {dependency}, which is not allowed in replicated cores"
            ));
        }
    }
    if !package.inherits_workspace_lints && !rules.may_be_unsafe.contains(location) {
        errors.push(format!(
            "{location} must declare [lints] workspace = true, which forbids unsafe code"
        ));
    }
}

/// Keeps test support out of the product, and clap out of its lower libraries.
fn check_product_dependencies(rules: &LayerRules, package: &Package, errors: &mut Vec<String>) {
    let location = &package.location;
    let Some(floor) = package.floor().filter(|_| !rules.dev_only.contains(location)) else {
        return;
    };
    for (to, kind) in &package.workspace_deps {
        if *kind == DependencyKind::Normal && rules.dev_only.contains(to) {
            errors.push(format!(
                "{location} -> {to}: {to} is dev-only; move it to [dev-dependencies]"
            ));
        }
    }
    if let Some(lowest) = &rules.lowest_clap_floor
        && package.has_library
        && package.requires_clap
        && rules.height(floor) < rules.height(lowest)
    {
        errors.push(format!("{location} depends on clap; move its argument parsing to {lowest}"));
    }
}

#[cfg(test)]
mod tests;
