//! The serialization of declared configurations and secrets, and of their bound versions.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use synod_placement::{Bindings, ConfigBinding, SecretBinding};
use synod_spec::{ConfigFormat, ConfigSource, ConfigSpec, FileSource, Reload, SecretSource};

use super::{HasRepr, ReprOf, fields, words};

fields!(ConfigSpec {
    source: ConfigSource,
    format: ConfigFormat,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    schema: Option<PathBuf>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    profiles: BTreeMap<String, PathBuf>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    active: Vec<String>,
});

words!(ConfigFormat {
    Json = "json",
    Properties = "properties",
    Text = "text",
    Toml = "toml",
    Yaml = "yaml",
});

fields!(Bindings {
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    configs: BTreeMap<String, ConfigBinding>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    secrets: BTreeMap<String, SecretBinding>,
});

fields!(ConfigBinding { app: String, name: String, version: u64 });

fields!(SecretBinding {
    version: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    previous: Option<u64>,
});

pub(super) fn no_bindings() -> ReprOf<Bindings> {
    Bindings::default().to_repr()
}

pub(super) fn has_no_bindings(repr: &ReprOf<Bindings>) -> bool {
    repr.configs.is_empty() && repr.secrets.is_empty()
}

pub(super) fn roll() -> ReloadRepr {
    ReloadRepr::Roll
}

pub(super) fn is_roll(repr: &ReloadRepr) -> bool {
    matches!(repr, ReloadRepr::Roll)
}

/// The origin of a configuration's content.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "ConfigSource"))]
#[serde(rename_all = "kebab-case")]
pub enum ConfigSourceRepr {
    File(PathBuf),
    From { app: String, name: String },
    Value(String),
}

impl HasRepr for ConfigSource {
    type Repr = ConfigSourceRepr;

    fn to_repr(&self) -> ConfigSourceRepr {
        match self.clone() {
            Self::File(value) => ConfigSourceRepr::File(value),
            Self::From { app, name } => ConfigSourceRepr::From { app, name },
            Self::Value(value) => ConfigSourceRepr::Value(value),
        }
    }

    fn from_repr(repr: ConfigSourceRepr) -> Self {
        match repr {
            ConfigSourceRepr::File(value) => Self::File(value),
            ConfigSourceRepr::From { app, name } => Self::From { app, name },
            ConfigSourceRepr::Value(value) => Self::Value(value),
        }
    }
}

/// The origin of a secret's value.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "SecretSource"))]
#[serde(rename_all = "kebab-case")]
pub enum SecretSourceRepr {
    Command,
    Env(String),
    File(PathBuf),
    Generate { bytes: u32 },
}

impl HasRepr for SecretSource {
    type Repr = SecretSourceRepr;

    fn to_repr(&self) -> SecretSourceRepr {
        match self.clone() {
            Self::Command => SecretSourceRepr::Command,
            Self::Env(value) => SecretSourceRepr::Env(value),
            Self::File(value) => SecretSourceRepr::File(value),
            Self::Generate { bytes } => SecretSourceRepr::Generate { bytes },
        }
    }

    fn from_repr(repr: SecretSourceRepr) -> Self {
        match repr {
            SecretSourceRepr::Command => Self::Command,
            SecretSourceRepr::Env(value) => Self::Env(value),
            SecretSourceRepr::File(value) => Self::File(value),
            SecretSourceRepr::Generate { bytes } => Self::Generate { bytes },
        }
    }
}

/// The content of a file below `$SYNOD_FILES`.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "FileSource"))]
#[serde(rename_all = "kebab-case")]
pub enum FileSourceRepr {
    Config(String),
    Secret { name: String, previous: bool },
}

impl HasRepr for FileSource {
    type Repr = FileSourceRepr;

    fn to_repr(&self) -> FileSourceRepr {
        match self.clone() {
            Self::Config(value) => FileSourceRepr::Config(value),
            Self::Secret { name, previous } => FileSourceRepr::Secret { name, previous },
        }
    }

    fn from_repr(repr: FileSourceRepr) -> Self {
        match repr {
            FileSourceRepr::Config(value) => Self::Config(value),
            FileSourceRepr::Secret { name, previous } => Self::Secret { name, previous },
        }
    }
}

/// The action that follows a change to a service's files.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Reload"))]
#[serde(rename_all = "kebab-case")]
pub enum ReloadRepr {
    Http { port: String, path: String },
    None,
    Roll,
    Signal(String),
}

impl HasRepr for Reload {
    type Repr = ReloadRepr;

    fn to_repr(&self) -> ReloadRepr {
        match self.clone() {
            Self::Http { port, path } => ReloadRepr::Http { port, path },
            Self::None => ReloadRepr::None,
            Self::Roll => ReloadRepr::Roll,
            Self::Signal(value) => ReloadRepr::Signal(value),
        }
    }

    fn from_repr(repr: ReloadRepr) -> Self {
        match repr {
            ReloadRepr::Http { port, path } => Self::Http { port, path },
            ReloadRepr::None => Self::None,
            ReloadRepr::Roll => Self::Roll,
            ReloadRepr::Signal(value) => Self::Signal(value),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use serde_json::{Value, json};
    use synod_manifest::{ManifestOptions, parse};

    use super::*;
    use crate::format::service::required_format;

    #[track_caller]
    fn check<T: HasRepr + PartialEq + std::fmt::Debug>(value: &T, golden: Value) {
        assert_eq!(serde_json::to_value(value.to_repr()).unwrap(), golden);
        assert_eq!(T::from_repr(serde_json::from_value(golden).unwrap()), *value);
    }

    #[test]
    fn format_4_is_stable_and_needed_only_where_used() {
        let text = r#"
            app = "shop"
            config.a = { file = "a.yaml", schema = "s", profiles.p = "p", active = "p" }
            config.b.from = "other/b"
            config.c.value = "x"
            secret = { a = {}, b.env = "B", c.file = "c", d.generate = "8B" }
            service.plain.run = "x"
            [service.api]
            run = "x"
            env.X = "${config.a.k}${secret.a}"
            files = { a = "config.a", b = "secret.b.previous" }
        "#;
        let app = parse(text, Path::new("/app.toml"), &ManifestOptions::default()).unwrap();
        let api = &app.services["api"];
        assert_eq!((required_format(api), required_format(&app.services["plain"])), (4, 1));
        let configs = json!({
            "a": {"source": {"file": "/a.yaml"}, "format": "yaml", "schema": "/s",
                  "profiles": {"p": "/p"}, "active": ["p"]},
            "b": {"source": {"from": {"app": "other", "name": "b"}}, "format": "text"},
            "c": {"source": {"value": "x"}, "format": "text"},
        });
        check(&app.configs, configs);
        let secrets = json!({
            "a": "command", "b": {"env": "B"}, "c": {"file": "/c"}, "d": {"generate": {"bytes": 8}},
        });
        check(&app.secrets, secrets);
        let segments = json!([
            {"config": {"name": "a", "key": "k"}}, {"secret": {"name": "a", "previous": false}},
        ]);
        check(&api.env["X"].segments, segments);
        let files = json!({"a": {"config": "a"}, "b": {"secret": {"name": "b", "previous": true}}});
        check(&api.files, files);
        let http = Reload::Http { port: "web".into(), path: "/".into() };
        let reloads = json!([{"http": {"port": "web", "path": "/"}}, "none", {"signal": "HUP"}]);
        check(&vec![http, Reload::None, Reload::Signal("HUP".into())], reloads);
    }

    #[test]
    fn bindings_are_stable() {
        let config = ConfigBinding { app: "shop".into(), name: "b".into(), version: 3 };
        let secret = SecretBinding { version: 2, previous: Some(1) };
        let (configs, secrets) = ([("a".into(), config)].into(), [("s".into(), secret)].into());
        let golden = json!({
            "configs": {"a": {"app": "shop", "name": "b", "version": 3}},
            "secrets": {"s": {"version": 2, "previous": 1}},
        });
        check(&Bindings { configs, secrets }, golden);
    }
}
