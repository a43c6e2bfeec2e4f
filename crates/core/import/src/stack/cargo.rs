//! `Cargo.toml`: a package, or a workspace of them.

use toml_edit::{DocumentMut, Item};

use super::{DetectedProgram, ExecutableLocation, LanguageStack, ServingMode, item, read_toml};
use crate::command::{RunCommand, escape_references, shell_quote};
use crate::project::Project;
use crate::{Error, path};

const FILE: &str = "Cargo.toml";
const FRAMEWORKS: [&str; 9] =
    ["actix-web", "axum", "hyper", "poem", "rocket", "salvo", "tide", "tiny_http", "warp"];
/// Development-only packages.
const TOOLS: [&str; 3] = ["benches", "fuzz", "xtask"];

pub(super) fn read(project: &dyn Project, dir: &str) -> Result<Option<LanguageStack>, Error> {
    let Some(root) = read_toml(project, dir, FILE)? else { return Ok(None) };
    let mut programs = programs(project, dir, &root);
    for member in members(project, dir, &root).iter().filter(|member| *member != dir) {
        if let Some(package) = read_toml(project, member, FILE)? {
            programs.extend(self::programs(project, member, &package));
        }
    }
    Ok(Some(LanguageStack {
        file: FILE,
        tool: "cargo",
        install: None,
        generated_dir: Some("target"),
        executables: ExecutableLocation::Compiled,
        programs,
    }))
}

fn members(project: &dyn Project, dir: &str, root: &DocumentMut) -> Vec<String> {
    let matching = |key: &str| -> Vec<String> {
        let patterns = item(root, &["workspace", key]).and_then(Item::as_array);
        let patterns = patterns.into_iter().flatten().filter_map(|pattern| pattern.as_str());
        patterns.flat_map(|pattern| project.glob_dirs(dir, pattern)).collect()
    };
    let (mut members, excluded) = (matching("members"), matching("exclude"));
    members.retain(|member| !excluded.contains(member) && !TOOLS.contains(&path::name(member)));
    members
}

fn programs(project: &dyn Project, dir: &str, package: &DocumentMut) -> Vec<DetectedProgram> {
    let Some(name) = item(package, &["package", "name"]).and_then(Item::as_str) else {
        return Vec::new();
    };
    let uses = |name: &str| item(package, &["dependencies", name]).is_some();
    let serving_mode = match (FRAMEWORKS.into_iter().any(uses), uses("tonic")) {
        (true, _) => ServingMode::Http,
        (false, true) => ServingMode::Grpc,
        (false, false) => ServingMode::NotDetected,
    };
    let program = |binary: String| DetectedProgram {
        source_dir: dir.to_owned(),
        build: Some(format!("cargo build --release --target-dir target -p {}", shell_quote(name))),
        run: RunCommand::Words(vec![format!("target/release/{}", escape_references(&binary))]),
        serving_mode,
        reason: format!("A binary of {}.", path::join(dir, FILE)),
        name: Some(binary),
    };
    binaries(project, dir, package, name).into_iter().map(program).collect()
}

/// Returns the binaries in `[[bin]]`, and those that Cargo discovers automatically.
fn binaries(project: &dyn Project, dir: &str, package: &DocumentMut, name: &str) -> Vec<String> {
    let tables = || package.get("bin").and_then(Item::as_array_of_tables).into_iter().flatten();
    let listed = |key| tables().filter_map(move |table| table.get(key)?.as_str());
    let mut entries = project.entries(&path::join(dir, "src/bin"));
    entries.sort();
    let in_bin = entries.iter().map(|entry| {
        let file =
            if entry.is_dir { format!("{}/main.rs", entry.name) } else { entry.name.clone() };
        (entry.name.trim_end_matches(".rs"), format!("src/bin/{file}"))
    });
    let is_found = |(name, file): &(&str, String)| {
        let is_listed = listed("name").any(|own| own == *name)
            || listed("path").any(|own| path::join(".", own) == *file);
        file.ends_with(".rs") && project.has_in(dir, file) && !is_listed
    };
    let found = [(name, "src/main.rs".to_owned())].into_iter().chain(in_bin).filter(is_found);
    found.map(|(name, _)| name).chain(listed("name")).map(str::to_owned).collect()
}
