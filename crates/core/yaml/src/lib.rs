//! A YAML tree with line numbers, in which all scalars are strings.
//!
//! Environment values such as `1.10`, `0755` and `no` must not turn into numbers and booleans.
//! Aliases and merge keys (`<<`) are resolved during parsing.

mod write;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use saphyr_parser::{Event, Parser, ScalarStyle, Span, StrInput, Tag};

pub use write::{escape_json, to_yaml};

const DEPTH_MAX: usize = 64;
/// Bounds the tree, because nested aliases can expand a short file exponentially.
const NODES_MAX: usize = 200_000;
/// Bounds the text that aliases copy.
const ALIAS_BYTES_MAX: usize = 16 << 20;
/// Each of these lines costs another pass over the text.
const REINDENTED_LINES_MAX: usize = 200;
const FLOW_INDENT_ERRORS: [&str; 2] =
    ["invalid indentation", "invalid indentation in flow construct"];

#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct YamlNode {
    /// The line of the node's key, or of the node if it has no key.
    pub line: usize,
    pub value: YamlValue,
    /// The tag in YAML syntax, such as `!reset` or `!!str`.
    pub tag: Option<String>,
    /// Whether the node is a scalar without quotes or a block header.
    pub is_plain: bool,
    pub has_plain_key: bool,
    /// The position of a plain or quoted scalar, in characters after any byte order mark. `None`
    /// for an empty value, and for a copy made by an alias. It includes the anchor and the tag.
    pub span: Option<Range<usize>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub enum YamlValue {
    List(Vec<YamlNode>),
    Map(Vec<(String, YamlNode)>),
    #[default]
    Null,
    Text(String),
}

/// A line number and a message.
pub type YamlError = (usize, String);

impl YamlNode {
    /// Parses the first document in `text`.
    pub fn parse(text: &str) -> Result<Self, YamlError> {
        YamlReader::new(text).read_root()
    }

    /// Like [`Self::parse`], but also returns the line of the next document that is not empty.
    pub fn parse_first(text: &str) -> Result<(Self, Option<usize>), YamlError> {
        let mut reader = YamlReader::new(text);
        let root = reader.read_root()?;
        while let Some((Event::DocumentEnd, _)) = reader.event()? {
            let next = reader.read_root()?;
            if next.value != YamlValue::Null {
                return Ok((root, Some(next.line)));
            }
        }
        Ok((root, None))
    }

    /// Like [`Self::parse_first`], but accepts lines inside `[...]` and `{...}` that are indented too
    /// little, as Docker Compose does. Spans are then not reliable.
    pub fn parse_lenient(text: &str) -> Result<(Self, Option<usize>), YamlError> {
        let mut text = text.to_owned();
        for _ in 0..REINDENTED_LINES_MAX {
            match Self::parse_first(&text) {
                Err((line, message)) if FLOW_INDENT_ERRORS.contains(&message.as_str()) => {
                    let before = text.split_inclusive('\n').take(line.saturating_sub(1));
                    let start = before.map(str::len).sum();
                    text.insert_str(start, &" ".repeat(DEPTH_MAX));
                }
                result => return result,
            }
        }
        Self::parse_first(&text)
    }

    /// Returns the value of `key`, unless it is null.
    pub fn get(&self, key: &str) -> Option<&Self> {
        let found = self.entries().iter().find(|(existing_key, _)| existing_key == key);
        found.map(|(_, node)| node).filter(|node| node.value != YamlValue::Null)
    }

    pub fn text(&self) -> Option<&str> {
        match &self.value {
            YamlValue::Text(text) => Some(text),
            _ => None,
        }
    }

    pub fn get_text(&self, key: &str) -> Option<&str> {
        self.get(key)?.text()
    }

    pub fn entries(&self) -> &[(String, Self)] {
        match &self.value {
            YamlValue::Map(entries) => entries,
            _ => &[],
        }
    }

    /// Returns a list's items. Null counts as an empty list, and any other value as a list of one.
    pub fn items(&self) -> &[Self] {
        match &self.value {
            YamlValue::List(items) => items,
            YamlValue::Null => &[],
            _ => std::slice::from_ref(self),
        }
    }

    pub fn get_items(&self, key: &str) -> &[Self] {
        self.get(key).map_or(&[], Self::items)
    }
}

struct YamlReader<'a> {
    events: Parser<'a, StrInput<'a>>,
    anchors: BTreeMap<usize, YamlNode>,
    node_count: usize,
    alias_bytes: usize,
}

impl<'a> YamlReader<'a> {
    fn new(text: &'a str) -> Self {
        let events = Parser::new_from_str(text.trim_start_matches('\u{feff}'));
        Self { events, anchors: BTreeMap::new(), node_count: 0, alias_bytes: 0 }
    }

    fn read_root(&mut self) -> Result<YamlNode, YamlError> {
        Ok(self.read_node(0)?.unwrap_or(YamlNode { line: 1, ..YamlNode::default() }))
    }

    /// Reads the next node. Returns `None` at the end of a list, a map or the document.
    fn read_node(&mut self, depth: usize) -> Result<Option<YamlNode>, YamlError> {
        let Some((event, span)) = self.event()? else { return Ok(None) };
        let line = span.start.line();
        self.check_limits(line, depth)?;
        let tag = match &event {
            Event::MappingStart(_, tag) | Event::Scalar(.., tag) | Event::SequenceStart(_, tag) => {
                tag.as_deref().map(format_tag)
            }
            _ => None,
        };
        let (is_plain, has_span) = match &event {
            Event::Scalar(text, ScalarStyle::Plain, ..) => (true, !text.is_empty()),
            Event::Scalar(_, ScalarStyle::DoubleQuoted | ScalarStyle::SingleQuoted, ..) => {
                (false, true)
            }
            _ => (false, false),
        };
        let span = has_span.then(|| span.start.index()..span.end.index());
        let (value, anchor) = match event {
            Event::Alias(anchor) => return self.alias(anchor, line, depth).map(Some),
            Event::MappingStart(anchor, _) => (self.map(depth)?, anchor),
            Event::Scalar(text, style, anchor, _) => (scalar(&text, style), anchor),
            Event::SequenceStart(anchor, _) => (self.list(depth)?, anchor),
            _ => return Ok(None),
        };
        let node = YamlNode { line, value, tag, is_plain, has_plain_key: false, span };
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

    fn check_limits(&mut self, line: usize, depth: usize) -> Result<(), YamlError> {
        self.node_count += 1;
        if self.node_count > NODES_MAX || self.alias_bytes > ALIAS_BYTES_MAX || depth > DEPTH_MAX {
            return Err((line, "the document is too large, or nested too deeply".to_owned()));
        }
        Ok(())
    }

    fn alias(&mut self, anchor: usize, line: usize, depth: usize) -> Result<YamlNode, YamlError> {
        let node = self.anchors.get(&anchor).cloned();
        let mut node =
            node.ok_or_else(|| (line, "this alias is part of its own anchor".to_owned()))?;
        self.adopt_copy(&mut node, line, depth)?;
        Ok(YamlNode { line, ..node })
    }

    /// Counts an alias's copy against the limits, and removes the spans of the original.
    fn adopt_copy(
        &mut self,
        node: &mut YamlNode,
        line: usize,
        depth: usize,
    ) -> Result<(), YamlError> {
        node.span = None;
        self.alias_bytes +=
            node.text().map_or(0, str::len) + node.tag.as_ref().map_or(0, String::len);
        self.check_limits(line, depth)?;
        match &mut node.value {
            YamlValue::List(items) => {
                items.iter_mut().try_for_each(|item| self.adopt_copy(item, line, depth + 1))
            }
            YamlValue::Map(entries) => entries.iter_mut().try_for_each(|(key, child)| {
                self.alias_bytes += key.len();
                self.adopt_copy(child, line, depth + 1)
            }),
            YamlValue::Null | YamlValue::Text(_) => Ok(()),
        }
    }

    fn list(&mut self, depth: usize) -> Result<YamlValue, YamlError> {
        let items = std::iter::from_fn(|| self.read_node(depth + 1).transpose());
        items.collect::<Result<_, _>>().map(YamlValue::List)
    }

    fn map(&mut self, depth: usize) -> Result<YamlValue, YamlError> {
        let (mut entries, mut merged) = (Vec::<(String, YamlNode)>::new(), Vec::new());
        let mut names = BTreeSet::new();
        while let Some(key) = self.read_node(depth + 1)? {
            let value =
                self.read_node(depth + 1)?.ok_or((key.line, "a key lacks its value".to_owned()))?;
            let node = YamlNode { line: key.line, has_plain_key: key.is_plain, ..value };
            match key.text() {
                None => return Err((key.line, "a key must be text".to_owned())),
                Some("<<") if key.is_plain => {
                    if node.items().iter().any(|item| item.text().is_some()) {
                        return Err((key.line, "`<<` needs a map or a list of maps".to_owned()));
                    }
                    merged.extend(node.items().iter().flat_map(YamlNode::entries).cloned());
                }
                Some(name) if !names.insert(name.to_owned()) => {
                    return Err((key.line, format!("the key `{name}` appears twice; remove one")));
                }
                Some(name) => entries.push((name.to_owned(), node)),
            }
        }
        for (name, node) in merged {
            if names.insert(name.clone()) {
                entries.push((name, node));
            }
        }
        Ok(YamlValue::Map(entries))
    }
}

fn format_tag(tag: &Tag) -> String {
    match tag.handle.as_str() {
        _ if tag.is_yaml_core_schema() => format!("!!{}", tag.suffix),
        "!" => format!("!{}", tag.suffix),
        handle => format!("!<{handle}{}>", tag.suffix),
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
