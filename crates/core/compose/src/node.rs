//! The tree of a compose file after interpolation.

use std::rc::Rc;

use crate::text::ComposeText;

#[derive(Clone, Debug, Default)]
pub struct ComposeNode {
    pub(crate) file: Rc<str>,
    pub(crate) line: usize,
    pub(crate) value: NodeValue,
    pub(crate) tag: Option<MergeTag>,
    /// Whether the node is a scalar without quotes, which YAML may read as a number or a boolean.
    pub(crate) is_plain: bool,
}

#[derive(Clone, Debug, Default)]
pub(crate) enum NodeValue {
    List(Vec<ComposeNode>),
    Map(Vec<(String, ComposeNode)>),
    #[default]
    Null,
    Text(ComposeText),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MergeTag {
    Override,
    Reset,
}

/// A mistake in a project's files.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
#[error("{file}:{line}: {message}")]
pub struct ComposeError {
    pub file: String,
    /// The 1-based line number.
    pub line: usize,
    pub message: String,
}

impl ComposeNode {
    /// Returns the file and line, as in `compose.yaml:7`.
    pub fn location(&self) -> String {
        format!("{}:{}", self.file, self.line)
    }

    /// Returns the value of `key`, unless it is null.
    pub fn get(&self, key: &str) -> Option<&Self> {
        self.entry(key).filter(|node| !matches!(node.value, NodeValue::Null))
    }

    /// Follows a dotted path of keys.
    pub fn at(&self, path: &str) -> Option<&Self> {
        path.split('.').try_fold(self, Self::get)
    }

    pub fn interpolated(&self) -> Option<&ComposeText> {
        match &self.value {
            NodeValue::Text(text) => Some(text),
            _ => None,
        }
    }

    pub fn text(&self) -> Option<&str> {
        self.interpolated().map(ComposeText::as_str)
    }

    pub fn entries(&self) -> &[(String, Self)] {
        match &self.value {
            NodeValue::Map(entries) => entries,
            _ => &[],
        }
    }

    /// Returns a list's items. Null counts as an empty list, and any other value as a list of one.
    pub fn items(&self) -> &[Self] {
        match &self.value {
            NodeValue::List(items) => items,
            NodeValue::Null => &[],
            _ => std::slice::from_ref(self),
        }
    }

    pub fn get_text(&self, path: &str) -> Option<&str> {
        self.at(path)?.text()
    }

    pub fn get_bool(&self, path: &str) -> Option<bool> {
        parse_bool(self.get_text(path)?)
    }

    pub fn get_items(&self, path: &str) -> &[Self] {
        self.at(path).map_or(&[], Self::items)
    }

    pub fn get_entries(&self, path: &str) -> &[(String, Self)] {
        self.at(path).map_or(&[], Self::entries)
    }

    pub fn get_texts(&self, path: &str) -> Vec<&str> {
        self.get_items(path).iter().filter_map(Self::text).collect()
    }

    /// Returns the scalars in and below this node.
    pub fn scalars(&self) -> Vec<&Self> {
        match &self.value {
            NodeValue::List(items) => items.iter().flat_map(Self::scalars).collect(),
            NodeValue::Map(entries) => {
                entries.iter().flat_map(|(_, node)| node.scalars()).collect()
            }
            NodeValue::Null => Vec::new(),
            NodeValue::Text(_) => vec![self],
        }
    }

    /// Returns the value of `key`, even if it is null.
    pub(crate) fn entry(&self, key: &str) -> Option<&Self> {
        self.entries().iter().find(|(name, _)| name == key).map(|(_, node)| node)
    }

    pub(crate) fn error(&self, message: impl Into<String>) -> ComposeError {
        ComposeError { file: self.file.to_string(), line: self.line, message: message.into() }
    }

    /// Returns a new node at this one's location.
    pub(crate) fn with_value(&self, value: NodeValue) -> Self {
        Self { file: self.file.clone(), line: self.line, value, ..Self::default() }
    }

    /// Returns a scalar that was computed from this node.
    pub(crate) fn with_text(&self, text: &str) -> Self {
        let derived = self.interpolated().unwrap_or(&ComposeText::default()).derive(text);
        self.with_value(NodeValue::Text(derived))
    }

    /// Returns a map that was computed from this node. Omits empty fields.
    pub(crate) fn with_fields(&self, fields: &[(&str, &str)]) -> Self {
        let fields = fields.iter().filter(|(_, text)| !text.is_empty());
        let entries = fields.map(|(key, text)| ((*key).to_owned(), self.with_text(text)));
        self.with_value(NodeValue::Map(entries.collect()))
    }

    pub(crate) fn entries_mut(&mut self) -> &mut [(String, Self)] {
        match &mut self.value {
            NodeValue::Map(entries) => entries,
            _ => &mut [],
        }
    }

    pub(crate) fn entry_mut(&mut self, key: &str) -> Option<&mut Self> {
        self.entries_mut().iter_mut().find(|(name, _)| name == key).map(|(_, node)| node)
    }

    /// Sets a key, if this node is a map.
    pub(crate) fn set(&mut self, key: &str, node: Self) {
        if let Some(old) = self.entry_mut(key) {
            *old = node;
        } else if let NodeValue::Map(entries) = &mut self.value {
            entries.push((key.to_owned(), node));
        }
    }

    pub(crate) fn set_default(&mut self, key: &str, text: &str) {
        if self.get(key).is_none() {
            self.set(key, self.with_text(text));
        }
    }

    pub(crate) fn remove(&mut self, key: &str) -> Option<Self> {
        let NodeValue::Map(entries) = &mut self.value else { return None };
        let index = entries.iter().position(|(name, _)| name == key)?;
        Some(entries.remove(index).1)
    }
}

pub(crate) fn parse_bool(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "y" | "on" => Some(true),
        "false" | "no" | "n" | "off" => Some(false),
        _ => None,
    }
}
