//! The access tokens of a cluster's users.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AccessTokenBody {
    pub name: String,
    /// `viewer`, `operator` or `admin`.
    pub role: String,
    /// The token's lifetime. By default it does not expire.
    pub ttl_ms: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AccessTokenInfo {
    pub name: String,
    pub role: String,
    pub created_ms: u64,
    pub expires_ms: Option<u64>,
    /// Present only in the response that creates the token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AccessTokenList {
    pub tokens: Vec<AccessTokenInfo>,
}

/// The user of a token, as seen by one server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoginInfo {
    pub name: String,
    pub role: String,
    /// The API addresses of all servers.
    pub servers: Vec<String>,
    /// Whether this server's member knows a leader.
    pub has_leader: bool,
}
