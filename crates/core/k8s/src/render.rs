//! Renders one service.
//!
//! Kubernetes replaces Pods when their template changes. So a template must not depend on the
//! number of instances or on unrelated services, and a change to this module can restart every app.

mod environment;
mod network;
mod pod;
mod probes;
mod storage;
mod values;
mod workload;

use std::collections::BTreeMap;

use serde_json::{Value, json};
use synod_document::ConfigContent;
use synod_spec::{App, Container, Service};

use crate::shape::{service_account, short_hash, workload_kind};
use crate::{Installation, MeshProvider, ObjectKind, ServicePart, names};

pub use environment::service_environment;
pub use network::{render_routes, service_urls};

/// The values that a service refers to. A missing value is rendered as empty, for dry runs.
#[derive(Clone, Default)]
pub struct ServiceValues {
    pub configs: BTreeMap<String, ConfigContent>,
    pub secrets: BTreeMap<String, SecretValue>,
    /// `$SYNOD_TOKEN`.
    pub token: String,
    /// Determines the name of a task's Job, so a new revision runs the task again.
    pub revision: String,
    pub part: ServicePart,
}

#[derive(Clone, Default)]
pub struct SecretValue {
    pub current: Vec<u8>,
    /// Empty outside a rotation.
    pub previous: Vec<u8>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("service.{service}.{key}: {problem}")]
pub struct RenderError {
    service: String,
    key: &'static str,
    problem: String,
}

/// Returns the objects of a service that passed [`check`](crate::check()), in the order in which
/// to apply them. The workload is last.
///
/// # Errors
/// Fails if the image or the user is not resolved, or if a value does not fit its use.
pub fn render_service(
    app: &App,
    service: &Service,
    values: &ServiceValues,
    installation: &Installation,
) -> Result<Vec<Value>, RenderError> {
    render(app, service, values, installation, RenderMode::Managed)
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RenderMode {
    /// The objects run without Synod, and refer to Secrets that the user creates.
    Export,
    Managed,
}

pub(crate) fn render(
    app: &App,
    service: &Service,
    values: &ServiceValues,
    installation: &Installation,
    mode: RenderMode,
) -> Result<Vec<Value>, RenderError> {
    let empty = Container::default();
    let container = service.container.as_deref().unwrap_or(&empty);
    let renderer = ServiceRenderer { app, service, container, values, installation, mode };
    let (sources, mut objects) = renderer.value_sources()?;
    let storage = renderer.storage(&sources);
    let template = renderer.pod_template(&sources, &storage)?;
    objects.extend(renderer.discovery_config_map());
    if values.part == ServicePart::Main {
        objects.extend(renderer.services());
        let account = renderer.account();
        objects.extend(
            account.map(|name| renderer.object(ObjectKind::ServiceAccount, &name, json!({}))),
        );
    }
    objects.extend(storage.claims);
    objects.push(renderer.workload(template, storage.claim_templates));
    objects.iter_mut().for_each(remove_unset);
    Ok(objects)
}

struct ServiceRenderer<'a> {
    app: &'a App,
    service: &'a Service,
    container: &'a Container,
    values: &'a ServiceValues,
    installation: &'a Installation,
    mode: RenderMode,
}

impl ServiceRenderer<'_> {
    /// Returns the labels of the objects, which also select the Pods.
    fn labels(&self) -> Value {
        let mut labels = labels(self.mode, &self.app.name, Some(&self.service.name));
        if let Some(part) = self.values.part.label() {
            labels[names::PART_LABEL] = part.into();
        }
        if self.values.part == ServicePart::Canary {
            // The selectors of the main workload and of the Services must not match these Pods.
            labels["app.kubernetes.io/name"] = self.name().into();
        }
        labels
    }

    /// Returns the name of the workload, which also starts the names of its values.
    fn name(&self) -> String {
        let name = &self.service.name;
        match self.values.part {
            ServicePart::Main => name.clone(),
            ServicePart::Canary => format!("{name}-canary"),
            ServicePart::Run(number) => {
                format!("{name:.47}-{}", short_hash(&[&self.app.name, name, &number.to_string()]))
            }
        }
    }

    fn has_fencing_token(&self) -> bool {
        self.service.singleton
            && self.mode == RenderMode::Managed
            && workload_kind(self.service) == ObjectKind::StatefulSet
    }

    fn object(&self, kind: ObjectKind, name: &str, body: Value) -> Value {
        object(kind, name, &self.labels(), body)
    }

    /// Returns the mesh whose proxy runs in the service's Pods.
    fn sidecar(&self) -> Option<MeshProvider> {
        self.installation.mesh.filter(|provider| provider.has_sidecars() && self.app.mesh.is_some())
    }

    fn account(&self) -> Option<String> {
        self.sidecar().map(|_| service_account(&self.app.name, &self.service.name))
    }

    fn suffixed(&self, suffix: &str) -> String {
        format!("{}-{suffix}", self.name())
    }

    fn error(&self, key: &'static str, problem: impl Into<String>) -> RenderError {
        RenderError { service: self.service.name.clone(), key, problem: problem.into() }
    }
}

/// An export lacks Synod's labels, so that an installation in its namespace does not prune it.
pub(crate) fn labels(mode: RenderMode, app: &str, service: Option<&str>) -> Value {
    let mut labels = json!({ "app.kubernetes.io/part-of": app, "app.kubernetes.io/name": service });
    if mode == RenderMode::Managed {
        labels[names::MANAGED_BY_LABEL] = names::MANAGER.into();
        labels[names::APP_LABEL] = app.into();
        labels[names::SERVICE_LABEL] = service.into();
    }
    labels
}

pub(crate) fn object(kind: ObjectKind, name: &str, labels: &Value, mut body: Value) -> Value {
    body["apiVersion"] = kind.api_version().into();
    body["kind"] = kind.to_string().into();
    body["metadata"] = json!({ "name": name, "labels": labels });
    body
}

/// Removes nulls and empty lists, which the API server would not store.
pub(crate) fn remove_unset(value: &mut Value) {
    match value {
        Value::Array(items) => {
            items.retain(|item| !item.is_null());
            items.iter_mut().for_each(remove_unset);
        }
        Value::Object(fields) => fields.retain(|_, field| {
            remove_unset(field);
            !field.is_null() && !field.as_array().is_some_and(Vec::is_empty)
        }),
        _ => {}
    }
}

/// Keeps the kubelet from expanding `$(NAME)` and `$$` in a variable or an argument.
fn escape(text: &str) -> String {
    text.replace('$', "$$")
}

/// Rounds up, because Kubernetes counts in whole seconds.
fn seconds(duration: std::time::Duration) -> u64 {
    duration.as_secs() + u64::from(duration.subsec_nanos() > 0)
}
