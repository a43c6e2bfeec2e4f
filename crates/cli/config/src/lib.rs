//! The commands for configurations and secrets.

pub mod config;
pub mod release;
mod rollout;
mod target;
