//! Reads a Compose project and converts it to a manifest.
//!
//! [`ComposeProject::load`] interpolates each file, rewrites short syntax to long syntax, and
//! merges the files. The result corresponds to the output of `docker compose config`, but each
//! value also records its location and the variables in it. [`convert`] turns the project into the
//! text of a manifest, and lists what Synod cannot do. All access to files goes through
//! [`ComposeFiles`].
//!
//! The rules are those of the Compose specification. Where Docker Compose differs from it, this
//! crate follows Docker Compose. `docs/start/compose.md` is the user's guide.

mod convert;
mod env_file;
mod export;
mod json;
mod loader;
mod long_syntax;
mod merge;
mod name;
mod node;
pub mod path;
mod project;
mod text;
pub mod toml;
mod units;
mod words;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

pub use convert::{ComposeIssue, ComposeManifest, ConvertOptions, convert};
pub use export::{ExportOptions, ExportedProject, export};
pub use name::dns_label;
pub use node::{ComposeError, ComposeNode};
pub use project::{ComposeProject, FILE_NAMES};
pub use text::{ComposeText, TextPiece, VariableForm};
pub use units::{manifest_duration, manifest_signal};
pub use words::{CommandWords, WordSplitting};

pub type Variables = BTreeMap<String, String>;

/// A project's files. A path is absolute, or relative to the directory of the manifest.
pub trait ComposeFiles {
    /// Returns `None` if the file is missing, too large or not text.
    fn text(&self, path: &str) -> Option<String>;

    fn exists(&self, path: &str) -> bool;
}

/// The surroundings in which a project is read.
#[derive(Clone, Copy)]
pub struct ComposeHost<'a> {
    pub files: &'a dyn ComposeFiles,
    /// The absolute path of the manifest's directory.
    pub root: &'a str,
    /// The caller's environment variables.
    pub environment: &'a Variables,
}

impl ComposeHost<'_> {
    /// Resolves a path that a file in `dir` names. A path inside the root becomes relative to it.
    fn resolve_path(&self, dir: &str, written: &str) -> String {
        let joined = match (written.strip_prefix('~'), self.environment.get("HOME")) {
            (Some(rest), Some(home)) => path::join(home, &format!("./{rest}")),
            (Some(_), None) => return written.to_owned(),
            (None, _) => path::join(dir, written),
        };
        match joined.strip_prefix(self.root) {
            Some("") => ".".to_owned(),
            Some(rest) if rest.starts_with('/') => rest[1..].to_owned(),
            _ => joined,
        }
    }
}
