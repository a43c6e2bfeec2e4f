//! The rows of a plan that describe configurations and secrets.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The change to a configuration or a secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ValueRow {
    pub kind: ValueKind,
    pub name: String,
    /// The version after the apply.
    pub version: u64,
    /// The version before the apply, if there was one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<u64>,
    /// A unified diff from a configuration's previous version to its new one.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub diff: String,
    /// A unified diff from a configuration's source to its content after the apply.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub drift: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum ValueKind {
    Config,
    Secret,
}

impl ValueRow {
    /// Creates a row without diffs.
    #[must_use]
    pub fn new(kind: ValueKind, name: &str, previous: Option<u64>, version: u64) -> Self {
        let (diff, drift) = Default::default();
        Self { kind, name: name.to_owned(), version, previous, diff, drift }
    }

    #[must_use]
    pub fn is_changed(&self) -> bool {
        self.previous != Some(self.version)
    }

    /// Writes this row's lines of a plan, each after a line break.
    pub(super) fn write_lines(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, version, .. } = self;
        let kind = match self.kind {
            ValueKind::Config => "config",
            ValueKind::Secret => "secret",
        };
        if self.is_changed() {
            let verb = if self.previous.is_some() { "update" } else { "create" };
            write!(f, "\n  {verb} {kind} {name}: version {version}")?;
            write_diff(f, &self.diff)?;
        }
        if !self.drift.is_empty() {
            write!(
                f,
                "\n  config {name} differs from its source: changes by `synod config` stay \
                 until the source changes"
            )?;
            write_diff(f, &self.drift)?;
        }
        Ok(())
    }
}

fn write_diff(f: &mut fmt::Formatter<'_>, diff: &str) -> fmt::Result {
    if !f.alternate() {
        return Ok(());
    }
    let is_unprintable = |c: char| c.is_control() && c != '\t';
    diff.lines()
        .try_for_each(|line| write!(f, "\n    {}", line.replace(is_unprintable, "\u{fffd}")))
}
