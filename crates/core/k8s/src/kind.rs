//! The kinds of namespaced objects that Synod uses.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::MeshProvider;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ObjectKind {
    ConfigMap,
    DaemonSet,
    Deployment,
    Event,
    IstioAuthorizationPolicy,
    IstioPeerAuthentication,
    Job,
    LinkerdAuthorizationPolicy,
    LinkerdHttpRoute,
    LinkerdMeshTlsAuthentication,
    LinkerdServer,
    NetworkPolicy,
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
    /// Reads an object's `kind` field, and for a mesh's kinds also its `apiVersion`.
    #[must_use]
    pub fn of(object: &Value) -> Option<Self> {
        Self::deserialize(&object["kind"]).ok().or_else(|| {
            let mut kinds = MeshProvider::ALL.into_iter().flat_map(MeshProvider::kinds).copied();
            kinds.find(|it| {
                object["apiVersion"] == it.api_version() && object["kind"] == it.to_string()
            })
        })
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
            Self::IstioAuthorizationPolicy | Self::IstioPeerAuthentication => {
                "security.istio.io/v1"
            }
            Self::Job => "batch/v1",
            Self::LinkerdAuthorizationPolicy | Self::LinkerdMeshTlsAuthentication => {
                "policy.linkerd.io/v1alpha1"
            }
            Self::LinkerdHttpRoute | Self::LinkerdServer => "policy.linkerd.io/v1beta3",
            Self::NetworkPolicy => "networking.k8s.io/v1",
            Self::PodDisruptionBudget => "policy/v1",
            Self::Role | Self::RoleBinding => "rbac.authorization.k8s.io/v1",
        }
    }

    /// Returns the API group, which is empty for the core kinds.
    #[must_use]
    pub fn group(self) -> &'static str {
        self.api_version().split_once('/').map_or("", |(group, _)| group)
    }

    /// Returns the kind's name in paths and Roles.
    #[must_use]
    pub fn resource(self) -> String {
        format!("{self}s").to_lowercase().replace("policys", "policies")
    }
}

impl fmt::Display for ObjectKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::IstioAuthorizationPolicy | Self::LinkerdAuthorizationPolicy => {
                "AuthorizationPolicy"
            }
            Self::IstioPeerAuthentication => "PeerAuthentication",
            Self::LinkerdHttpRoute => "HTTPRoute",
            Self::LinkerdMeshTlsAuthentication => "MeshTLSAuthentication",
            Self::LinkerdServer => "Server",
            _ => return fmt::Debug::fmt(self, f),
        })
    }
}

impl MeshProvider {
    /// Returns the kinds that only meshed apps have. Every provider limits `egress` with
    /// `NetworkPolicy`.
    #[must_use]
    pub fn kinds(self) -> &'static [ObjectKind] {
        use ObjectKind as Kind;
        match self {
            Self::Istio => &[
                Kind::IstioAuthorizationPolicy,
                Kind::IstioPeerAuthentication,
                Kind::NetworkPolicy,
                Kind::ServiceAccount,
            ],
            Self::Linkerd => &[
                Kind::LinkerdAuthorizationPolicy,
                Kind::LinkerdHttpRoute,
                Kind::LinkerdMeshTlsAuthentication,
                Kind::LinkerdServer,
                Kind::NetworkPolicy,
                Kind::ServiceAccount,
            ],
            Self::NetworkPolicy => &[Kind::NetworkPolicy],
        }
    }
}
