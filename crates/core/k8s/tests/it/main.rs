//! Tests of checks, rendering and exports. `interop/kubernetes/test_render.py` runs the objects.

#![cfg(test)]

mod check;
mod export;
mod mesh;
mod render;
mod schema;

use std::path::Path;

use serde_json::Value;
use synod_manifest::{ManifestOptions, parse};
use synod_spec::App;

/// Parses an app that starts with the service `web`, whose table `rest` continues.
fn app(rest: &str) -> App {
    let text = format!(
        "app = 'shop'\nsecret.key.generate = '32B'\nconfig.motd.value = 'hi'\n[service.web]\nimage = 'web:1'\n{rest}"
    );
    parse(&text, Path::new("/shop/app.toml"), &ManifestOptions::default()).expect(rest)
}

fn of_kind<'a>(objects: &'a [Value], kind: &str) -> Vec<&'a Value> {
    objects.iter().filter(|object| object["kind"] == kind).collect()
}
