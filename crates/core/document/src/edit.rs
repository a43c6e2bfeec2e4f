//! Sets one key in a document's text.

use synod_spec::ConfigFormat;

use crate::DocumentError;
use crate::node::{KeyMatch, Node, NodeKind};
use crate::syntax::{self, DEPTH_MAX, properties};

/// The effect of an edit on the rest of the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    Preserved,
    /// The text was written again from its values, without comments or anchors.
    Rewritten,
}

/// A value from the command line, in a document's format.
pub(crate) struct NewValue {
    node: Node,
    literal: String,
}

impl NewValue {
    /// Reads `text` in the syntax of `format` if possible, except that a string stays a string.
    pub(crate) fn new(format: ConfigFormat, text: &str, old: Option<&Node>) -> Self {
        let old_string = old.and_then(Node::scalar).filter(|old| old.json.is_string());
        let keeps_type = |new: &Node| match old_string {
            Some(old) => {
                old.is_plain
                    && new.to_json().is_string()
                    && (format != ConfigFormat::Yaml
                        || is_typed_in_yaml_1_1(&old.text)
                        || !is_typed_in_yaml_1_1(text))
            }
            None => true,
        };
        if let Some(node) = parse_literal(format, text).filter(keeps_type) {
            return Self { node, literal: text.to_owned() };
        }
        let literal = match format {
            ConfigFormat::Properties => properties::escape(text, ""),
            _ => syntax::quote(text),
        };
        Self { node: Node::new(NodeKind::string(text), 1, None), literal }
    }
}

/// Returns whether a reader of YAML 1.1 may take unquoted `text` for a boolean, number or date.
fn is_typed_in_yaml_1_1(text: &str) -> bool {
    let is_numeric = |next: char| next.is_ascii_digit() || "+-.:_ TZ".contains(next);
    ["y", "n", "yes", "no", "on", "off"].iter().any(|word| text.eq_ignore_ascii_case(word))
        || (text.contains([':', '_', '-']) && text.chars().all(is_numeric))
}

/// Parses exactly one unquoted scalar, inline list or inline map.
fn parse_literal(format: ConfigFormat, text: &str) -> Option<Node> {
    let list = match format {
        ConfigFormat::Json | ConfigFormat::Yaml => {
            syntax::parse(format, &format!("[{text}]")).ok()?
        }
        ConfigFormat::Toml => {
            syntax::parse(format, &format!("list = [{text}]")).ok()?.find("list")?.clone()
        }
        ConfigFormat::Properties | ConfigFormat::Text => return None,
    };
    let [node] = list.items() else { return None };
    let is_whole = match node.scalar() {
        Some(scalar) => scalar.text == text && scalar.is_plain,
        None => text.starts_with(['[', '{']) && text.ends_with([']', '}']),
    };
    is_whole.then(|| node.clone())
}

/// Returns `text` with `key` set to `value`. `root` is the parsed `text`.
pub(crate) fn set_key(
    format: ConfigFormat,
    text: &str,
    mut root: Node,
    key: &str,
    value: NewValue,
) -> Result<(String, Layout), DocumentError> {
    let has_value = |edited: &String| {
        syntax::parse(format, edited)
            .is_ok_and(|root| root.find(key).map(Node::to_json) == Some(value.node.to_json()))
    };
    let span = root.find(key).and_then(|old| old.span.clone());
    let replaced =
        span.map(|span| [&text[..span.start], &value.literal, &text[span.end..]].concat());
    if let Some(edited) = replaced.filter(has_value) {
        return Ok((edited, Layout::Preserved));
    }
    if let (ConfigFormat::Properties, Some(scalar)) = (format, value.node.scalar()) {
        // A blank line ends a final continuation.
        let separator = match text.trim_end_matches(['\r', '\n']).ends_with('\\') {
            true => "\n\n",
            false if text.is_empty() || text.ends_with('\n') => "",
            false => "\n",
        };
        return Ok((
            [text, separator, &properties::render_entry(key, &scalar.text)].concat(),
            Layout::Preserved,
        ));
    }
    let layout = match text.trim().is_empty() || syntax::render(format, &root) == text {
        true => Layout::Preserved,
        false => Layout::Rewritten,
    };
    insert(&mut root, key, value.node.kind)
        .map_err(|reason| DocumentError::new(format!("cannot set `{key}`: {reason}")))?;
    Ok((syntax::render(format, &root), layout))
}

/// Sets `key` in the tree, and creates the maps that lead to it.
fn insert(root: &mut Node, key: &str, value: NodeKind) -> Result<(), &'static str> {
    let KeyMatch { path, rest, .. } = root.resolve(key);
    let mut node = path.iter().fold(root, |node, index| node.children_mut().swap_remove(*index));
    for (depth, name) in rest.split('.').enumerate().filter(|_| !rest.is_empty()) {
        let entries = match &mut node.kind {
            _ if name.is_empty() => return Err("a part of the key is empty"),
            _ if path.len() + depth >= DEPTH_MAX => return Err("the key has too many parts"),
            NodeKind::Map(entries) if !name.contains('[') => entries,
            NodeKind::List(_) | NodeKind::Map(_) => {
                return Err("the list has no such item; set the whole list");
            }
            NodeKind::Scalar(_) => return Err("its parent is not a map"),
        };
        let has_plain_key = synod_toml::is_bare_key(name) && !name.eq_ignore_ascii_case("null");
        let index = entries.len();
        entries.push((
            name.to_owned(),
            Node { has_plain_key, ..Node::new(NodeKind::Map(Vec::new()), 1, None) },
        ));
        node = &mut entries[index].1;
    }
    (node.kind, node.yaml_tag) = (value, None);
    Ok(())
}
