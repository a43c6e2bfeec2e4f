//! The secret values, certificates and ACME responses that a gateway needs.
//!
//! The gateway cannot decrypt anything in the store. The daemon does, and sends it only these.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

/// The reason why a node without credentials refuses the requests of a route.
pub(crate) const NOT_A_GATEWAY: &str =
    "only nodes with the label gateway=true apply `auth` and `rate`";

/// The credentials of all routes. `Debug` shows no secret value or private key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GatewayCredentials {
    /// By app, then by name. A secret that has no value or cannot be decrypted is absent.
    pub secrets: BTreeMap<String, BTreeMap<String, GatewaySecret>>,
    /// At most one for each host.
    pub certificates: Vec<GatewayCertificate>,
    /// The responses to pending HTTP-01 challenges, by token.
    pub challenges: BTreeMap<String, String>,
    /// The only part that nodes other than gateways receive.
    pub mesh: MeshCredentials,
}

/// The certificates of the mesh identities that a cluster's node acts for. `Debug` shows no key.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MeshCredentials {
    /// The certificates of the trusted CAs, as PEM. There are two during a rotation.
    pub roots: String,
    /// The certificate and the key of each identity, as PEM.
    pub identities: BTreeMap<String, String>,
}

impl fmt::Debug for MeshCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.identities.keys()).finish()
    }
}

impl GatewayCredentials {
    #[must_use]
    pub fn secret(&self, app: &str, name: &str) -> Option<&GatewaySecret> {
        self.secrets.get(app)?.get(name)
    }

    pub fn insert_secret(&mut self, app: &str, name: &str, secret: GatewaySecret) {
        self.secrets.entry(app.to_owned()).or_default().insert(name.to_owned(), secret);
    }
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatewaySecret {
    pub current: Vec<u8>,
    /// The value before the rotation in progress.
    pub previous: Option<Vec<u8>>,
}

impl GatewaySecret {
    /// Creates a secret that is not being rotated.
    pub fn new(current: impl Into<Vec<u8>>) -> Self {
        Self { current: current.into(), previous: None }
    }
}

impl fmt::Debug for GatewaySecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

/// A certificate chain and its key. An uploaded pair may be malformed or mismatched.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatewayCertificate {
    /// A route's host: an exact name, or `*.` and a suffix.
    pub host: String,
    pub chain_pem: String,
    pub key_pem: String,
}

impl fmt::Debug for GatewayCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GatewayCertificate").field("host", &self.host).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_hides_values() {
        let (chain_pem, key_pem) = ("chain".to_owned(), "private".to_owned());
        let certificates = vec![GatewayCertificate { host: "a.test".into(), chain_pem, key_pem }];
        let mut credentials = GatewayCredentials { certificates, ..GatewayCredentials::default() };
        credentials.insert_secret("shop", "key", GatewaySecret::new("private"));
        assert_eq!(
            format!("{credentials:?}"),
            "GatewayCredentials { secrets: {\"shop\": {\"key\": ***}}, certificates: \
             [GatewayCertificate { host: \"a.test\", .. }], challenges: {}, mesh: [] }"
        );
    }
}
