//! Writes one object without touching those of other owners.

use http::Method;
use serde_json::Value;
use synod_k8s::{ObjectKind, names};
use synod_kube::{KubeClient, KubeError, WriteMode};

use crate::meta::{Meta, items, one_line};
use crate::object::DesiredObject;

#[derive(Clone, Debug, thiserror::Error)]
pub enum CheckError {
    /// The manifest or the namespace must change.
    #[error("{0}")]
    Refused(String),
    /// A retry may succeed.
    #[error(transparent)]
    Unavailable(#[from] KubeError),
}

/// Applies an object. If that would change an immutable field, deletes the existing object instead,
/// so that the next apply succeeds. An existing claim is never changed.
pub(crate) async fn apply_object(
    kube: &KubeClient,
    desired: &DesiredObject,
    mode: WriteMode,
) -> Result<(), CheckError> {
    let (kind, name) = &desired.id;
    let result = match kube.get(*kind, name).await? {
        Some(existing) => {
            check_owner(desired, &existing)?;
            update(kube, desired, &existing, mode).await
        }
        None if *kind == ObjectKind::PersistentVolumeClaim => create(kube, desired, mode).await,
        None => kube.apply(*kind, &desired.body, mode).await.map(drop),
    };
    result.map_err(|error| match error {
        KubeError::Status { code: 400 | 403 | 413 | 422, message } => {
            CheckError::Refused(one_line(&format!("Kubernetes refuses {kind} {name}: {message}")))
        }
        error => error.into(),
    })
}

/// Creates an object without the right to patch it.
async fn create(kube: &KubeClient, new: &DesiredObject, mode: WriteMode) -> Result<(), KubeError> {
    let query = (mode == WriteMode::DryRun).then_some(("dryRun", "All"));
    let path = kube.collection_path(new.id.0);
    kube.request(Method::POST, &path, query.as_slice(), Some(&new.body)).await.map(drop)
}

fn check_owner(desired: &DesiredObject, existing: &Value) -> Result<(), CheckError> {
    let is_managed = existing["metadata"]["labels"][names::MANAGED_BY_LABEL] == names::MANAGER;
    let owner = match Meta::read(existing).owner.app {
        _ if !is_managed => "is not managed by Synod".to_owned(),
        app if app == Meta::read(&desired.body).owner.app => return Ok(()),
        app if app.is_empty() => "belongs to Synod itself".to_owned(),
        app => format!("belongs to app {app}"),
    };
    let (kind, name) = &desired.id;
    Err(CheckError::Refused(format!(
        "{kind} {name} already exists and {owner}; choose another name in the manifest, or use \
         another namespace"
    )))
}

async fn update(
    kube: &KubeClient,
    desired: &DesiredObject,
    existing: &Value,
    mode: WriteMode,
) -> Result<(), KubeError> {
    let (kind, Meta { name, uid, is_terminating, owner, .. }) =
        (desired.id.0, Meta::read(existing));
    if is_terminating && mode == WriteMode::Persist {
        let message = format!("{kind} {name} is still being deleted");
        return Err(KubeError::Status { code: 409, message });
    }
    // Replacing the Job of a run would repeat the run.
    let is_run = kind == ObjectKind::Job && owner.part.run_number().is_some();
    if kind == ObjectKind::PersistentVolumeClaim || is_run {
        return Ok(());
    }
    let mut body = desired.body.clone();
    // The uid makes the apply fail if another object has taken the name since the check.
    body["metadata"]["uid"] = uid.clone().into();
    keep_claim_templates(&mut body, existing);
    // The API server would silently keep a Service headless.
    let is_headless = |service: &Value| service["spec"]["clusterIP"] == "None";
    if is_headless(&body) == is_headless(existing) {
        match kube.apply(kind, &body, mode).await {
            Err(KubeError::Status { code: 422, message }) if is_about_immutability(&message) => {}
            result => return result.map(drop),
        }
    }
    // Nothing is deleted for a replacement that is invalid.
    let mut replacement = desired.body.clone();
    replacement["metadata"]["name"] = "synod-dry-run".into();
    kube.apply(kind, &replacement, WriteMode::DryRun).await?;
    if mode == WriteMode::Persist {
        tracing::info!(%kind, name, "replacing an object, because an immutable field changed");
        kube.delete(kind, &name, &uid).await?;
    }
    Ok(())
}

fn is_about_immutability(message: &str) -> bool {
    ["is immutable", "may not change once set", "updates to statefulset spec"]
        .iter()
        .any(|phrase| message.contains(phrase))
}

/// Keeps the size and class of a `StatefulSet`'s claims when the installation's defaults change.
fn keep_claim_templates(body: &mut Value, existing: &Value) {
    let templates = body.pointer_mut("/spec/volumeClaimTemplates").and_then(Value::as_array_mut);
    for new in templates.into_iter().flatten() {
        let mut existing = items(&existing["spec"]["volumeClaimTemplates"]).iter();
        if let Some(old) = existing.find(|old| old["metadata"]["name"] == new["metadata"]["name"]) {
            new["spec"].clone_from(&old["spec"]);
        }
    }
}
