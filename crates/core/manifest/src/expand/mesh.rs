//! Renders `mesh`, `[allow]` and `egress`.

use std::fmt::{self, Write as _};

use synod_spec::{App, MeshMode};

use super::{array, quote_literal};

pub(super) fn write_mesh(out: &mut String, app: &App) -> fmt::Result {
    let Some(mesh) = &app.mesh else { return Ok(()) };
    match mesh.mode {
        MeshMode::Audit => writeln!(out, "mesh = \"audit\"")?,
        MeshMode::Enforce => writeln!(out, "mesh = true")?,
    }
    if !mesh.allow.is_empty() {
        writeln!(out, "\n[allow]")?;
    }
    mesh.allow.iter().try_for_each(|(target, rules)| writeln!(out, "{target} = {}", list(rules)))
}

pub(super) fn write_egress(out: &mut String, app: &App, service: &str) -> fmt::Result {
    let rules = app.mesh.as_ref().and_then(|mesh| mesh.egress.get(service));
    rules.map_or(Ok(()), |rules| writeln!(out, "egress = {}", list(rules)))
}

fn list(rules: &[impl ToString]) -> String {
    array(rules.iter().map(|rule| quote_literal(&rule.to_string())))
}
