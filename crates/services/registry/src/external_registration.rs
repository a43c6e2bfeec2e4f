//! An instance that registered through Consul's API, as REST and the console list it.

use serde::{Deserialize, Serialize};

/// An instance in the Consul catalog that Synod does not run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ExternalRegistration {
    /// The service's name in the catalog.
    pub service: String,
    /// The instance's id, which is unique on its node.
    pub instance: String,
    /// The node in the catalog.
    pub node: String,
    /// The registered `HOST:PORT`.
    pub address: String,
    pub tags: Vec<String>,
    /// The worst status of its checks: `passing`, `warning` or `critical`.
    pub health: String,
    /// The external services that select it, as `APP/SERVICE`.
    pub used_by: Vec<String>,
}
