//! A YAML tree with line numbers, in which all scalars are strings.
//!
//! Environment values such as `1.10`, `0755` and `no` must not turn into numbers and booleans.
//! Aliases and merge keys (`<<`) are resolved during parsing.

use std::collections::BTreeMap;

use saphyr_parser::{Event, Parser, ScalarStyle, Span, StrInput};

const DEPTH_MAX: usize = 64;
/// Bounds the tree, because nested aliases can expand a short file exponentially.
const NODES_MAX: usize = 200_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct YamlNode {
    /// The line of the node's key, or of the node if it has no key.
    pub(crate) line: usize,
    pub(crate) value: YamlValue,
    /// Whether the node is tagged `!override` or `!reset`, and so replaces an inherited value.
    pub(crate) overrides_inherited: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum YamlValue {
    List(Vec<YamlNode>),
    Map(Vec<(String, YamlNode)>),
    Null,
    Text(String),
}

/// A line number and a message.
pub(crate) type YamlError = (usize, String);

impl YamlNode {
    /// Parses the first document in `text`.
    pub(crate) fn parse(text: &str) -> Result<Self, YamlError> {
        let events = Parser::new_from_str(text.trim_start_matches('\u{feff}'));
        let mut reader = YamlReader { events, anchors: BTreeMap::new(), node_count: 0 };
        Ok(reader.read_node(0)?.unwrap_or(Self {
            line: 1,
            value: YamlValue::Null,
            overrides_inherited: false,
        }))
    }

    /// Returns the value of `key`, unless it is null.
    pub(crate) fn get(&self, key: &str) -> Option<&Self> {
        let found = self.entries().iter().find(|(existing_key, _)| existing_key == key);
        found.map(|(_, node)| node).filter(|node| node.value != YamlValue::Null)
    }

    pub(crate) fn text(&self) -> Option<&str> {
        match &self.value {
            YamlValue::Text(text) => Some(text),
            _ => None,
        }
    }

    pub(crate) fn get_text(&self, key: &str) -> Option<&str> {
        self.get(key)?.text()
    }

    pub(crate) fn entries(&self) -> &[(String, Self)] {
        match &self.value {
            YamlValue::Map(entries) => entries,
            _ => &[],
        }
    }

    /// Returns a list's items. Null counts as an empty list, and any other value as a list of one.
    pub(crate) fn items(&self) -> &[Self] {
        match &self.value {
            YamlValue::List(items) => items,
            YamlValue::Null => &[],
            _ => std::slice::from_ref(self),
        }
    }

    pub(crate) fn get_items(&self, key: &str) -> &[Self] {
        self.get(key).map_or(&[], Self::items)
    }

    /// Returns the subtree's node count and depth.
    fn size(&self) -> (usize, usize) {
        let children: Vec<&Self> = match &self.value {
            YamlValue::List(items) => items.iter().collect(),
            _ => self.entries().iter().map(|(_, node)| node).collect(),
        };
        let add = |(count, depth): (usize, usize),
                   (subtree_count, subtree_depth): (usize, usize)| {
            (count + subtree_count, depth.max(subtree_depth + 1))
        };
        children.into_iter().map(Self::size).fold((1, 0), add)
    }
}

struct YamlReader<'a> {
    events: Parser<'a, StrInput<'a>>,
    anchors: BTreeMap<usize, YamlNode>,
    node_count: usize,
}

impl<'a> YamlReader<'a> {
    /// Reads the next node. Returns `None` at the end of a list, a map or the document.
    fn read_node(&mut self, depth: usize) -> Result<Option<YamlNode>, YamlError> {
        let Some((event, span)) = self.event()? else { return Ok(None) };
        let line = span.start.line();
        self.check_limits(line, 1, depth)?;
        let overrides_inherited = match &event {
            Event::MappingStart(_, tag) | Event::Scalar(.., tag) | Event::SequenceStart(_, tag) => {
                tag.as_ref().is_some_and(|tag| ["override", "reset"].contains(&&*tag.suffix))
            }
            _ => false,
        };
        let (value, anchor) = match event {
            Event::Alias(anchor) => (self.alias(anchor, line, depth)?, 0),
            Event::MappingStart(anchor, _) => (self.map(depth)?, anchor),
            Event::Scalar(text, style, anchor, _) => (scalar(&text, style), anchor),
            Event::SequenceStart(anchor, _) => (self.list(depth)?, anchor),
            _ => return Ok(None),
        };
        let node = YamlNode { line, value, overrides_inherited };
        if anchor != 0 {
            self.anchors.insert(anchor, node.clone());
        }
        Ok(Some(node))
    }

    fn event(&mut self) -> Result<Option<(Event<'a>, Span)>, YamlError> {
        let is_start =
            |event: &Event| matches!(event, Event::StreamStart | Event::DocumentStart(_));
        let event =
            self.events.find(|event| !event.as_ref().is_ok_and(|(event, _)| is_start(event)));
        event.transpose().map_err(|error| (error.marker().line(), error.info().to_owned()))
    }

    fn check_limits(&mut self, line: usize, nodes: usize, depth: usize) -> Result<(), YamlError> {
        self.node_count += nodes;
        if self.node_count > NODES_MAX || depth > DEPTH_MAX {
            return Err((line, "the document is too large, or nested too deeply".to_owned()));
        }
        Ok(())
    }

    fn alias(&mut self, anchor: usize, line: usize, depth: usize) -> Result<YamlValue, YamlError> {
        let node = self.anchors.get(&anchor).cloned();
        let node = node.ok_or_else(|| (line, "this alias is part of its own anchor".to_owned()))?;
        let (nodes, subtree_depth) = node.size();
        self.check_limits(line, nodes, depth + subtree_depth)?;
        Ok(node.value)
    }

    fn list(&mut self, depth: usize) -> Result<YamlValue, YamlError> {
        let items = std::iter::from_fn(|| self.read_node(depth + 1).transpose());
        items.collect::<Result<_, _>>().map(YamlValue::List)
    }

    fn map(&mut self, depth: usize) -> Result<YamlValue, YamlError> {
        let (mut entries, mut merged) = (Vec::<(String, YamlNode)>::new(), Vec::new());
        while let Some(key) = self.read_node(depth + 1)? {
            let value =
                self.read_node(depth + 1)?.ok_or((key.line, "a key lacks its value".to_owned()))?;
            let node = YamlNode { line: key.line, ..value };
            match key.text() {
                None => return Err((key.line, "a key must be text".to_owned())),
                Some("<<") => {
                    merged.extend(node.items().iter().flat_map(YamlNode::entries).cloned());
                }
                Some(name) if entries.iter().any(|(existing_key, _)| existing_key == name) => {
                    return Err((key.line, format!("the key `{name}` appears twice; remove one")));
                }
                Some(name) => entries.push((name.to_owned(), node)),
            }
        }
        for (name, node) in merged {
            if entries.iter().all(|(existing_key, _)| *existing_key != name) {
                entries.push((name, node));
            }
        }
        Ok(YamlValue::Map(entries))
    }
}

fn scalar(text: &str, style: ScalarStyle) -> YamlValue {
    match text {
        "" | "~" | "null" | "Null" | "NULL" if style == ScalarStyle::Plain => YamlValue::Null,
        text => YamlValue::Text(text.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scalars_stay_strings() {
        let node = YamlNode::parse("a: 1.10\nb: 0755\nc: no\nd: 22:22\ne:\nf: ''").unwrap();
        let texts = ["a", "b", "c", "d", "e", "f"].map(|key| node.get_text(key));
        assert_eq!(texts, [Some("1.10"), Some("0755"), Some("no"), Some("22:22"), None, Some("")]);
    }

    #[test]
    fn merge_key_precedence() {
        let text = "a: &a {x: 1, y: 1}\nb: &b {y: 2, z: 2}\nc:\n  <<: [*a, *b]\n  x: 3";
        let node = YamlNode::parse(text).unwrap();
        let texts = ["x", "y", "z"].map(|key| node.get("c").unwrap().get_text(key));
        assert_eq!(texts, [Some("3"), Some("1"), Some("2")]);
    }

    #[test]
    fn limits_alias_expansion() {
        let level = |n: usize| format!("k{n}: &k{n} [{}]\n", format!("*k{}, ", n - 1).repeat(9));
        let text = "k0: &k0 x\n".to_owned() + &(1..30).map(level).collect::<String>();
        assert!(YamlNode::parse(&text).unwrap_err().1.contains("too large"));
    }
}
