//! The context of a command: its data directory, manifest, app and runtime.

pub mod compose_file;
pub mod contexts;
pub mod deadline;
pub mod log_lines;
pub mod manifest_file;
pub mod pending;
pub mod resolve;
pub mod rollout_text;
pub mod rollout_tracker;
mod session;
mod store_outage;
pub mod wait;

pub use session::{CliSession, block_on, run_app_command};
