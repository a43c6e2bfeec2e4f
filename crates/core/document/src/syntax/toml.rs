//! TOML. Dates and times are strings in JSON.

use synod_toml::{NodeValue, SourceFile, TomlNode, is_bare_key};

use super::{check_depth, literal, quote, typed_value};
use crate::DocumentError;
use crate::node::{Node, NodeKind, join_key};

pub(super) fn parse(text: &str) -> Result<Node, DocumentError> {
    let source = SourceFile::new("", text);
    let root = TomlNode::parse(text).map_err(|error| {
        let span = error.span().unwrap_or_default();
        let found = text.get(span.clone()).filter(|found| !found.trim().is_empty());
        let found = found.map(|found| format!(" at `{found}`")).unwrap_or_default();
        DocumentError::at(
            source.line(span.start),
            format!("invalid TOML{found}: {}", error.message()),
        )
    })?;
    convert(&root, &source, 0)
}

fn convert(node: &TomlNode, source: &SourceFile<'_>, depth: usize) -> Result<Node, DocumentError> {
    let line = source.line(node.span.start);
    check_depth(depth, line)?;
    let child = |node| convert(node, source, depth + 1);
    let text = source.text().get(node.span.clone()).unwrap_or_default();
    let kind = match &node.value {
        NodeValue::Array(items) => {
            NodeKind::List(items.iter().map(child).collect::<Result<_, _>>()?)
        }
        NodeValue::Boolean(value) => NodeKind::plain(text, Some((*value).into())),
        NodeValue::Datetime => NodeKind::plain(text, None),
        NodeValue::Float => NodeKind::plain(text, typed_value(&text.replace('_', ""))),
        NodeValue::Integer(value) => NodeKind::plain(text, Some((*value).into())),
        NodeValue::String(text) => NodeKind::string(text),
        NodeValue::Table(entries) => {
            let entries = entries.iter().map(|entry| Ok((entry.key.clone(), child(&entry.node)?)));
            NodeKind::Map(entries.collect::<Result<_, DocumentError>>()?)
        }
    };
    Ok(Node::new(kind, line, node.value_span.clone().filter(|_| node.is_inline)))
}

pub(super) fn render(root: &Node) -> String {
    render_table(root, "").trim_start().to_owned()
}

fn render_table(table: &Node, path: &str) -> String {
    let (mut values, mut tables) = (String::new(), String::new());
    for entry @ (key, node) in table.entries() {
        if node.entries().is_empty() {
            values += &(render_entry(entry) + "\n");
        } else {
            let path = join_key(path, &render_key(key));
            tables += &format!("\n[{path}]\n{}", render_table(node, &path));
        }
    }
    values + &tables
}

fn render_entry((key, node): &(String, Node)) -> String {
    format!("{} = {}", render_key(key), render_inline(node))
}

fn render_inline(node: &Node) -> String {
    match &node.kind {
        NodeKind::List(items) => {
            format!("[{}]", items.iter().map(render_inline).collect::<Vec<_>>().join(", "))
        }
        NodeKind::Map(entries) => {
            format!("{{{}}}", entries.iter().map(render_entry).collect::<Vec<_>>().join(", "))
        }
        NodeKind::Scalar(scalar) => literal(scalar),
    }
}

fn render_key(key: &str) -> String {
    if is_bare_key(key) { key.to_owned() } else { quote(key) }
}
