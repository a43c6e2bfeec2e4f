//! Changes jobs, configurations, secrets and releases in one transaction.
//!
//! The stores of those objects only prepare writes. [`Deployer`] combines them, binds each job to
//! the new versions, commits, and retries after a conflict. A crash therefore leaves either the
//! old or the new state. See `docs/internals/configuration.md`.

mod deployer;
mod error;
mod values;

pub use deployer::{ChangeOutcome, DeployRequest, Deployer, RevertOutcome};
pub use error::DeployError;
pub use synod_config::ConfigChange;
