//! The kinds of namespaced objects that Synod uses.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ObjectKind {
    ConfigMap,
    DaemonSet,
    Deployment,
    Event,
    Job,
    PersistentVolumeClaim,
    Pod,
    PodDisruptionBudget,
    Role,
    RoleBinding,
    Secret,
    Service,
    ServiceAccount,
    StatefulSet,
}

impl ObjectKind {
    /// Reads an object's `kind` field.
    #[must_use]
    pub fn of(object: &Value) -> Option<Self> {
        Self::deserialize(&object["kind"]).ok()
    }

    #[must_use]
    pub fn api_version(self) -> &'static str {
        match self {
            Self::ConfigMap
            | Self::Event
            | Self::PersistentVolumeClaim
            | Self::Pod
            | Self::Secret
            | Self::Service
            | Self::ServiceAccount => "v1",
            Self::DaemonSet | Self::Deployment | Self::StatefulSet => "apps/v1",
            Self::Job => "batch/v1",
            Self::PodDisruptionBudget => "policy/v1",
            Self::Role | Self::RoleBinding => "rbac.authorization.k8s.io/v1",
        }
    }

    /// Returns the kind's name in paths and Roles.
    #[must_use]
    pub fn resource(self) -> String {
        format!("{self}s").to_lowercase()
    }
}

impl fmt::Display for ObjectKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}
