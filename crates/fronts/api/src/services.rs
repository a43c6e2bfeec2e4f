//! Service discovery.

use serde::{Deserialize, Serialize};
use synod_registry::{ExternalRegistration, Registration};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ServiceParams {
    /// Only this app.
    pub app: Option<String>,
    /// Only this service.
    pub service: Option<String>,
    /// The index of the previous response. If it is absent or 0, the request does not block.
    #[serde(default)]
    pub index: u64,
    /// The longest wait, with its unit: `30s`, `5m`.
    pub wait: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Registrations"))]
pub struct RegistrationList {
    pub index: u64,
    pub services: Vec<Registration>,
    /// The instances that registered through Consul's API. Their changes do not end a blocking query.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub external: Vec<ExternalRegistration>,
}
