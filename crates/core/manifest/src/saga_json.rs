//! Reads a saga that is defined inline in a JSON request.

use serde_json::Value as Json;
use synod_spec::{App, SagaSpec};
use synod_toml::{NodeValue, TomlEntry, TomlNode, TomlProblem, join_key};

use crate::outline::{Isolation, ManifestOutline, OutlineService};
use crate::port::OutlinePort;
use crate::reader::ManifestReader;
use crate::saga::{nesting_error, read_saga_table};

/// Parses a JSON object with the keys of `[saga.<name>]`, as if it were in the manifest of `app`.
///
/// # Errors
/// Fails with all problems, located by key paths such as `steps[0].call`.
pub fn parse_saga_json(app: &App, name: &str, json: &Json) -> Result<SagaSpec, Vec<TomlProblem>> {
    let reader = ManifestReader::new("saga", "");
    let (node, placeholder) =
        (json_to_node(json, String::new()), json_to_node(&Json::Null, String::new()));
    if let Some(node) = node.get("on").or_else(|| node.get("expect")) {
        let help = "define the saga in the manifest, or remove this key: an inline saga starts \
             immediately";
        reader.report_help(node, "an inline saga cannot be started by an event", help);
        return Err(reader.into_problems());
    }
    let saga = read_saga_table(&reader, &outline(app, &placeholder), name, &node);
    if let Some(message) = saga.as_ref().and_then(|saga| nesting_error(saga, &app.sagas)) {
        reader.report(node.get("steps").unwrap_or(&node), message);
    }
    let problems = reader.into_problems();
    saga.filter(|_| problems.is_empty()).ok_or(problems)
}

fn outline<'a>(app: &'a App, placeholder: &'a TomlNode) -> ManifestOutline<'a> {
    let services = app.services.values().map(|service| {
        let ports = service.ports.iter().cloned();
        let ports = ports.map(|port| OutlinePort { port, node: placeholder }).collect();
        let name = service.name.as_str();
        (
            name,
            OutlineService {
                isolation: Isolation::Process,
                network: service.network(),
                restart_when: service.restart.when,
                name,
                kind: service.kind,
                has_files: !service.files.is_empty(),
                ports,
            },
        )
    });
    let routes = app.routes.keys().map(String::as_str).collect();
    let sagas = app.sagas.keys().map(String::as_str).collect();
    ManifestOutline { services: services.collect(), routes, sagas, ..ManifestOutline::default() }
}

fn json_to_node(json: &Json, path: String) -> TomlNode {
    let value = match json {
        Json::Array(items) => {
            let item = |(index, item)| json_to_node(item, format!("{path}[{index}]"));
            NodeValue::Array(items.iter().enumerate().map(item).collect())
        }
        Json::Bool(boolean) => NodeValue::Boolean(*boolean),
        // TOML has no null. No key accepts a datetime, so this is always rejected.
        Json::Null => NodeValue::Datetime,
        Json::Number(number) => number.as_i64().map_or(NodeValue::Float, NodeValue::Integer),
        Json::Object(entries) => {
            let entry = |(key, value): (&String, &Json)| {
                let node = json_to_node(value, join_key(&path, key));
                TomlEntry { key: key.clone(), key_span: 0..0, node }
            };
            // A null field counts as absent.
            NodeValue::Table(
                entries.iter().filter(|(_, value)| !value.is_null()).map(entry).collect(),
            )
        }
        Json::String(text) => NodeValue::String(text.clone()),
    };
    TomlNode::detached(path, value)
}
