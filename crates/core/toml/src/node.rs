//! A TOML document as a tree of values with spans and key paths.
//!
//! The tree is separate from the TOML library's, so that values keep their source positions when a
//! profile is merged in.

use std::ops::Range;

use toml_edit::{Document, Item, Key, Table, TableLike, TomlError, Value as TomlValue};

/// A value and its source position.
#[derive(Clone, Debug)]
pub struct TomlNode {
    /// The key path for messages, such as `service.api.needs[1]`.
    pub path: String,
    /// The byte range in the source. For a table, that of its header or key.
    pub span: Range<usize>,
    /// The bytes of the value itself. `None` if it has none, like an implicit table.
    pub value_span: Option<Range<usize>>,
    /// Whether the value is written after `=`, as opposed to with headers or dotted keys.
    pub is_inline: bool,
    pub value: NodeValue,
}

#[derive(Clone, Debug)]
pub enum NodeValue {
    Array(Vec<TomlNode>),
    Boolean(bool),
    Datetime,
    Float,
    Integer(i64),
    String(String),
    Table(Vec<TomlEntry>),
}

#[derive(Clone, Debug)]
pub struct TomlEntry {
    pub key: String,
    pub key_span: Range<usize>,
    pub node: TomlNode,
}

impl TomlNode {
    /// Creates a node that has no position in a text.
    pub fn detached(path: String, value: NodeValue) -> Self {
        Self { path, span: 0..0, value_span: None, is_inline: false, value }
    }

    /// Parses a document and returns its root table.
    ///
    /// # Errors
    /// Fails if the text is not valid TOML.
    pub fn parse(text: &str) -> Result<Self, TomlError> {
        let document = Document::parse(text)?;
        let entries = table_entries(document.as_table(), "");
        Ok(Self::detached(String::new(), NodeValue::Table(entries)))
    }

    /// Returns the table's entries, or an empty slice if this is not a table.
    pub fn entries(&self) -> &[TomlEntry] {
        match &self.value {
            NodeValue::Table(entries) => entries,
            _ => &[],
        }
    }

    /// Returns the value of `key`, if this is a table that has it.
    pub fn get(&self, key: &str) -> Option<&Self> {
        self.entry(key).map(|entry| &entry.node)
    }

    /// Like [`get`](Self::get), but includes the key's span.
    pub fn entry(&self, key: &str) -> Option<&TomlEntry> {
        self.entries().iter().find(|entry| entry.key == key)
    }

    pub fn as_array(&self) -> Option<&[Self]> {
        match &self.value {
            NodeValue::Array(nodes) => Some(nodes),
            _ => None,
        }
    }

    pub fn as_str(&self) -> Option<&str> {
        match &self.value {
            NodeValue::String(text) => Some(text),
            _ => None,
        }
    }

    pub fn is_table(&self) -> bool {
        matches!(self.value, NodeValue::Table(_))
    }

    /// Merges `overlay` into this value. Tables merge key by key; other values are replaced.
    pub fn merge(&mut self, overlay: &Self) {
        let (NodeValue::Table(entries), NodeValue::Table(overlay_entries)) =
            (&mut self.value, &overlay.value)
        else {
            *self = overlay.clone();
            return;
        };
        for entry in overlay_entries {
            match entries.iter_mut().find(|existing| existing.key == entry.key) {
                Some(existing) => {
                    existing.key_span = entry.key_span.clone();
                    existing.node.merge(&entry.node);
                }
                None => entries.push(entry.clone()),
            }
        }
    }

    /// Appends the spans of this node and of all nested table keys and values.
    pub fn collect_spans(&self, spans: &mut Vec<Range<usize>>) {
        spans.push(self.span.clone());
        for entry in self.entries() {
            spans.push(entry.key_span.clone());
            entry.node.collect_spans(spans);
        }
    }

    /// Describes the value's type, for "must be ..., found ..." messages.
    pub fn kind(&self) -> &'static str {
        match self.value {
            NodeValue::Array(_) => "a list",
            NodeValue::Boolean(_) => "a boolean",
            NodeValue::Datetime => "a date or time",
            NodeValue::Float => "a float",
            NodeValue::Integer(_) => "an integer",
            NodeValue::String(_) => "a string",
            NodeValue::Table(_) => "a table",
        }
    }

    fn from_item(item: &Item, path: String, key_span: &Range<usize>) -> Self {
        let value = match item {
            Item::Value(value) => return Self::from_value(value, path, key_span),
            Item::Table(table) => return Self::from_table(table, path, key_span),
            Item::ArrayOfTables(tables) => {
                let node =
                    |(index, table)| Self::from_table(table, format!("{path}[{index}]"), key_span);
                NodeValue::Array(tables.iter().enumerate().map(node).collect())
            }
            Item::None => NodeValue::Table(Vec::new()),
        };
        Self { path, span: key_span.clone(), value_span: item.span(), is_inline: false, value }
    }

    fn from_table(table: &Table, path: String, key_span: &Range<usize>) -> Self {
        let span = table.span().unwrap_or_else(|| key_span.clone());
        let value = NodeValue::Table(table_entries(table, &path));
        Self { path, span, value_span: table.span(), is_inline: false, value }
    }

    fn from_value(value: &TomlValue, path: String, outer: &Range<usize>) -> Self {
        let value_span = value.span();
        let span = value_span.clone().unwrap_or_else(|| outer.clone());
        let value = match value {
            TomlValue::Array(array) => {
                let node =
                    |(index, value)| Self::from_value(value, format!("{path}[{index}]"), &span);
                NodeValue::Array(array.iter().enumerate().map(node).collect())
            }
            TomlValue::Boolean(boolean) => NodeValue::Boolean(*boolean.value()),
            TomlValue::Datetime(_) => NodeValue::Datetime,
            TomlValue::Float(_) => NodeValue::Float,
            TomlValue::InlineTable(table) => NodeValue::Table(table_entries(table, &path)),
            TomlValue::Integer(integer) => NodeValue::Integer(*integer.value()),
            TomlValue::String(string) => NodeValue::String(string.value().clone()),
        };
        Self { path, span, value_span, is_inline: true, value }
    }
}

fn table_entries(table: &dyn TableLike, path: &str) -> Vec<TomlEntry> {
    let entry = |(name, item): (&str, &Item)| {
        let key_span = table.key(name).and_then(Key::span).unwrap_or_default();
        let node = TomlNode::from_item(item, join_key(path, name), &key_span);
        TomlEntry { key: name.to_owned(), key_span, node }
    };
    table.iter().map(entry).collect()
}

/// Appends `key` to a key path, quoting it if TOML requires that.
pub fn join_key(path: &str, key: &str) -> String {
    let key = if is_bare_key(key) { key.to_owned() } else { format!("{key:?}") };
    if path.is_empty() { key } else { format!("{path}.{key}") }
}

/// Returns whether `key` needs no quotes in TOML.
pub fn is_bare_key(key: &str) -> bool {
    let bare = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    !key.is_empty() && key.bytes().all(bare)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_paths_and_spans() {
        let text = "[a.\"b c\"]\nx.y = [1, { z = true }]\n";
        let root = TomlNode::parse(text).unwrap();
        let table = root.get("a").unwrap().get("b c").unwrap();
        assert_eq!(&text[table.span.clone()], "[a.\"b c\"]");
        let list = table.get("x").unwrap().get("y").unwrap();
        assert_eq!(list.path, "a.\"b c\".x.y");
        let NodeValue::Array(nodes) = &list.value else { panic!("expected a list") };
        assert_eq!(nodes[1].get("z").unwrap().path, "a.\"b c\".x.y[1].z");
        assert_eq!(&text[nodes[0].span.clone()], "1");
    }

    #[test]
    fn merging_replaces_values_and_joins_tables() {
        let mut base = TomlNode::parse("t = { a = 1, b = [1] }\nu = 1").unwrap();
        base.merge(&TomlNode::parse("t = { b = 2, c = 3 }").unwrap());
        let table = base.get("t").unwrap();
        let keys: Vec<_> = table.entries().iter().map(|entry| entry.key.as_str()).collect();
        assert_eq!(keys, ["a", "b", "c"]);
        assert!(matches!(table.get("b").unwrap().value, NodeValue::Integer(2)));
        assert!(base.get("u").is_some());
    }
}
