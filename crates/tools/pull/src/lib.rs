//! Pulls images from OCI registries into the local image store, and pushes them.

mod auth;
mod blocking;
mod credentials;
mod progress;
mod proxy;
mod pull;
mod push;
mod repository;
mod retry;
mod settings;
mod transport;

pub use blocking::run_blocking;
pub use pull::{PullRequest, pull_all, pull_digest};
pub use push::{PushRequest, push};
