//! What can be wrong with an overlay, and what to do about it.

use crate::FOLDER;

/// An overlay that cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{FOLDER}/{id}.toml: {problem}")]
pub struct OverlayError {
    /// The bug's number, which is the file's name.
    pub id: String,
    /// Why not.
    #[source]
    pub problem: OverlayErrorKind,
}

/// Why an overlay cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum OverlayErrorKind {
    /// Its text is in the file more than once.
    #[error(
        "`{key}` occurs {count} times in {path}, and must occur once: put it into a longer text that \
         does, as `within`"
    )]
    Ambiguous { key: &'static str, count: usize, path: String },
    /// Its text is not in the file.
    #[error(
        "`{key}` does not occur in {path}: the code has changed; copy the text anew, or delete the \
         overlay if the bug has no place any more"
    )]
    SnippetNotFound { key: &'static str, path: String },
    /// A key that every overlay has is not there.
    #[error("`{0}` is missing, or is no text")]
    MissingKey(&'static str),
    /// The file's name cannot be a switch.
    #[error("the name must be a letter and a number, such as R64")]
    InvalidName,
    /// There is no such file in the tree.
    #[error("there is no {0}; a path begins at the top of the tree")]
    FileNotFound(String),
    /// The lab does not run the code, or it cannot ask for the switch.
    #[error(
        "{0} is not in a crate of crates/core that uses synod-base, so no seed would find the bug"
    )]
    UnsupportedCrate(String),
    /// Two overlays change texts that overlap, and neither text holds the other.
    #[error(
        "its `right` and that of {other} overlap in {path}: make one hold the other, or keep them apart"
    )]
    Overlap { other: String, path: String },
    #[error("`tier` must be E, M or H")]
    InvalidTier,
    #[error("{0}")]
    Toml(#[source] toml_edit::TomlError),
    /// A key that no overlay has.
    #[error("`{0}` is no key of an overlay; see docs/lab.md")]
    UnknownKey(String),
    /// The file cannot be read.
    #[error("it cannot be read")]
    Unreadable(#[source] std::io::Error),
}
