//! YAML, with the types of version 1.2's core schema.
//!
//! Rendering keeps quotes and tags as they were, so a YAML 1.1 reader also sees the same values.

use serde_json::Value;
use synod_yaml::{YamlNode, YamlValue};

use super::{literal, quote, strip_bom, typed_value};
use crate::DocumentError;
use crate::node::{Node, NodeKind};

pub(super) fn parse(text: &str) -> Result<Node, DocumentError> {
    let invalid = |(line, message)| DocumentError::at(line, format!("invalid YAML: {message}"));
    // The parser takes a NUL for the end of its input.
    if let Some((before, _)) = text.split_once('\0') {
        return Err(invalid((before.split('\n').count(), "found a NUL character".to_owned())));
    }
    let (root, next_document) = YamlNode::parse_first(text).map_err(invalid)?;
    if let Some(line) = next_document {
        let message = "a second YAML document starts here; move it to its own file, and list that \
            under `profiles` in the manifest";
        return Err(DocumentError::at(line, message));
    }
    if root.value == YamlValue::Null {
        return Ok(Node::new(NodeKind::Map(Vec::new()), 1, None));
    }
    let start = text.len() - strip_bom(text).len();
    let offsets: Vec<_> =
        (start..=text.len()).filter(|offset| text.is_char_boundary(*offset)).collect();
    Ok(convert(root, text, &offsets))
}

/// `offsets` has the byte offset of each character.
fn convert(node: YamlNode, source: &str, offsets: &[usize]) -> Node {
    let child = |node| convert(node, source, offsets);
    let is_plain = match node.tag.as_deref() {
        Some("!!str") => false,
        Some("!!bool" | "!!float" | "!!int") => node.text().and_then(typed_value).is_some(),
        _ => node.is_plain,
    };
    let kind = match node.value {
        YamlValue::List(items) => NodeKind::List(items.into_iter().map(child).collect()),
        YamlValue::Map(entries) => {
            NodeKind::Map(entries.into_iter().map(|(key, node)| (key, child(node))).collect())
        }
        YamlValue::Null => NodeKind::plain("null", Some(Value::Null)),
        YamlValue::Text(text) if is_plain && is_plain_in_block(&text) => {
            NodeKind::plain(&text, typed_value(&text))
        }
        YamlValue::Text(text) => NodeKind::string(&text),
    };
    let span = node.span.and_then(|span| {
        let (start, end) = (*offsets.get(span.start)?, *offsets.get(span.end)?);
        let scalar = skip_anchor_and_tag(source.get(start..end)?);
        let start = end - scalar.len();
        Some(start..start + scalar_size(scalar)?)
    });
    Node {
        yaml_tag: node.tag,
        has_plain_key: node.has_plain_key,
        ..Node::new(kind, node.line, span)
    }
}

fn skip_anchor_and_tag(mut text: &str) -> &str {
    while text.starts_with(['&', '!']) {
        text = text.trim_start_matches(|next: char| !next.is_whitespace()).trim_start();
    }
    text
}

/// Returns the size of the scalar in a span. After quotes, the parser's span includes any comment.
fn scalar_size(text: &str) -> Option<usize> {
    let bytes = text.as_bytes();
    let quote @ (b'"' | b'\'') = *bytes.first()? else { return Some(text.len()) };
    let mut size = 1;
    loop {
        match (quote, bytes.get(size..)?) {
            (b'"', [b'\\', ..]) | (b'\'', [b'\'', b'\'', ..]) => size += 2,
            (_, [next, ..]) if *next == quote => return Some(size + 1),
            _ => size += 1,
        }
    }
}

/// Returns whether a plain scalar, which may come from within brackets, is also one on its own line.
fn is_plain_in_block(text: &str) -> bool {
    !(text.contains('\n')
        || text.starts_with(['|', '>'])
        || text.ends_with(':')
        || matches!(text, "-" | "?"))
}

pub(super) fn render(root: &Node) -> String {
    let mut text = String::new();
    write_node(root, "", &mut text);
    text.trim_start().to_owned() + "\n"
}

/// Writes what follows a key's colon or an item's dash.
fn write_node(node: &Node, indent: &str, out: &mut String) {
    if let Some(tag) = &node.yaml_tag {
        *out += &format!(" {tag}");
    }
    match &node.kind {
        NodeKind::List(items) if items.is_empty() => *out += " []",
        NodeKind::Map(entries) if entries.is_empty() => *out += " {}",
        NodeKind::Scalar(scalar) => *out += &format!(" {}", literal(scalar)),
        NodeKind::List(_) | NodeKind::Map(_) => {}
    }
    let inner = format!("{indent}  ");
    for item in node.items() {
        *out += &format!("\n{indent}-");
        write_node(item, &inner, out);
    }
    for (key, child) in node.entries() {
        let key = if child.has_plain_key && is_plain_in_block(key) { key } else { &quote(key) };
        *out += &format!("\n{indent}{key}:");
        write_node(child, &inner, out);
    }
}
