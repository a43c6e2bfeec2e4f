//! Errors from reading and applying overlays.

use crate::FOLDER;

/// An overlay that cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{FOLDER}/{id}.toml: {problem}")]
pub struct OverlayError {
    /// The bug's id, which is also the file stem.
    pub id: String,
    #[source]
    pub problem: OverlayErrorKind,
}

#[derive(Debug, thiserror::Error)]
pub enum OverlayErrorKind {
    /// The snippet occurs more than once in the file.
    #[error(
        "`{key}` occurs {count} times in {path}, and must occur once: set `within` to a unique \
         snippet that contains it"
    )]
    Ambiguous { key: &'static str, count: usize, path: String },
    /// The snippet does not occur in the file.
    #[error(
        "`{key}` does not occur in {path}: the code has changed; update the snippet, or delete \
         the overlay if the bug no longer applies"
    )]
    SnippetNotFound { key: &'static str, path: String },
    #[error("`{0}` is missing or is not a string")]
    MissingKey(&'static str),
    /// The file name is not a bug id.
    #[error("the name must be a letter and a number, such as R64")]
    InvalidName,
    #[error("{0} not found; paths are relative to the workspace root")]
    FileNotFound(String),
    /// The lab does not run the file's crate, or the crate cannot access the switch.
    #[error(
        "{0} is not in a crate of crates/core that uses synod-base, so no seed would find the bug"
    )]
    UnsupportedCrate(String),
    /// Two overlays' snippets overlap, and neither contains the other.
    #[error(
        "its `right` and that of {other} overlap in {path}: make one contain the other, or keep \
         them apart"
    )]
    Overlap { other: String, path: String },
    #[error("`tier` must be E, M or H")]
    InvalidTier,
    #[error("{0}")]
    Toml(#[source] toml_edit::TomlError),
    #[error("unknown key `{0}`; see docs/internals/extending.md")]
    UnknownKey(String),
    #[error("failed to read the file")]
    Unreadable(#[source] std::io::Error),
}
