//! Reads `[config.<name>]`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use synod_spec::{ConfigFormat, ConfigSource, ConfigSpec};
use synod_text::did_you_mean;
use synod_toml::{NodeValue, TomlEntry, TomlNode};

use crate::config_table::render_table;
use crate::name::{check_name, is_name};
use crate::reader::{ManifestReader, labeled_list};
use crate::section::{ManifestSection, SectionKeys, open_map};

const CONFIG_KEYS: SectionKeys = SectionKeys {
    supported: &["active", "file", "format", "from", "profiles", "schema", "value"],
    planned: &[],
};
pub(crate) const CONFIG_SOURCES: [&str; 3] = ["file", "from", "value"];

const SOURCE_HELP: &str = "write file = \"shop.yaml\", value = ... or from = \"APP/NAME\"";

/// The context in which configurations are read.
pub(crate) struct ConfigScope<'a> {
    pub(crate) reader: &'a ManifestReader<'a>,
    pub(crate) app: Option<&'a str>,
    /// The manifest's directory.
    pub(crate) base: &'a Path,
    /// The selected profile.
    pub(crate) profile: Option<&'a str>,
}

impl ConfigScope<'_> {
    pub(crate) fn read(&self, entry: &TomlEntry) -> Option<ConfigSpec> {
        let reader = self.reader;
        check_name(reader, entry, "configuration");
        let section = ManifestSection::open(reader, &entry.node, &CONFIG_KEYS)?;
        let Some(origin) = section.one_of(&CONFIG_SOURCES) else {
            reader.report_help(&entry.node, "has no source", SOURCE_HELP);
            return None;
        };
        let format = section.get("format").and_then(|node| read_format(reader, node));
        let schema = section.get("schema").and_then(|node| reader.path(node, self.base));
        let (source, format) = match origin.key.as_str() {
            "file" => {
                let path = reader.path(&origin.node, self.base)?;
                let format = format.unwrap_or_else(|| format_of(&path));
                (ConfigSource::File(path), format)
            }
            "from" => (self.read_from(&section, &origin.node)?, ConfigFormat::Text),
            _ => read_value(reader, &origin.node, format)?,
        };
        let layers = section.get("profiles").and_then(|node| open_map(reader, node));
        let profiles = self.read_profiles(layers.unwrap_or_default())?;
        let active = match section.get("active") {
            Some(node) => read_active(reader, node, &profiles),
            None => profiles
                .keys()
                .filter(|name| self.profile == Some(name.as_str()))
                .cloned()
                .collect(),
        };
        Some(ConfigSpec { source, format, schema, profiles, active })
    }

    fn read_from(&self, section: &ManifestSection<'_>, node: &TomlNode) -> Option<ConfigSource> {
        for key in ["active", "format", "profiles", "schema"] {
            if let Some(node) = section.get(key) {
                let help = "set it in the app that owns the configuration";
                self.reader.report_help(node, "cannot be combined with from", help);
            }
        }
        let text = self.reader.string(node)?;
        let message = match text.split_once('/') {
            Some((app, _)) if self.app == Some(app) => "names this app".to_owned(),
            Some((app, name)) if is_name(app) && is_name(name) => {
                return Some(ConfigSource::From { app: app.to_owned(), name: name.to_owned() });
            }
            _ => format!("{text:?} is not APP/NAME"),
        };
        let help = "name another app and its configuration: from = \"platform/flags\"";
        self.reader.report_help(node, message, help);
        None
    }

    fn read_profiles(&self, entries: &[TomlEntry]) -> Option<BTreeMap<String, PathBuf>> {
        let mut profiles = BTreeMap::new();
        for entry in entries {
            check_name(self.reader, entry, "profile");
            profiles.insert(entry.key.clone(), self.reader.path(&entry.node, self.base)?);
        }
        Some(profiles)
    }
}

fn read_value(
    reader: &ManifestReader<'_>,
    node: &TomlNode,
    format: Option<ConfigFormat>,
) -> Option<(ConfigSource, ConfigFormat)> {
    let default = if node.is_table() { ConfigFormat::Toml } else { ConfigFormat::Text };
    let format = format.unwrap_or(default);
    let text = match node.value {
        NodeValue::String(_) => reader.string(node)?,
        NodeValue::Table(_) => render_table(reader, node, format)?,
        _ => {
            reader.report(node, format!("must be a string or a table, found {}", node.kind()));
            return None;
        }
    };
    Some((ConfigSource::Value(text), format))
}

fn read_format(reader: &ManifestReader<'_>, node: &TomlNode) -> Option<ConfigFormat> {
    let text = reader.string(node)?;
    let format = format_named(&text);
    if format.is_none() {
        let names = ConfigFormat::ALL.map(ConfigFormat::name);
        let message = format!("unknown format {text:?}{}", did_you_mean(&text, names));
        reader.report_help(node, message, labeled_list("the formats are", names));
    }
    format
}

fn format_of(path: &Path) -> ConfigFormat {
    match path.extension().unwrap_or_default().to_string_lossy().to_ascii_lowercase().as_str() {
        "yml" => ConfigFormat::Yaml,
        extension => format_named(extension).unwrap_or(ConfigFormat::Text),
    }
}

fn format_named(name: &str) -> Option<ConfigFormat> {
    ConfigFormat::ALL.into_iter().find(|format| format.name() == name)
}

/// Reads a name or a list of names. Empty ones are skipped, so that a variable can select none.
fn read_active(
    reader: &ManifestReader<'_>,
    node: &TomlNode,
    profiles: &BTreeMap<String, PathBuf>,
) -> Vec<String> {
    let read = |node| {
        let name = reader.string(node).filter(|name| !name.is_empty())?;
        if !profiles.contains_key(&name) {
            let suggestion = did_you_mean(&name, profiles.keys().map(String::as_str));
            let message = format!("this configuration has no profile {name:?}{suggestion}");
            reader.report_help(node, message, labeled_list("its profiles are", profiles.keys()));
        }
        Some(name)
    };
    node.as_array().unwrap_or(std::slice::from_ref(node)).iter().filter_map(read).collect()
}
