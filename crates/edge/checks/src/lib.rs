//! Runs the health checks of services that registered through Consul's API.
//!
//! [`Checks`] stores each [`CheckDefinition`] together with the check's catalog record. Every agent
//! holds a key under a lease and runs the checks of its node. The live servers share the checks of
//! nodes whose key is gone.

mod agent;
mod checks;
mod definition;
mod keys;
mod monitor;
mod probe;
mod rename;
mod runner;
mod status;
mod tls;

pub use agent::AgentInfo;
pub use checks::Checks;
pub use definition::{CheckDefinition, CheckKind, HttpTarget, Probe, ProbeTarget, Thresholds};
pub use keys::worker_may_write;
