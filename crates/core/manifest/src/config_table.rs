//! Turns a table in a configuration's `value` into a document.

use serde_json::{Map, Number, Value};
use synod_spec::ConfigFormat;
use synod_toml::{NodeValue, TomlNode};

use crate::expand::{array, format_key, inline_table, quote};
use crate::reader::ManifestReader;

/// Returns the table as text in `format`, with variables substituted.
pub(crate) fn render_table(
    reader: &ManifestReader<'_>,
    node: &TomlNode,
    format: ConfigFormat,
) -> Option<String> {
    let table = read_table(reader, node)?;
    match format {
        // JSON is a subset of YAML.
        ConfigFormat::Json | ConfigFormat::Yaml => Some(format!("{:#}\n", Value::Object(table))),
        ConfigFormat::Toml => Some(toml_lines("", &table)),
        ConfigFormat::Properties | ConfigFormat::Text => {
            let message = format!("a table cannot have the format {:?}", format.name());
            reader.report_help(node, message, "write the value as a string, or remove format");
            None
        }
    }
}

fn read_table(reader: &ManifestReader<'_>, node: &TomlNode) -> Option<Map<String, Value>> {
    let entries = node.entries().iter();
    entries.map(|entry| Some((entry.key.clone(), read_value(reader, &entry.node)?))).collect()
}

fn read_value(reader: &ManifestReader<'_>, node: &TomlNode) -> Option<Value> {
    match &node.value {
        NodeValue::Array(nodes) => nodes.iter().map(|node| read_value(reader, node)).collect(),
        NodeValue::Boolean(boolean) => Some(Value::from(*boolean)),
        NodeValue::Datetime | NodeValue::Float => {
            let text = reader.source_text(node);
            let number = text.replace('_', "").parse().ok().and_then(Number::from_f64);
            if number.is_none() {
                let message = "dates, times, inf and nan are not supported here";
                reader.report_help(node, message, format!("write \"{text}\""));
            }
            number.map(Value::Number)
        }
        NodeValue::Integer(integer) => Some(Value::from(*integer)),
        NodeValue::String(_) => reader.string(node).map(Value::String),
        NodeValue::Table(_) => read_table(reader, node).map(Value::Object),
    }
}

/// Writes one dotted key per line, which keeps diffs short.
fn toml_lines(prefix: &str, table: &Map<String, Value>) -> String {
    let lines = |(key, value): (&String, &Value)| {
        let key = format!("{prefix}{}", format_key(key));
        match value {
            Value::Object(table) if !table.is_empty() => toml_lines(&format!("{key}."), table),
            _ => format!("{key} = {}\n", toml_value(value)),
        }
    };
    table.iter().map(lines).collect()
}

fn toml_value(value: &Value) -> String {
    match value {
        Value::Array(values) => array(values.iter().map(toml_value)),
        Value::Object(table) => inline_table(
            table.iter().map(|(key, value)| format!("{} = {}", format_key(key), toml_value(value))),
        ),
        Value::String(text) => quote(text),
        _ => value.to_string(),
    }
}
