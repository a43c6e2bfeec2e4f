//! The commands for configurations and secrets.

pub mod config;
pub mod release;
mod rollout;
pub mod secret;
mod target;
