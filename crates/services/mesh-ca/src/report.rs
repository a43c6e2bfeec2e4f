//! The certificates that a node reports to the servers.

use serde::{Deserialize, Serialize};

/// The roots and certificates that a node's data plane uses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeCertificates {
    /// The ids of the trusted roots.
    pub roots: Vec<String>,
    /// The root that signs, as far as the node knows.
    pub signer: Option<String>,
    pub identities: Vec<IdentityStatus>,
    /// The reason why the node could not get or save a certificate.
    pub error: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdentityStatus {
    pub identity: String,
    pub root: String,
    pub expires_ms: u64,
}
