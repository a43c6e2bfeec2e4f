//! Removes an installation, except for the objects with which a new one continues.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::Result;
use synod_k8s::names::{APP_LABEL, COMPONENT_LABEL, MANAGED_BY_LABEL, MANAGER};
use synod_k8s::{MeshProvider, ObjectKind};
use synod_kube::KubeClient;
use synod_operation::{Failure, FailureKind};
use tokio::time::sleep;

use crate::objects::{is_owned, metadata, render};
use crate::settings::InstallSettings;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Longer than the Pods' grace period.
const STOP_TIMEOUT: Duration = Duration::from_secs(90);

#[derive(Debug)]
pub struct Leftovers {
    pub claims: Vec<String>,
    /// The apps that still have Pods.
    pub apps: BTreeSet<String>,
}

pub async fn uninstall(kube: &KubeClient) -> Result<Leftovers> {
    let mut is_found = false;
    // An installation with sidecars has every object that another can have.
    let mut settings = InstallSettings::default();
    settings.installation.mesh = Some(MeshProvider::Istio);
    for (kind, object) in render(&settings).into_iter().rev() {
        let name = metadata(&object, "name");
        let Some(existing) = kube.get(kind, name).await?.filter(is_owned) else { continue };
        is_found = true;
        if kind != ObjectKind::ConfigMap {
            kube.delete(kind, name, metadata(&existing, "uid")).await?;
        }
    }
    if !is_found {
        let message = format!(
            "Synod is not installed in the namespace {}; check --namespace",
            kube.namespace()
        );
        return Err(Failure::new(FailureKind::NotFound, message).into());
    }
    let start = Instant::now();
    while !kube.list(ObjectKind::Pod, &[("labelSelector", COMPONENT_LABEL)]).await?.is_empty() {
        if start.elapsed() > STOP_TIMEOUT {
            let message = "Synod's Pods are still terminating; see `kubectl get pods`";
            return Err(Failure::new(FailureKind::Unreachable, message).into());
        }
        // The wait is short, so it needs no watch.
        sleep(POLL_INTERVAL).await;
    }
    let query = [("labelSelector", &*format!("{MANAGED_BY_LABEL}={MANAGER}"))];
    let claims = kube.list(ObjectKind::PersistentVolumeClaim, &query).await?;
    let pods = kube.list(ObjectKind::Pod, &query).await?;
    let apps = pods.iter().filter_map(|pod| pod["metadata"]["labels"][APP_LABEL].as_str());
    Ok(Leftovers {
        claims: claims.iter().map(|claim| metadata(claim, "name").to_owned()).collect(),
        apps: apps.map(str::to_owned).collect(),
    })
}
