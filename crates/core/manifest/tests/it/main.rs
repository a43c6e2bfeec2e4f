//! Tests of the manifest crate's public API.

mod aliases;
mod automation;
mod config;
mod containers;
mod expanding;
mod external;
mod mesh;
mod parsing;
mod problems;
mod properties;
mod reference;
mod routes;
mod service;

use std::path::Path;

use synod_manifest::{ManifestOptions, parse};
use synod_spec::App;
use synod_toml::TomlProblem;

/// The nominal path of all test manifests.
const PATH: &str = "/srv/shop/app.toml";

fn read_with(text: &str, options: &ManifestOptions) -> Result<App, Vec<TomlProblem>> {
    parse(text, Path::new(PATH), options)
}

fn read(text: &str) -> Result<App, Vec<TomlProblem>> {
    read_with(text, &ManifestOptions::default())
}

/// Parses a manifest that must be valid.
fn app(text: &str) -> App {
    read(text).unwrap_or_else(|problems| panic!("{}", render(text, &problems)))
}

fn render(text: &str, problems: &[TomlProblem]) -> String {
    let render = |problem| synod_toml::render(problem, text, "app.toml") + "\n";
    problems.iter().map(render).collect()
}
