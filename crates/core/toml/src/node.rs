//! A TOML document as a tree of values with spans and key paths.
//!
//! The tree is separate from the TOML library's so that a profile can be laid over it while
//! every value keeps the place it was written at.

use std::ops::Range;

use toml_edit::{Document, Item, Key, Table, TableLike, TomlError, Value as TomlValue};

/// A value and where it stands.
#[derive(Clone, Debug)]
pub struct Node {
    /// The key path, for people: `service.api.needs[1]`.
    pub path: String,
    /// The bytes of the text. For a table its header or its key.
    pub span: Range<usize>,
    /// The bytes of the value itself. `None` if it has none, like an implicit table.
    pub value_span: Option<Range<usize>>,
    /// Whether the value is written after `=`, as opposed to with headers or dotted keys.
    pub is_inline: bool,
    pub value: Value,
}

#[derive(Clone, Debug)]
pub enum Value {
    Array(Vec<Node>),
    Boolean(bool),
    Datetime,
    Float,
    Integer(i64),
    String(String),
    Table(Vec<Entry>),
}

#[derive(Clone, Debug)]
pub struct Entry {
    pub key: String,
    pub key_span: Range<usize>,
    pub node: Node,
}

impl Node {
    /// Creates a node that has no position in a text.
    pub fn detached(path: String, value: Value) -> Self {
        Self { path, span: 0..0, value_span: None, is_inline: false, value }
    }

    /// Parses a document and returns its root table.
    ///
    /// # Errors
    /// If the text is not valid TOML.
    pub fn parse(text: &str) -> Result<Self, TomlError> {
        let document = Document::parse(text)?;
        let entries = entries_of(document.as_table(), "");
        Ok(Self::detached(String::new(), Value::Table(entries)))
    }

    /// The entries when this is a table, none otherwise.
    pub fn entries(&self) -> &[Entry] {
        match &self.value {
            Value::Table(entries) => entries,
            _ => &[],
        }
    }

    /// The value of a key when this is a table that has it.
    pub fn get(&self, key: &str) -> Option<&Self> {
        self.entry(key).map(|entry| &entry.node)
    }

    /// Like [`get`](Self::get), but includes the key's span.
    pub fn entry(&self, key: &str) -> Option<&Entry> {
        self.entries().iter().find(|entry| entry.key == key)
    }

    pub fn as_array(&self) -> Option<&[Self]> {
        match &self.value {
            Value::Array(nodes) => Some(nodes),
            _ => None,
        }
    }

    pub fn as_str(&self) -> Option<&str> {
        match &self.value {
            Value::String(text) => Some(text),
            _ => None,
        }
    }

    pub fn is_table(&self) -> bool {
        matches!(self.value, Value::Table(_))
    }

    /// Lays `over` on this value: tables are merged key by key, anything else is replaced.
    pub fn merge(&mut self, over: &Self) {
        let (Value::Table(entries), Value::Table(over_entries)) = (&mut self.value, &over.value)
        else {
            *self = over.clone();
            return;
        };
        for entry in over_entries {
            match entries.iter_mut().find(|own| own.key == entry.key) {
                Some(own) => {
                    own.key_span = entry.key_span.clone();
                    own.node.merge(&entry.node);
                }
                None => entries.push(entry.clone()),
            }
        }
    }

    /// Adds the places of all keys and plain values below this node.
    pub fn collect_spans(&self, spans: &mut Vec<Range<usize>>) {
        spans.push(self.span.clone());
        for entry in self.entries() {
            spans.push(entry.key_span.clone());
            entry.node.collect_spans(spans);
        }
    }

    /// What this is, for "must be ..., found ...".
    pub fn kind(&self) -> &'static str {
        match self.value {
            Value::Array(_) => "a list",
            Value::Boolean(_) => "a boolean",
            Value::Datetime => "a date or time",
            Value::Float => "a float",
            Value::Integer(_) => "an integer",
            Value::String(_) => "a string",
            Value::Table(_) => "a table",
        }
    }

    fn from_item(item: &Item, path: String, key_span: &Range<usize>) -> Self {
        let value = match item {
            Item::Value(value) => return Self::from_value(value, path, key_span),
            Item::Table(table) => return Self::from_table(table, path, key_span),
            Item::ArrayOfTables(tables) => {
                let node =
                    |(index, table)| Self::from_table(table, format!("{path}[{index}]"), key_span);
                Value::Array(tables.iter().enumerate().map(node).collect())
            }
            Item::None => Value::Table(Vec::new()),
        };
        Self { path, span: key_span.clone(), value_span: item.span(), is_inline: false, value }
    }

    fn from_table(table: &Table, path: String, key_span: &Range<usize>) -> Self {
        let span = table.span().unwrap_or_else(|| key_span.clone());
        let value = Value::Table(entries_of(table, &path));
        Self { path, span, value_span: table.span(), is_inline: false, value }
    }

    fn from_value(value: &TomlValue, path: String, outer: &Range<usize>) -> Self {
        let value_span = value.span();
        let span = value_span.clone().unwrap_or_else(|| outer.clone());
        let value = match value {
            TomlValue::Array(array) => {
                let node =
                    |(index, value)| Self::from_value(value, format!("{path}[{index}]"), &span);
                Value::Array(array.iter().enumerate().map(node).collect())
            }
            TomlValue::Boolean(boolean) => Value::Boolean(*boolean.value()),
            TomlValue::Datetime(_) => Value::Datetime,
            TomlValue::Float(_) => Value::Float,
            TomlValue::InlineTable(table) => Value::Table(entries_of(table, &path)),
            TomlValue::Integer(integer) => Value::Integer(*integer.value()),
            TomlValue::String(string) => Value::String(string.value().clone()),
        };
        Self { path, span, value_span, is_inline: true, value }
    }
}

fn entries_of(table: &dyn TableLike, path: &str) -> Vec<Entry> {
    let entry = |(name, item): (&str, &Item)| {
        let key_span = table.key(name).and_then(Key::span).unwrap_or_default();
        let node = Node::from_item(item, join_key(path, name), &key_span);
        Entry { key: name.to_owned(), key_span, node }
    };
    table.iter().map(entry).collect()
}

/// A key path with one more key, which is quoted when TOML would want that.
pub fn join_key(path: &str, key: &str) -> String {
    let key = if is_bare_key(key) { key.to_owned() } else { format!("{key:?}") };
    if path.is_empty() { key } else { format!("{path}.{key}") }
}

/// Whether TOML takes the key without quotes.
pub fn is_bare_key(key: &str) -> bool {
    let bare = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    !key.is_empty() && key.bytes().all(bare)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_know_their_path_and_place() {
        let text = "[a.\"b c\"]\nx.y = [1, { z = true }]\n";
        let root = Node::parse(text).unwrap();
        let table = root.get("a").unwrap().get("b c").unwrap();
        assert_eq!(&text[table.span.clone()], "[a.\"b c\"]");
        let list = table.get("x").unwrap().get("y").unwrap();
        assert_eq!(list.path, "a.\"b c\".x.y");
        let Value::Array(nodes) = &list.value else { panic!("a list") };
        assert_eq!(nodes[1].get("z").unwrap().path, "a.\"b c\".x.y[1].z");
        assert_eq!(&text[nodes[0].span.clone()], "1");
    }

    #[test]
    fn merging_replaces_values_and_joins_tables() {
        let mut base = Node::parse("t = { a = 1, b = [1] }\nu = 1").unwrap();
        base.merge(&Node::parse("t = { b = 2, c = 3 }").unwrap());
        let table = base.get("t").unwrap();
        let keys: Vec<_> = table.entries().iter().map(|entry| entry.key.as_str()).collect();
        assert_eq!(keys, ["a", "b", "c"]);
        assert!(matches!(table.get("b").unwrap().value, Value::Integer(2)));
        assert!(base.get("u").is_some());
    }
}
