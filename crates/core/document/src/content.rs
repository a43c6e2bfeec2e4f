//! The content of one version of a configuration.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use synod_spec::ConfigFormat;
use synod_text::{did_you_mean, format_size};

use crate::edit::{self, Layout, NewValue};
use crate::node::{Node, NodeKind};
use crate::{DocumentError, Layer, format_name, schema, syntax, unified_diff};

/// The limit on all layers and the schema together. JSON escapes make a text at most six times as
/// long, so a version always fits into one request to the API and to the store.
pub const CONTENT_BYTES_MAX: usize = 256 << 10;

/// A base document, its profiles and its schema, as the user wrote them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ConfigContent {
    /// `json`, `properties`, `text`, `toml` or `yaml`.
    #[serde(with = "crate::format_serde")]
    #[cfg_attr(feature = "schema", schemars(with = "String"))]
    pub format: ConfigFormat,
    pub base: String,
    /// The layer of each profile, in the same format.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub profiles: BTreeMap<String, String>,
    /// The profiles to merge over the base. Later ones override earlier ones.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub active: Vec<String>,
    /// A JSON Schema for the merged document.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schema: Option<String>,
}

impl ConfigContent {
    pub fn new(format: ConfigFormat, base: impl Into<String>) -> Self {
        Self {
            format,
            base: base.into(),
            profiles: BTreeMap::new(),
            active: Vec::new(),
            schema: None,
        }
    }

    #[must_use]
    pub fn with_active(&self, active: &[String]) -> Self {
        Self { active: active.to_vec(), ..self.clone() }
    }

    /// Checks the size, the syntax of every layer, and the merged document against the schema.
    pub fn validate(&self) -> Result<(), DocumentError> {
        self.check_size()?;
        let profiles = self.profiles.keys().map(|name| Some(name.as_str()));
        let errors = [None]
            .into_iter()
            .chain(profiles)
            .filter_map(|profile| self.parse_layer(profile).err());
        let problems: Vec<_> = errors.flat_map(|error| error.problems).collect();
        if !problems.is_empty() {
            return Err(DocumentError { problems });
        }
        self.active.iter().try_for_each(|name| self.layer(Some(name)).map(drop))?;
        let Some(schema) = &self.schema else { return Ok(()) };
        let active = self.active.iter().cloned().map(Layer::Profile);
        let layers: Vec<_> = [Layer::Base].into_iter().chain(active).collect();
        schema::check(schema, self.format, &self.merge()?, &layers)
    }

    /// Parses and merges the active layers once, for several lookups.
    pub fn parse(&self) -> Result<Document, DocumentError> {
        let root = self.merge()?;
        let text = if self.active.is_empty() {
            self.base.clone()
        } else {
            syntax::render(self.format, &root)
        };
        Ok(Document { format: self.format, root, text })
    }

    /// Returns the merged document. Without an active profile, that is the base, byte for byte.
    pub fn text(&self) -> Result<String, DocumentError> {
        Ok(if self.active.is_empty() { self.base.clone() } else { self.parse()?.text })
    }

    /// Returns the merged document as JSON. Text is a string, and properties are a flat object.
    pub fn value(&self) -> Result<Value, DocumentError> {
        Ok(self.merge()?.to_json())
    }

    /// See [`Document::lookup`].
    pub fn lookup(&self, key: &str) -> Result<String, DocumentError> {
        self.parse()?.lookup(key)
    }

    /// Returns the text of a profile's layer, or of the base.
    pub fn layer(&self, profile: Option<&str>) -> Result<&str, DocumentError> {
        let Some(name) = profile else { return Ok(&self.base) };
        self.profiles.get(name).map(String::as_str).ok_or_else(|| {
            let hint = did_you_mean(name, self.profiles.keys().map(String::as_str));
            DocumentError::new(format!("the manifest's `profiles` has no profile `{name}`{hint}"))
        })
    }

    /// Flattens one layer to keys such as `a.b[0].c`, in document order.
    ///
    /// Null and empty collections become empty strings. A number whose spelling JSON would change,
    /// such as `1.10`, becomes a string.
    pub fn properties(&self, profile: Option<&str>) -> Result<Vec<(String, Value)>, DocumentError> {
        Ok(Self::flatten(&self.parse_layer(profile)?))
    }

    /// Like [`Self::properties`], for the active profiles merged without the base.
    pub fn active_properties(&self) -> Result<Vec<(String, Value)>, DocumentError> {
        Ok(Self::flatten(&self.merge_over(Node::new(NodeKind::Map(Vec::new()), 1, None))?))
    }

    fn flatten(root: &Node) -> Vec<(String, Value)> {
        let mut leaves = Vec::new();
        root.flatten(String::new(), &mut leaves);
        // `a.b` and `a: {b}` give the same key. The later layer must come last to win.
        leaves.sort_by_key(|(_, node)| node.layer);
        let value = |node: &Node| match node.scalar().map(|scalar| (&scalar.json, &scalar.text)) {
            None | Some((Value::Null, _)) => "".into(),
            Some((Value::Number(number), text)) if number.to_string() != *text => {
                text.replace('_', "").into()
            }
            Some((json, _)) => json.clone(),
        };
        leaves.into_iter().map(|(key, node)| (key, value(node))).collect()
    }

    /// Sets `key` in one layer. The result is not checked against the schema.
    pub fn set_key(
        &mut self,
        profile: Option<&str>,
        key: &str,
        value: &str,
    ) -> Result<Layout, DocumentError> {
        ensure_has_keys(self.format, key)?;
        let (root, base) = (self.parse_layer(profile)?, self.parse_layer(None)?);
        let path = base.resolve(key).path;
        let in_list = path
            .iter()
            .try_fold(&base, |node, index| Some(&node.entries().get(*index)?.1))
            .is_none();
        if profile.is_some() && in_list && root.find(key).is_none() {
            return Err(DocumentError::new(format!(
                "cannot set `{key}`: a profile replaces lists; set the whole list"
            )));
        }
        let value = NewValue::new(self.format, value, root.find(key).or(base.find(key)));
        let (text, layout) = edit::set_key(self.format, self.layer(profile)?, root, key, value)?;
        *profile.and_then(|name| self.profiles.get_mut(name)).unwrap_or(&mut self.base) = text;
        Ok(layout)
    }

    /// Returns the active profile that determines the value of `key`, or `None` for the base.
    pub fn profile_of(&self, key: &str) -> Result<Option<&str>, DocumentError> {
        let layer = self.merge()?.resolve(key).node.layer;
        Ok(layer.checked_sub(1).map(|index| self.active[index].as_str()))
    }

    /// Returns the base's hunks, then a titled section for each other part that differs.
    pub fn diff(&self, new: &Self) -> String {
        let mut diff = unified_diff(&self.base, &new.base);
        let mut section = |title: &str, part: &dyn Fn(&Self) -> Option<String>| {
            let (old, new) = (part(self), part(new));
            if old != new {
                let hunks = unified_diff(&old.unwrap_or_default(), &new.unwrap_or_default());
                diff += &format!("{title}:\n{hunks}");
            }
        };
        for name in self.profiles.keys().chain(new.profiles.keys()).collect::<BTreeSet<_>>() {
            section(&format!("profile {name}"), &|content| content.profiles.get(name).cloned());
        }
        section("active profiles", &|content| {
            Some(content.active.iter().map(|name| name.clone() + "\n").collect())
        });
        section("format", &|content| Some(format!("{}\n", format_name(content.format))));
        section("schema", &|content| content.schema.clone());
        diff
    }

    fn check_size(&self) -> Result<(), DocumentError> {
        let texts = [&self.base].into_iter().chain(self.profiles.values()).chain(&self.schema);
        let size: usize =
            texts.chain(self.profiles.keys()).chain(&self.active).map(String::len).sum();
        if size <= CONTENT_BYTES_MAX {
            return Ok(());
        }
        let limit = format_size(CONTENT_BYTES_MAX as u64);
        Err(DocumentError::new(format!(
            "the configuration has {size} bytes with its profiles and schema, and the limit is {limit}; split it"
        )))
    }

    fn parse_layer(&self, profile: Option<&str>) -> Result<Node, DocumentError> {
        syntax::parse(self.format, self.layer(profile)?)
            .map_err(|error| error.in_layer(&Layer::of(profile)))
    }

    fn merge(&self) -> Result<Node, DocumentError> {
        self.merge_over(self.parse_layer(None)?)
    }

    fn merge_over(&self, mut root: Node) -> Result<Node, DocumentError> {
        for (name, layer) in self.active.iter().zip(1..) {
            let mut overlay = self.parse_layer(Some(name))?;
            overlay.set_layer(layer);
            if self.format == ConfigFormat::Properties {
                syntax::properties::remove_replaced_lists(&mut root, &overlay);
            }
            root.merge(overlay);
        }
        Ok(root)
    }
}

/// A base merged with its active profiles.
#[derive(Clone, Debug)]
pub struct Document {
    format: ConfigFormat,
    root: Node,
    text: String,
}

impl Document {
    /// Returns the text of a variable that refers to `key`, such as `hosts.0.name`.
    ///
    /// A scalar keeps its spelling, null is empty, and a list or map is one line of JSON. The empty
    /// key gives the whole document.
    pub fn lookup(&self, key: &str) -> Result<String, DocumentError> {
        if key.is_empty() {
            return Ok(self.text.clone());
        }
        let node = self.find(key)?;
        Ok(match node.scalar() {
            Some(scalar) if scalar.json.is_null() => String::new(),
            Some(scalar) => scalar.text.clone(),
            None => syntax::json::render_compact(node),
        })
    }

    /// Like [`Self::lookup`], but returns JSON.
    pub fn lookup_json(&self, key: &str) -> Result<Value, DocumentError> {
        Ok(if key.is_empty() { &self.root } else { self.find(key)? }.to_json())
    }

    pub fn to_json(&self) -> Value {
        self.root.to_json()
    }

    fn find(&self, key: &str) -> Result<&Node, DocumentError> {
        ensure_has_keys(self.format, key)?;
        self.root.find(key).ok_or_else(|| {
            let mut leaves = Vec::new();
            self.root.flatten(String::new(), &mut leaves);
            let hint = did_you_mean(key, leaves.iter().map(|(key, _)| key.as_str()));
            DocumentError::new(format!("the key `{key}` does not exist{hint}"))
        })
    }
}

fn ensure_has_keys(format: ConfigFormat, key: &str) -> Result<(), DocumentError> {
    match format {
        ConfigFormat::Text => Err(DocumentError::new(format!(
            "plain text has no key `{key}`; set `format` in the manifest"
        ))),
        _ => Ok(()),
    }
}
