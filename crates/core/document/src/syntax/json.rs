//! JSON. Raw values borrow from the text, which gives their positions and spelling.

use std::collections::BTreeSet;
use std::fmt;

use serde::Deserializer;
use serde::de::{MapAccess, Visitor};
use serde_json::Value;
use serde_json::value::RawValue;
use synod_toml::SourceFile;

use super::{check_depth, quote, strip_bom, typed_value};
use crate::DocumentError;
use crate::node::{Node, NodeKind, Scalar};

pub(super) fn parse(text: &str) -> Result<Node, DocumentError> {
    let root = serde_json::from_str(strip_bom(text)).map_err(|error| syntax_error(&error, 1))?;
    convert(root, &SourceFile::new("", text), 0)
}

fn convert(raw: &RawValue, source: &SourceFile<'_>, depth: usize) -> Result<Node, DocumentError> {
    let text = raw.get();
    let start = text.as_ptr().addr() - source.text().as_ptr().addr();
    let line = source.line(start);
    check_depth(depth, line)?;
    let invalid = |error| syntax_error(&error, line);
    let kind = match text.bytes().next() {
        Some(b'{') => {
            let entries = serde_json::Deserializer::from_str(text).deserialize_map(EntryVisitor);
            convert_entries(entries.map_err(invalid)?, source, depth + 1)?
        }
        Some(b'[') => {
            let items: Vec<&RawValue> = serde_json::from_str(text).map_err(invalid)?;
            let items = items.into_iter().map(|item| convert(item, source, depth + 1));
            NodeKind::List(items.collect::<Result<_, _>>()?)
        }
        Some(b'"') => NodeKind::string(&serde_json::from_str::<String>(text).map_err(invalid)?),
        Some(b'n') => NodeKind::plain(text, Some(Value::Null)),
        _ => NodeKind::plain(text, typed_value(text)),
    };
    Ok(Node::new(kind, line, Some(start..start + text.len())))
}

fn convert_entries(
    entries: Vec<(String, &RawValue)>,
    source: &SourceFile<'_>,
    depth: usize,
) -> Result<NodeKind, DocumentError> {
    let mut keys = BTreeSet::new();
    let entries = entries.into_iter().map(|(key, raw)| {
        let node = convert(raw, source, depth)?;
        if !keys.insert(key.clone()) {
            let message = format!("the key `{key}` appears twice; remove one");
            return Err(DocumentError::at(node.line, message));
        }
        Ok((key, node))
    });
    entries.collect::<Result<_, _>>().map(NodeKind::Map)
}

fn syntax_error(error: &serde_json::Error, first_line: usize) -> DocumentError {
    let position = format!(" at line {} column {}", error.line(), error.column());
    let message = format!("invalid JSON: {}", error.to_string().trim_end_matches(&position));
    DocumentError::at(first_line + error.line().saturating_sub(1), message)
}

/// Reads an object's entries in order, including duplicates.
struct EntryVisitor;

impl<'de> Visitor<'de> for EntryVisitor {
    type Value = Vec<(String, &'de RawValue)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        std::iter::from_fn(|| map.next_entry().transpose()).collect()
    }
}

/// Writes a node of any format on one line. Numbers keep their spelling where JSON allows it.
pub(crate) fn render_compact(node: &Node) -> String {
    render(node, None, |scalar| {
        match scalar.is_plain && serde_json::from_str::<&RawValue>(&scalar.text).is_ok() {
            true => scalar.text.clone(),
            false => scalar.json.to_string(),
        }
    })
}

/// `margin` is a line break with the node's indentation, or `None` for a single line.
pub(super) fn render(node: &Node, margin: Option<&str>, literal: fn(&Scalar) -> String) -> String {
    let inner = margin.map(|margin| format!("{margin}  "));
    let colon = if margin.is_some() { ": " } else { ":" };
    let child = |node| render(node, inner.as_deref(), literal);
    let (open, parts, close): (_, Vec<_>, _) = match &node.kind {
        NodeKind::List(items) => ('[', items.iter().map(child).collect(), ']'),
        NodeKind::Map(entries) => (
            '{',
            entries.iter().map(|(key, node)| quote(key) + colon + &child(node)).collect(),
            '}',
        ),
        NodeKind::Scalar(scalar) => return literal(scalar),
    };
    let (margin, inner) = margin.zip(inner).filter(|_| !parts.is_empty()).unwrap_or_default();
    format!("{open}{inner}{}{margin}{close}", parts.join(&format!(",{inner}")))
}
