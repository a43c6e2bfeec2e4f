//! Reads the workspace's packages from `cargo metadata`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, ensure};
use serde_json::Value;

#[derive(Debug, Default)]
pub(crate) struct Package {
    /// `<floor>/<folder>` for a crate; the path from the workspace's root, with a leading `./`,
    /// for a package outside `crates/`.
    pub(crate) location: String,
    /// The locations of its dependencies within the workspace.
    pub(crate) workspace_deps: Vec<(String, DependencyKind)>,
    /// The names of its third-party dependencies, excluding dev-dependencies.
    pub(crate) external_deps: BTreeSet<String>,
    /// Whether it has a normal dependency on a clap crate that is not optional.
    pub(crate) requires_clap: bool,
    pub(crate) has_library: bool,
    /// The root files of its library and binaries.
    pub(crate) crate_roots: Vec<PathBuf>,
    /// Whether the root of its library declares `#![no_std]`.
    pub(crate) is_no_std: bool,
    pub(crate) inherits_workspace_lints: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DependencyKind {
    /// Tests, examples and benches only.
    Dev,
    /// The code itself, or its build script.
    Normal,
}

impl Package {
    /// Returns the package's floor, or `None` if it is outside `crates/`.
    pub(crate) fn floor(&self) -> Option<&str> {
        if is_outside(&self.location) {
            return None;
        }
        self.location.split_once('/').map(|(floor, _)| floor)
    }
}

/// Returns whether `location` is outside `crates/`.
pub(crate) fn is_outside(location: &str) -> bool {
    location.starts_with("./")
}

/// Returns every package of the workspace at `root`.
pub(crate) fn read_all(root: &Path) -> anyhow::Result<Vec<Package>> {
    let output = crate::cargo::command()
        .args(["metadata", "--format-version=1", "--no-deps"])
        .current_dir(root)
        .stdin(Stdio::null())
        .stderr(Stdio::inherit())
        .output()
        .context("cannot run cargo metadata")?;
    ensure!(output.status.success(), "cargo metadata failed");
    let metadata =
        serde_json::from_slice(&output.stdout).context("invalid output from cargo metadata")?;
    from_metadata(&metadata)
}

fn from_metadata(metadata: &Value) -> anyhow::Result<Vec<Package>> {
    let root = string_field(metadata, "workspace_root")?;
    let packages = metadata["packages"].as_array().context("`packages` is not a list")?;
    let mut locations = BTreeMap::new();
    for package in packages {
        let dir = Path::new(string_field(package, "manifest_path")?).parent();
        let dir = dir.context("the manifest path has no parent")?;
        let path = dir.strip_prefix(root).unwrap_or(dir).to_string_lossy();
        let location = path.strip_prefix("crates/").map_or(format!("./{path}"), str::to_owned);
        locations.insert(string_field(package, "name")?, location);
    }
    packages.iter().map(|package| read(package, &locations)).collect()
}

fn read(metadata: &Value, locations: &BTreeMap<&str, String>) -> anyhow::Result<Package> {
    let mut package = Package::default();
    package.location.clone_from(&locations[string_field(metadata, "name")?]);
    for dependency in metadata["dependencies"].as_array().context("`dependencies` is not a list")? {
        let kind = match dependency["kind"].as_str() {
            Some("dev") => DependencyKind::Dev,
            _ => DependencyKind::Normal,
        };
        let name = string_field(dependency, "name")?;
        match locations.get(name) {
            // Path dependencies have no `source`, unlike a registry package of the same name.
            Some(location) if dependency["source"].is_null() => {
                package.workspace_deps.push((location.clone(), kind));
            }
            _ if kind == DependencyKind::Normal => {
                package.external_deps.insert(name.to_owned());
                let is_clap = name == "clap" || name.starts_with("clap_");
                package.requires_clap |= is_clap && dependency["optional"] != true;
            }
            _ => {}
        }
    }
    let manifest = fs::read_to_string(string_field(metadata, "manifest_path")?)?;
    package.inherits_workspace_lints = inherits_workspace_lints(&manifest);
    for target in metadata["targets"].as_array().context("`targets` is not a list")? {
        let is_kind =
            |kind: &str| target["kind"].as_array().is_some_and(|all| all.contains(&kind.into()));
        if is_kind("lib") || is_kind("bin") {
            package.crate_roots.push(string_field(target, "src_path")?.into());
        }
        if is_kind("lib") {
            package.has_library = true;
            package.is_no_std = is_no_std(&fs::read_to_string(string_field(target, "src_path")?)?);
        }
    }
    Ok(package)
}

/// Returns whether the crate root `source` is unconditionally `no_std`.
fn is_no_std(source: &str) -> bool {
    source.lines().any(|line| line.trim() == "#![no_std]")
}

/// Returns whether the manifest has `workspace = true` in its `[lints]` table.
fn inherits_workspace_lints(manifest: &str) -> bool {
    let mut lines = manifest.lines().map(str::trim).skip_while(|line| *line != "[lints]").skip(1);
    lines
        .by_ref()
        .take_while(|line| !line.starts_with('['))
        .any(|line| line.replace(' ', "") == "workspace=true")
}

fn string_field<'a>(value: &'a Value, key: &str) -> anyhow::Result<&'a str> {
    value[key].as_str().with_context(|| format!("cargo metadata gave no {key}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_std_must_be_unconditional() {
        assert!(is_no_std("//! Doc.\n\n#![no_std]\n"));
        assert!(!is_no_std("//! Doc.\n#![cfg_attr(not(test), no_std)]\n"));
        assert!(!is_no_std("// #![no_std]\n"));
    }

    #[test]
    fn workspace_key_must_be_in_lints_table() {
        assert!(inherits_workspace_lints("[package]\nname = \"a\"\n[lints]\nworkspace = true\n"));
        assert!(!inherits_workspace_lints("[lints]\n[dependencies]\nworkspace = true\n"));
        assert!(!inherits_workspace_lints("[lints.rust]\nmissing_docs = \"warn\"\n"));
    }

    #[test]
    fn optional_and_dev_dependencies_do_not_require_clap() {
        let locations = BTreeMap::from([("synod-a", "core/a".to_owned())]);
        let manifest = concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml");
        let requires_clap = |kind: Option<&str>, optional: bool| {
            let metadata = serde_json::json!({
                "name": "synod-a", "manifest_path": manifest, "targets": [],
                "dependencies": [{ "name": "clap", "kind": kind, "optional": optional }],
            });
            read(&metadata, &locations).expect("well-formed metadata").requires_clap
        };
        assert!(requires_clap(None, false));
        assert!(!requires_clap(None, true));
        assert!(!requires_clap(Some("dev"), false));
    }

    #[test]
    fn separates_workspace_and_registry_dependencies() {
        let locations = BTreeMap::from([("synod-a", "core/a".to_owned())]);
        let manifest = concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml");
        let registry = "registry+https://example.test";
        let metadata = serde_json::json!({
            "name": "synod-a", "manifest_path": manifest, "targets": [],
            "dependencies": [
                { "name": "synod-a", "kind": "dev", "source": null },
                { "name": "synod-a", "kind": null, "source": registry },
                { "name": "tests-only", "kind": "dev", "source": registry },
            ],
        });
        let package = read(&metadata, &locations).expect("well-formed metadata");
        assert_eq!(package.location, "core/a");
        assert_eq!(package.workspace_deps, [("core/a".to_owned(), DependencyKind::Dev)]);
        assert_eq!(package.external_deps, BTreeSet::from(["synod-a".to_owned()]));
        assert!(package.inherits_workspace_lints);
    }
}
