//! Builds services, and detects changes to their files.

pub mod builds;
pub mod group;
mod program;
pub mod sources;
pub mod watcher;
