//! Collects the licence texts of dependencies, which must be distributed with the binary.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use anyhow::Context;
use serde_json::Value;

use super::output;
use crate::cargo;

const HEADER: &str = "Synod is licensed under the Apache License, Version 2.0; on Debian its text is in\n\
    /usr/share/common-licenses/Apache-2.0.\n\n\
    The OTLP messages are generated from the definitions of opentelemetry-proto,\n\
    Copyright The OpenTelemetry Authors, under the same licence.\n\n\
    The program contains the following Rust crates.\n";

/// Returns the copyright file: each distinct licence text, preceded by the crates that use it.
pub(super) fn copyright_file(root: &Path) -> anyhow::Result<String> {
    let tree = ["tree", "--locked", "-p", "synod", "-e", "normal", "--prefix", "none"];
    let tree = output(cargo::command().args(tree).current_dir(root))?;
    let used_crates: BTreeSet<&str> =
        tree.lines().map(|line| line.split(" (").next().unwrap_or(line)).collect();
    let metadata =
        ["metadata", "--locked", "--format-version", "1", "--filter-platform", "host-tuple"];
    let metadata: Value =
        serde_json::from_str(&output(cargo::command().args(metadata).current_dir(root))?)?;
    let packages = metadata["packages"].as_array().context("cargo lists no packages")?;
    let mut crates_by_licence = BTreeMap::<String, Vec<String>>::new();
    for package in packages.iter().filter(|package| !package["source"].is_null()) {
        let field = |name: &str| package[name].as_str().unwrap_or_default();
        let name = format!("{} v{}", field("name"), field("version"));
        if used_crates.contains(name.as_str()) {
            let mut texts =
                read_licence_texts(Path::new(field("manifest_path")).parent().unwrap_or(root))?;
            if texts.is_empty() {
                texts.push(format!("Licensed under {}.", field("license")));
            }
            texts
                .into_iter()
                .for_each(|text| crates_by_licence.entry(text).or_default().push(name.clone()));
        }
    }
    let part = |(text, names): (String, Vec<String>)| {
        format!("\n{:-<80}\n{}\n\n{text}\n", "", names.join("\n"))
    };
    Ok(HEADER.to_owned() + &crates_by_licence.into_iter().map(part).collect::<String>())
}

fn read_licence_texts(package: &Path) -> anyhow::Result<Vec<String>> {
    let is_licence = |entry: &fs::DirEntry| {
        let name = entry.file_name().to_string_lossy().to_uppercase();
        ["COPYING", "COPYRIGHT", "LICEN", "NOTICE"].iter().any(|start| name.starts_with(start))
    };
    let files = fs::read_dir(package)?.flatten().filter(is_licence);
    Ok(files
        .filter_map(|file| Some(fs::read_to_string(file.path()).ok()?.trim().to_owned()))
        .collect())
}
