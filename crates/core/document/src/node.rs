//! The tree that all formats parse into.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

use serde_json::Value;

#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub(crate) kind: NodeKind,
    /// 0 for the base, and otherwise the position among the active profiles, from 1.
    pub(crate) layer: usize,
    pub(crate) line: usize,
    /// The bytes to replace in order to change only this value.
    pub(crate) span: Option<Range<usize>>,
    pub(crate) yaml_tag: Option<String>,
    /// Whether the node's key has no quotes in YAML, where `on` and `"on"` can differ.
    pub(crate) has_plain_key: bool,
}

#[derive(Clone, Debug)]
pub(crate) enum NodeKind {
    List(Vec<Node>),
    Map(Vec<(String, Node)>),
    Scalar(Scalar),
}

#[derive(Clone, Debug)]
pub(crate) struct Scalar {
    /// The content of a string, or the spelling of any other value.
    pub(crate) text: String,
    pub(crate) json: Value,
    /// Whether the value is written without quotes.
    pub(crate) is_plain: bool,
}

impl NodeKind {
    pub(crate) fn string(text: &str) -> Self {
        Self::Scalar(Scalar { text: text.to_owned(), json: text.into(), is_plain: false })
    }

    /// Creates an unquoted scalar. Without `json`, its JSON form is a string.
    pub(crate) fn plain(text: &str, json: Option<Value>) -> Self {
        let json = json.unwrap_or_else(|| text.into());
        Self::Scalar(Scalar { text: text.to_owned(), json, is_plain: true })
    }
}

impl Node {
    pub(crate) fn new(kind: NodeKind, line: usize, span: Option<Range<usize>>) -> Self {
        Self { kind, layer: 0, line, span, yaml_tag: None, has_plain_key: false }
    }

    pub(crate) fn scalar(&self) -> Option<&Scalar> {
        match &self.kind {
            NodeKind::Scalar(scalar) => Some(scalar),
            _ => None,
        }
    }

    pub(crate) fn entries(&self) -> &[(String, Self)] {
        match &self.kind {
            NodeKind::Map(entries) => entries,
            _ => &[],
        }
    }

    pub(crate) fn items(&self) -> &[Self] {
        match &self.kind {
            NodeKind::List(items) => items,
            _ => &[],
        }
    }

    pub(crate) fn is_leaf(&self) -> bool {
        self.entries().is_empty() && self.items().is_empty()
    }

    pub(crate) fn children_mut(&mut self) -> Vec<&mut Self> {
        match &mut self.kind {
            NodeKind::List(items) => items.iter_mut().collect(),
            NodeKind::Map(entries) => entries.iter_mut().map(|(_, node)| node).collect(),
            NodeKind::Scalar(_) => Vec::new(),
        }
    }

    pub(crate) fn set_layer(&mut self, layer: usize) {
        self.layer = layer;
        self.children_mut().into_iter().for_each(|child| child.set_layer(layer));
    }

    pub(crate) fn to_json(&self) -> Value {
        match &self.kind {
            NodeKind::List(items) => items.iter().map(Self::to_json).collect(),
            NodeKind::Map(entries) => {
                entries.iter().map(|(key, node)| (key.clone(), node.to_json())).collect()
            }
            NodeKind::Scalar(scalar) => scalar.json.clone(),
        }
    }

    /// Merges maps key by key. Any other value of `overlay` replaces the existing one.
    pub(crate) fn merge(&mut self, overlay: Self) {
        match (&mut self.kind, overlay) {
            (NodeKind::Map(entries), Self { kind: NodeKind::Map(overrides), .. }) => {
                merge_entries(entries, overrides);
            }
            (_, overlay) => *self = overlay,
        }
    }

    /// Appends the leaves, with keys such as `a.b[0].c`.
    pub(crate) fn flatten<'a>(&'a self, key: String, leaves: &mut Vec<(String, &'a Self)>) {
        for (name, child) in self.entries() {
            child.flatten(join_key(&key, name), leaves);
        }
        for (index, item) in self.items().iter().enumerate() {
            item.flatten(format!("{key}[{index}]"), leaves);
        }
        if self.is_leaf() && !key.is_empty() {
            leaves.push((key, self));
        }
    }

    pub(crate) fn find(&self, key: &str) -> Option<&Self> {
        let found = self.resolve(key);
        found.rest.is_empty().then_some(found.node)
    }

    /// Follows `key` as far as possible.
    ///
    /// Names may contain dots, so several nodes can match. The latest layer wins, and then the
    /// shortest path.
    pub(crate) fn resolve<'k>(&self, key: &'k str) -> KeyMatch<'_, 'k> {
        let entries = self.entries().iter().enumerate();
        let by_name = entries
            .filter_map(|(index, (name, child))| Some((index, child, strip_segment(key, name)?)));
        let by_index = strip_index(key)
            .and_then(|(index, rest)| Some((index, self.items().get(index)?, rest)));
        let matches = by_name.chain(by_index).map(|(index, child, rest)| {
            let mut found = child.resolve(rest);
            found.path.insert(0, index);
            found
        });
        let best = matches
            .min_by_key(|found| (found.rest.len(), Reverse(found.node.layer), found.path.len()));
        best.unwrap_or(KeyMatch { node: self, path: Vec::new(), rest: key })
    }
}

pub(crate) struct KeyMatch<'n, 'k> {
    pub(crate) node: &'n Node,
    /// The index of each child on the way to `node`.
    pub(crate) path: Vec<usize>,
    /// The part of the key that does not exist below `node`.
    pub(crate) rest: &'k str,
}

/// Merges each override into the entry with its key, or appends it.
pub(crate) fn merge_entries(entries: &mut Vec<(String, Node)>, overrides: Vec<(String, Node)>) {
    let mut indexes: BTreeMap<_, usize> =
        entries.iter().map(|(key, _)| key.clone()).zip(0..).collect();
    for (key, node) in overrides {
        let index = *indexes.entry(key.clone()).or_insert(entries.len());
        match entries.get_mut(index) {
            Some((_, existing)) => existing.merge(node),
            None => entries.push((key, node)),
        }
    }
}

pub(crate) fn join_key(parent: &str, name: &str) -> String {
    let separator = if parent.is_empty() || name.starts_with('[') { "" } else { "." };
    format!("{parent}{separator}{name}")
}

/// Returns the rest of `key` if it starts with the whole of `segment`.
fn strip_segment<'k>(key: &'k str, segment: &str) -> Option<&'k str> {
    let rest = key.strip_prefix(segment).filter(|_| !segment.is_empty())?;
    match rest.is_empty() || rest.starts_with('[') {
        true => Some(rest),
        false => rest.strip_prefix('.').filter(|rest| !rest.is_empty()),
    }
}

/// Splits off a leading `0` or `[0]`.
fn strip_index(key: &str) -> Option<(usize, &str)> {
    let digits = key.trim_start_matches('[').split(['.', '[', ']']).next()?;
    let index = digits.parse().ok()?;
    let rest = strip_segment(key, digits).or_else(|| strip_segment(key, &format!("[{digits}]")))?;
    Some((index, rest))
}
