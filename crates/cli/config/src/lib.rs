//! The commands for configurations and secrets.

pub mod config;
mod rollout;
mod target;
