//! The context of a command: its data directory, manifest, app and runtime.

pub mod log_lines;
mod lost_store;
pub mod manifest_file;
pub mod named;
pub mod pending;
mod session;

pub use session::{Session, block_on, of_apps};
