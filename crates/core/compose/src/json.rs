//! Prints a project for comparison with `docker compose config`.

use serde_json::{Value, json};

use crate::node::{ComposeNode, NodeValue};
use crate::project::ComposeProject;
use crate::text::ComposeText;
use crate::words::WordSplitting;

impl ComposeProject<'_> {
    /// Returns the merged project, with commands split and env files read. All scalars are strings.
    pub fn to_json(&self) -> Value {
        let mut project = to_json(&self.root);
        project["name"] = json!(self.variables.get("COMPOSE_PROJECT_NAME"));
        for (name, node) in self.services().iter().filter(|(_, node)| !node.entries().is_empty()) {
            let service = &mut project["services"][name];
            for key in ["command", "entrypoint"] {
                if let Some(command) =
                    node.get(key).and_then(|node| node.words(WordSplitting::Exact))
                {
                    service[key] = command.words.iter().map(ComposeText::as_str).collect();
                }
            }
            let value = |key, node| {
                json!(self.variable_value(name, key, node).as_ref().map(ComposeText::as_str))
            };
            service["environment"] = json!(self.env_file_variables(name, node).unwrap_or_default());
            for (key, node) in node.get_entries("environment") {
                service["environment"][key] = value(key, node);
            }
            for (key, node) in node.get_entries("build.args") {
                service["build"]["args"][key] = value(key, node);
            }
        }
        project
    }
}

fn to_json(node: &ComposeNode) -> Value {
    match &node.value {
        NodeValue::List(items) => items.iter().map(to_json).collect(),
        NodeValue::Map(entries) => {
            entries.iter().map(|(key, node)| (key.clone(), to_json(node))).collect()
        }
        NodeValue::Null => Value::Null,
        NodeValue::Text(text) => text.as_str().into(),
    }
}
