//! The commands for configurations, secrets, certificates and access tokens.

pub mod access;
pub mod alert;
pub mod cert;
pub mod config;
pub mod login;
pub mod release;
mod rollout;
pub mod secret;
mod target;
