//! Tables with a fixed set of keys. Opening one reports its unknown keys.

use std::ops::{Range, RangeInclusive};
use std::time::Duration;

use synod_text::did_you_mean;
use synod_toml::{NodeValue, TomlEntry, TomlNode, join_key};

use crate::reader::{ManifestReader, labeled_list, one_or_many};

/// The known keys of one kind of table.
pub(crate) struct SectionKeys {
    pub(crate) supported: &'static [&'static str],
    /// Keys that are reported as "not supported yet" instead of unknown.
    pub(crate) planned: &'static [&'static str],
}

/// Older spellings of keys, each with its current one. Hints list only the current spelling.
const KEY_ALIASES: [(&str, &str); 1] = [("side_by_side", "concurrency")];

impl SectionKeys {
    pub(crate) const fn new(supported: &'static [&'static str]) -> Self {
        Self { supported, planned: &[] }
    }

    /// Returns the supported key for which `key` is an alias, or else `key` itself.
    fn canonical<'k>(&self, key: &'k str) -> &'k str {
        KEY_ALIASES
            .into_iter()
            .find(|(alias, current)| *alias == key && self.supported.contains(current))
            .map_or(key, |(_, current)| current)
    }
}

/// A table with its keys checked.
pub(crate) struct ManifestSection<'a> {
    reader: &'a ManifestReader<'a>,
    path: &'a str,
    span: &'a Range<usize>,
    entries: &'a [TomlEntry],
    keys: &'static SectionKeys,
}

impl<'a> ManifestSection<'a> {
    /// Opens a table and reports keys that are unsupported or set in two spellings.
    pub(crate) fn open(
        reader: &'a ManifestReader<'a>,
        node: &'a TomlNode,
        keys: &'static SectionKeys,
    ) -> Option<Self> {
        let entries = open_map(reader, node)?;
        for (index, entry) in entries.iter().enumerate() {
            check_key(reader, entry, keys);
            // Report the later entry. Profile entries are merged in last, so a conflict that a
            // profile causes is reported in the profile.
            let key = keys.canonical(&entry.key);
            if keys.supported.contains(&key)
                && let Some(first) =
                    entries[..index].iter().find(|other| keys.canonical(&other.key) == key)
            {
                let message = format!("is also set as {}", first.key);
                let help = format!("both spell the same key; write only {key}");
                reader.report_at(&entry.key_span, &entry.node.path, message, Some(help));
            }
        }
        Some(Self { reader, path: &node.path, span: &node.span, entries, keys })
    }

    pub(crate) fn get(&self, key: &str) -> Option<&'a TomlNode> {
        assert!(self.keys.supported.contains(&key), "{key} is read but not among the known keys");
        self.entries
            .iter()
            .find(|entry| self.keys.canonical(&entry.key) == key)
            .map(|entry| &entry.node)
    }

    /// Returns the value of `key`, or reports that it is missing.
    pub(crate) fn require(&self, key: &str, help: &str) -> Option<&'a TomlNode> {
        let node = self.get(key);
        if node.is_none() {
            let path = join_key(self.path, key);
            self.reader.report_at(self.span, &path, "is missing", Some(help.to_owned()));
        }
        node
    }

    /// Returns the first entry among `keys`, which exclude each other, and reports the others.
    pub(crate) fn one_of(&self, keys: &[&str]) -> Option<&'a TomlEntry> {
        let mut found = self.entries.iter().filter(|entry| keys.contains(&entry.key.as_str()));
        let first = found.next()?;
        for entry in found {
            let message = format!("cannot be combined with {}", first.key);
            let help = labeled_list("write only one of", keys);
            self.reader.report_at(&entry.key_span, &entry.node.path, message, Some(help));
        }
        Some(first)
    }

    /// Returns whether the table has any of `keys`, even unsupported ones.
    pub(crate) fn contains_any(&self, keys: &[&str]) -> bool {
        self.entries.iter().any(|entry| keys.contains(&entry.key.as_str()))
    }
}

/// Readers of optional keys. They report an invalid value, and treat it as missing.
impl ManifestSection<'_> {
    pub(crate) fn flag(&self, key: &str) -> bool {
        self.get(key).and_then(|node| self.reader.boolean(node)).unwrap_or(false)
    }

    pub(crate) fn integer(&self, key: &str, range: RangeInclusive<u32>) -> Option<u32> {
        self.reader.integer(self.get(key)?, range)
    }

    pub(crate) fn duration(&self, key: &str, range: RangeInclusive<Duration>) -> Option<Duration> {
        self.reader.duration(self.get(key)?, range)
    }

    pub(crate) fn parsed<T>(
        &self,
        key: &str,
        parse: impl FnOnce(&str) -> Result<T, String>,
    ) -> Option<T> {
        self.reader.parsed(self.get(key)?, parse)
    }

    /// Reads one string or a list of them.
    pub(crate) fn strings(
        &self,
        key: &str,
        parse: fn(&str) -> Result<String, String>,
    ) -> Option<Vec<String>> {
        let nodes = one_or_many(self.get(key)?);
        Some(nodes.iter().filter_map(|node| self.reader.parsed(node, parse)).collect())
    }

    pub(crate) fn nonempty_strings(
        &self,
        key: &str,
        parse: fn(&str) -> Result<String, String>,
    ) -> Option<Vec<String>> {
        if let Some(node) = self.get(key).filter(|node| one_or_many(node).is_empty()) {
            self.reader.report(node, "must have at least one value");
        }
        self.strings(key, parse)
    }
}

/// Prepares a merge: if `overlay` has one of `keys` in the table at `path`, removes the others from
/// that table in `base`.
pub(crate) fn remove_alternatives(
    base: &mut TomlNode,
    overlay: &TomlNode,
    path: &[&str],
    keys: &[&str],
) {
    let NodeValue::Table(entries) = &mut base.value else { return };
    if let Some((key, rest)) = path.split_first() {
        let base = entries.iter_mut().find(|entry| entry.key == *key);
        if let Some((base, overlay)) = base.zip(overlay.get(key)) {
            remove_alternatives(&mut base.node, overlay, rest, keys);
        }
    } else if let Some(chosen) = keys.iter().find(|key| overlay.get(key).is_some()) {
        entries.retain(|entry| entry.key == *chosen || !keys.contains(&entry.key.as_str()));
    }
}

/// Opens a table whose keys are names that the user chose.
pub(crate) fn open_map<'a>(
    reader: &ManifestReader<'_>,
    node: &'a TomlNode,
) -> Option<&'a [TomlEntry]> {
    if let NodeValue::Table(entries) = &node.value {
        return Some(entries);
    }
    reader.report(node, format!("must be a table, found {}", node.kind()));
    None
}

/// Keys of other tools, and their Synod equivalents.
const OTHER_TOOL_KEYS: [(&str, &str); 13] = [
    ("autoscale", "instances"),
    ("canary", "update"),
    ("cmd", "run"),
    ("command", "run"),
    ("cron", "schedule"),
    ("cwd", "dir"),
    ("depends_on", "needs"),
    ("environment", "env"),
    ("healthcheck", "health"),
    ("replicas", "instances"),
    ("scale", "instances"),
    ("working_dir", "dir"),
    ("zone", "timezone"),
];

fn check_key(reader: &ManifestReader<'_>, entry: &TomlEntry, keys: &SectionKeys) {
    let key = keys.canonical(&entry.key);
    if keys.supported.contains(&key) {
        return;
    }
    let help = Some(match entry.node.path.as_str() {
        "task" | "tasks" => "a task is a service: [service.NAME] with kind = \"task\"".to_owned(),
        _ if key == "mesh" => {
            "mesh applies to the whole app; write it below the app's name".to_owned()
        }
        path if path.starts_with("service.") && key == "allow" => {
            "list a service's callers in the table [allow]: NAME = [\"CALLER\"]".to_owned()
        }
        "egress" => "egress is a key of [service.NAME]".to_owned(),
        path if path.starts_with("secret.") && key == "value" => {
            "a manifest never holds a secret's value: use env, file, generate or `synod secret set`"
                .to_owned()
        }
        _ => labeled_list("the keys here are", keys.supported),
    });
    let message = if keys.planned.contains(&key) {
        "not supported yet".to_owned()
    } else {
        let is_equivalent =
            |(word, intended): &&(&str, &str)| *word == key && keys.supported.contains(intended);
        let intended =
            OTHER_TOOL_KEYS.iter().find(is_equivalent).map_or(key, |(_, intended)| intended);
        format!("unknown key{}", did_you_mean(intended, keys.supported.iter().copied()))
    };
    reader.report_at(&entry.key_span, &entry.node.path, message, help);
}
