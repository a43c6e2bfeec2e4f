//! A TOML reader that keeps positions, for files that users write.
//!
//! [`TomlNode::parse`] returns a tree in which every key and value has its span. A format's reader
//! walks the tree, creates a [`TomlProblem`] for each error with [`SourceFile::problem`], and
//! prints it with [`render`]. Each format defines its own keys and messages.

mod node;
mod problem;
mod source_file;

pub use node::{NodeValue, TomlEntry, TomlNode, is_bare_key, join_key};
pub use problem::{TomlProblem, render};
pub use source_file::SourceFile;
