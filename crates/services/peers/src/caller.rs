//! The authenticated sender of a request.

use serde::{Deserialize, Serialize};
use synod_nodes::NodeRecord;

/// An extension of each request that arrives on a node's API port. Requests on the daemon's unix
/// socket have none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Caller {
    Anonymous,
    Node(NodeRecord),
    User { name: String, role: UserRole },
}

/// Each role includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum UserRole {
    /// Reads state, logs and telemetry.
    Viewer,
    /// Deploys and operates apps.
    Operator,
    /// Manages nodes, tokens, keys and backups.
    Admin,
}

impl UserRole {
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Operator => "operator",
            Self::Admin => "admin",
        }
    }

    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        [Self::Viewer, Self::Operator, Self::Admin].into_iter().find(|role| role.as_str() == name)
    }
}
