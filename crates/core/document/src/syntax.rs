//! Reads and writes each format.

pub(crate) mod json;
pub(crate) mod properties;
mod toml;
mod yaml;

use serde_json::{Number, Value};
use synod_spec::ConfigFormat;

use crate::DocumentError;
use crate::node::{Node, NodeKind, Scalar};

pub(crate) const DEPTH_MAX: usize = 64;
/// Bounds the values and full keys of a layer, which aliases and long parent keys multiply.
const EXPANDED_BYTES_MAX: usize = 4 << 20;

pub(crate) fn parse(format: ConfigFormat, text: &str) -> Result<Node, DocumentError> {
    let root = match format {
        ConfigFormat::Json => json::parse(text)?,
        ConfigFormat::Properties => properties::parse(text)?,
        ConfigFormat::Text => Node::new(NodeKind::string(text), 1, None),
        ConfigFormat::Toml => toml::parse(text)?,
        ConfigFormat::Yaml => yaml::parse(text)?,
    };
    if expanded_size(&root, 0) > EXPANDED_BYTES_MAX {
        let limit = synod_text::format_size(EXPANDED_BYTES_MAX as u64);
        return Err(DocumentError::new(format!(
            "the keys and values expand to more than {limit}; split the configuration"
        )));
    }
    Ok(root)
}

/// Writes a document. It keeps the order of keys and the spelling of scalars, but no comments.
pub(crate) fn render(format: ConfigFormat, root: &Node) -> String {
    match format {
        ConfigFormat::Json => json::render(root, Some("\n"), literal) + "\n",
        ConfigFormat::Properties => properties::render(root),
        ConfigFormat::Text => root.scalar().map(|scalar| scalar.text.clone()).unwrap_or_default(),
        ConfigFormat::Toml => toml::render(root),
        ConfigFormat::Yaml => yaml::render(root),
    }
}

/// Writes a scalar for JSON, TOML or YAML.
fn literal(scalar: &Scalar) -> String {
    if scalar.is_plain { scalar.text.clone() } else { quote(&scalar.text) }
}

/// Writes a string with only the escapes that JSON, TOML and YAML share.
pub(crate) fn quote(text: &str) -> String {
    let mut quoted = String::new();
    for character in Value::from(text).to_string().chars() {
        match character {
            '\u{7f}'..='\u{9f}'
            | '\u{2028}'
            | '\u{2029}'
            | '\u{feff}'
            | '\u{fffe}'
            | '\u{ffff}' => {
                quoted += &format!("\\u{:04x}", u32::from(character));
            }
            _ => quoted.push(character),
        }
    }
    quoted
}

/// Parses a boolean or a number of YAML 1.2's core schema.
///
/// Returns `None` for infinities and for integers beyond 64 bits, which stay exact as strings.
pub(crate) fn typed_value(text: &str) -> Option<Value> {
    let (digits, radix) = match (text, text.split_at_checked(2)) {
        ("true" | "True" | "TRUE", _) => return Some(true.into()),
        ("false" | "False" | "FALSE", _) => return Some(false.into()),
        (_, Some(("0x", digits))) => (digits, 16),
        (_, Some(("0o", digits))) => (digits, 8),
        _ if text.contains(['.', 'e', 'E']) => {
            return Number::from_f64(text.parse().ok()?).map(Value::Number);
        }
        _ => (text, 10),
    };
    Number::from_i128(i128::from_str_radix(digits, radix).ok()?).map(Value::Number)
}

fn check_depth(depth: usize, line: usize) -> Result<(), DocumentError> {
    if depth > DEPTH_MAX {
        return Err(DocumentError::at(
            line,
            format!("values are nested more than {DEPTH_MAX} levels deep"),
        ));
    }
    Ok(())
}

fn expanded_size(node: &Node, key_size: usize) -> usize {
    let entries =
        node.entries().iter().map(|(name, child)| expanded_size(child, key_size + name.len() + 1));
    let items = node.items().iter().map(|item| expanded_size(item, key_size + "[0]".len()));
    key_size
        + node.scalar().map_or(0, |scalar| scalar.text.len())
        + entries.chain(items).sum::<usize>()
}

fn strip_bom(text: &str) -> &str {
    text.trim_start_matches('\u{feff}')
}
