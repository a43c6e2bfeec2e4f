//! The settings of an installation that affect its apps.

use serde::{Deserialize, Serialize};

use crate::MeshProvider;

/// The key of the [`Installation`] in the keyspace `synod`. Only a store on Kubernetes has it.
pub const INSTALLATION_KEY: &str = "kubernetes";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Installation {
    pub namespace: String,
    /// The prefix of the repositories for built images, such as `registry.example.com/team`.
    pub registry: Option<String>,
    /// The Secret with which Pods pull images.
    pub pull_secret: Option<String>,
    /// `None` selects the cluster's default class.
    pub storage_class: Option<String>,
    /// The size of an app's new volume claim, such as `20Gi`; `None` for 10 GiB.
    pub volume_size: Option<String>,
    /// The type of public Services; `None` for `LoadBalancer`.
    pub service_type: Option<String>,
    /// Enforces the rules of apps with `mesh`. Without one, such apps are refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mesh: Option<MeshProvider>,
}
