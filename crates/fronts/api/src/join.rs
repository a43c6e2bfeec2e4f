//! The tokens with which machines join a cluster.

use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct JoinTokenBody {
    /// Whether the machine becomes a server instead of a worker.
    #[serde(default)]
    pub server: bool,
    /// The time after which the token expires.
    pub ttl_ms: u64,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct JoinTokenResponse {
    /// The argument of `synod join`.
    pub token: String,
    pub expires_ms: u64,
}
