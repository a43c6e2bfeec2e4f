//! Tokens and policies as they are stored.

use std::time::SystemTime;

use serde::{Deserialize, Serialize};

pub(crate) const PREFIX: &str = "acl/";
pub(crate) const TOKENS: &str = "acl/token/";
pub(crate) const POLICIES: &str = "acl/policy/";
pub(crate) const BOOTSTRAPPED: &str = "acl/bootstrapped";
/// Every change compares and rewrites this key.
pub(crate) const INDEX: &str = "acl/index";

pub(crate) const MANAGEMENT_POLICY: &str = "00000000-0000-0000-0000-000000000001";
pub(crate) const READ_ONLY_POLICY: &str = "00000000-0000-0000-0000-000000000002";
/// The accessor of the token that applies to requests without one.
pub const ANONYMOUS_TOKEN: &str = "00000000-0000-0000-0000-000000000002";
/// The accessor of [`AclConfig::management_token`](crate::AclConfig::management_token).
pub(crate) const CONFIGURED_TOKEN: &str = "00000000-0000-0000-0000-000000000003";

/// A token or policy with its ID and indexes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored<T> {
    pub id: String,
    pub value: T,
    pub create_index: u64,
    pub modify_index: u64,
}

impl<T> Stored<T> {
    pub(crate) fn builtin(id: &str, value: T) -> Self {
        Self { id: id.to_owned(), value, create_index: 1, modify_index: 1 }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    pub name: String,
    pub description: String,
    pub rules: String,
    /// Empty, or includes this cluster's datacenter.
    pub datacenters: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// The secret itself is not stored.
    pub(crate) secret_sha256: String,
    pub created: SystemTime,
    pub expires: Option<SystemTime>,
    pub settings: TokenSettings,
}

/// The part of a token that an update replaces.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenSettings {
    pub description: String,
    /// Policy IDs. Those of deleted policies have no effect.
    pub policies: Vec<String>,
    pub service_identities: Vec<String>,
    pub node_identities: Vec<String>,
    /// Has no effect, because there is one datacenter.
    pub local: bool,
}

impl Token {
    pub(crate) fn builtin(secret: &str, settings: TokenSettings) -> Self {
        Self {
            secret_sha256: digest(secret),
            created: SystemTime::UNIX_EPOCH,
            expires: None,
            settings,
        }
    }

    pub(crate) fn is_expired(&self, now: SystemTime) -> bool {
        self.expires.is_some_and(|expires| expires <= now)
    }
}

impl TokenSettings {
    pub(crate) fn management(description: &str) -> Self {
        Self {
            description: description.into(),
            policies: vec![MANAGEMENT_POLICY.into()],
            ..Self::default()
        }
    }
}

pub(crate) fn digest(secret: &str) -> String {
    const_hex::encode(synod_crypto::sha256(secret.as_bytes()))
}
