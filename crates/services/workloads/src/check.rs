//! Asks the API server whether it would accept an app.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use synod_k8s::{
    Installation, MeshProvider, ObjectKind, ServicePart, ServiceValues, render_service,
};
use synod_kube::{KubeClient, KubeError, WriteMode};
use synod_spec::App;

use crate::apply::{CheckError, apply_object};
use crate::desired::render_shared;
use crate::object::DesiredObject;

const CONCURRENT_REQUESTS: usize = 8;

/// Checks the ownership of each name, and applies each object as a dry run with empty values.
///
/// # Errors
/// Fails if a name is taken, or the API server refuses an object or is unavailable.
pub async fn check_app(
    kube: &KubeClient,
    installation: &Installation,
    app: &App,
) -> Result<(), CheckError> {
    if let Some(provider) = app.mesh.as_ref().and(installation.mesh) {
        check_mesh_access(kube, provider).await?;
    }
    for objects in render_app(installation, app)?.chunks(CONCURRENT_REQUESTS) {
        let mut checks = Vec::new();
        for object in objects {
            checks.push(apply_object(kube, object, WriteMode::DryRun));
        }
        join_all(checks).await.into_iter().collect::<Result<(), _>>()?;
    }
    Ok(())
}

async fn check_mesh_access(kube: &KubeClient, provider: MeshProvider) -> Result<(), CheckError> {
    for kind in provider.kinds() {
        let (name, version) = (provider.name(), kind.api_version());
        return Err(CheckError::Refused(match kube.list(*kind, &[("limit", "1")]).await {
            Ok(_) => continue,
            Err(KubeError::Status { code: 403, .. }) => format!(
                "mesh: the servers may not read {kind} of {version}; run `synod kube install \
                 --mesh {name}` to extend their Role"
            ),
            Err(KubeError::Status { code: 404, .. }) => format!(
                "mesh: the cluster has no {kind} of {version}; install {name}, or run `synod kube \
                 install` with another --mesh"
            ),
            Err(error) => return Err(error.into()),
        }));
    }
    Ok(())
}

fn render_app(installation: &Installation, app: &App) -> Result<Vec<DesiredObject>, CheckError> {
    let mut bodies = render_shared(app, installation).map_err(CheckError::Refused)?;
    for service in app.services.values() {
        let canary = service.rollout.as_ref().map(|_| ServicePart::Canary);
        let own = if service.schedule.is_some() { ServicePart::Run(0) } else { ServicePart::Main };
        for part in [own].into_iter().chain(canary) {
            let values = ServiceValues { part, ..ServiceValues::default() };
            let rendered = render_service(app, service, &values, installation);
            bodies.extend(rendered.map_err(|error| CheckError::Refused(error.to_string()))?);
        }
    }
    let mut objects = BTreeMap::new();
    for object in bodies.into_iter().filter_map(DesiredObject::new) {
        let (kind, name) = object.id.clone();
        let is_duplicate = objects.insert(object.id.clone(), object).is_some();
        if is_duplicate && kind != ObjectKind::PersistentVolumeClaim {
            let message = format!("two parts of the app need a {kind} named {name}; rename one");
            return Err(CheckError::Refused(message));
        }
    }
    Ok(objects.into_values().collect())
}
