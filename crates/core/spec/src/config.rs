//! The configurations and secrets that an app declares, and their delivery to services.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

/// A declared configuration. Its content is versioned separately from the manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigSpec {
    pub source: ConfigSource,
    /// Ignored for [`ConfigSource::From`], whose owner sets the format.
    pub format: ConfigFormat,
    /// The absolute path of a JSON Schema.
    pub schema: Option<PathBuf>,
    /// The absolute path of each profile's layer.
    pub profiles: BTreeMap<String, PathBuf>,
    /// The profiles to merge over the base. Later ones override earlier ones.
    pub active: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigSource {
    /// An absolute path.
    File(PathBuf),
    /// A configuration of another app.
    From {
        app: String,
        name: String,
    },
    Value(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigFormat {
    Json,
    Properties,
    Text,
    Toml,
    Yaml,
}

impl ConfigFormat {
    pub const ALL: [Self; 5] = [Self::Json, Self::Properties, Self::Text, Self::Toml, Self::Yaml];

    /// Returns the format's name in a manifest.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Json => "json",
            Self::Properties => "properties",
            Self::Text => "text",
            Self::Toml => "toml",
            Self::Yaml => "yaml",
        }
    }
}

/// The origin of a secret's value. A manifest never contains the value itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SecretSource {
    /// Only `synod secret set` provides the value.
    Command,
    /// A variable of the environment of `synod up`.
    Env(String),
    /// An absolute path.
    File(PathBuf),
    /// Random bytes, generated once and encoded as hexadecimal.
    Generate { bytes: u32 },
}

/// The content of a file below `$SYNOD_FILES`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FileSource {
    Config(String),
    Secret {
        name: String,
        /// Selects the value before the rotation in progress. It is empty outside a rotation.
        previous: bool,
    },
}

/// Formats the source in manifest syntax.
impl fmt::Display for FileSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Config(name) => write!(f, "config.{name}"),
            Self::Secret { name, previous: false } => write!(f, "secret.{name}"),
            Self::Secret { name, previous: true } => write!(f, "secret.{name}.previous"),
        }
    }
}

/// Checks a key of [`Service::files`].
///
/// # Errors
/// Fails with the reason if the name could leave `$SYNOD_FILES` or cannot be created.
pub fn check_file_name(name: &str) -> Result<(), &'static str> {
    if name.starts_with('/') || name.split('/').any(|part| part.starts_with("..")) {
        Err("must be relative to $SYNOD_FILES, with no part that starts with ..")
    } else if name.split('/').any(|part| matches!(part, "" | ".")) {
        Err("must not have a part that is empty or a single dot")
    } else if name.len() > 200 || name.contains(char::is_control) {
        Err("must have at most 200 bytes, and no control characters")
    } else {
        Ok(())
    }
}

/// The action that follows a change to a service's files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Reload {
    /// Replaces the files, then sends `POST path` to the port.
    Http { port: String, path: String },
    /// Replaces the files only.
    None,
    /// Replaces the instances.
    #[default]
    Roll,
    /// Replaces the files, then sends this signal. The name has no `SIG`.
    Signal(String),
}

impl Reload {
    /// The signals that [`Self::Signal`] may name.
    pub const SIGNALS: [&str; 6] = ["ALRM", "HUP", "INT", "QUIT", "USR1", "USR2"];
}

/// Formats the action in manifest syntax.
impl fmt::Display for Reload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Http { port, path } => write!(f, "http:{port}{path}"),
            Self::None => f.write_str("none"),
            Self::Roll => f.write_str("roll"),
            Self::Signal(signal) => write!(f, "signal:{signal}"),
        }
    }
}
