//! Configuration documents: formats, profiles, schemas and diffs.
//!
//! [`ConfigContent`] holds the texts that the user wrote. Every format parses into the same tree,
//! which keeps the line and the spelling of each value. This crate does no I/O.

mod content;
mod diff;
mod edit;
mod error;
pub mod format_serde;
mod node;
mod schema;
mod syntax;
#[cfg(test)]
mod tests;

pub use content::{CONTENT_BYTES_MAX, ConfigContent, Document};
pub use diff::unified_diff;
pub use edit::Layout;
pub use error::{DocumentError, DocumentProblem, Layer};
pub use format_serde::format_name;
