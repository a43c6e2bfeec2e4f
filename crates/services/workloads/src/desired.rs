//! Renders a job with its configurations and secrets.

use std::sync::Arc;

use serde_json::{Value, json};
use synod_config::ConfigStore;
use synod_jobs::Versioned;
use synod_k8s::{
    Installation, SecretValue, ServicePart, ServiceValues, port_numbers, render_mesh,
    render_routes, render_service,
};
use synod_placement::Job;
use synod_registry::RegisteredPort;
use synod_secrets::{SecretStore, ServiceTokenKey};
use synod_spec::App;
use synod_store::Store;

use crate::object::DesiredObject;
use crate::part::part_job;
use crate::stamp::{PodStamp, STAMP_ANNOTATION, digest};

pub(crate) type RenderError = Box<dyn std::error::Error + Send + Sync>;

pub(crate) async fn fetch_values(
    store: &dyn Store,
    configs: &ConfigStore,
    secrets: &SecretStore,
    stored: &Versioned<Job>,
    part: ServicePart,
) -> Result<ServiceValues, RenderError> {
    let job = part_job(&stored.value, part);
    let key = ServiceTokenKey::load(store, secrets).await?;
    let token = key.token(&job.app, &job.spec.name, stored.created);
    let mut values = ServiceValues { token, part, ..ServiceValues::default() };
    for (name, bound) in &job.bindings.configs {
        let config = configs.get(&bound.app, &bound.name, Some(bound.version)).await?;
        values.configs.insert(name.clone(), config.content);
    }
    for (name, bound) in &job.bindings.secrets {
        let current = secrets.reveal(&job.app, name, bound.version).await?.as_bytes().to_vec();
        let previous = match bound.previous {
            Some(version) => secrets.reveal(&job.app, name, version).await?.as_bytes().to_vec(),
            None => Vec::new(),
        };
        values.secrets.insert(name.clone(), SecretValue { current, previous });
    }
    Ok(values)
}

/// Returns the objects that belong to no service, or a line for each key that the mesh lacks.
pub(crate) fn render_shared(app: &App, installation: &Installation) -> Result<Vec<Value>, String> {
    let mut bodies = render_mesh(app, installation).map_err(|problems| {
        Vec::from_iter(problems.iter().map(ToString::to_string)).join("\n  ")
    })?;
    bodies.extend(render_routes(app, installation));
    Ok(bodies)
}

/// Renders the part of `whole` that `values` belong to.
pub(crate) fn render_job(
    app: &App,
    whole: &Job,
    mut values: ServiceValues,
    installation: &Installation,
) -> Result<Vec<Arc<DesiredObject>>, RenderError> {
    let job = &*part_job(whole, values.part);
    values.revision = format!("{}-{}", job.version, job.restart_nonce);
    let mut bodies = render_service(app, &job.spec, &values, installation)?;
    if let Some(template) = bodies.last_mut().and_then(|last| last.pointer_mut("/spec/template")) {
        stamp(template, job);
    }
    if job.spec.schedule.is_some() {
        // Each run has its own Job and values.
        bodies.retain(|body| body["kind"] == "ServiceAccount");
    }
    if values.part == ServicePart::Main && whole.stable.is_some() {
        // Callers already have the new release's addresses.
        let mut added = render_service(app, &whole.spec, &ServiceValues::default(), installation)?;
        added.retain(|new| {
            new["kind"] == "Service"
                && !bodies
                    .iter()
                    .any(|old| old["kind"] == "Service" && old["metadata"] == new["metadata"])
        });
        bodies.splice(..0, added);
    }
    Ok(to_objects(bodies))
}

pub(crate) fn to_objects(bodies: Vec<Value>) -> Vec<Arc<DesiredObject>> {
    bodies.into_iter().filter_map(DesiredObject::new).map(Arc::new).collect()
}

fn stamp(template: &mut Value, job: &Job) {
    let numbers = port_numbers(&job.spec);
    let ports = job.spec.ports.iter().filter_map(|port| {
        let number = *numbers.get(&port.name)?;
        Some((port.name.clone(), RegisteredPort { number, protocol: port.protocol }))
    });
    let stamp = PodStamp {
        version: job.version.clone(),
        restart_nonce: job.restart_nonce,
        template: digest(template),
        ports: ports.collect(),
    };
    template["metadata"]["annotations"][STAMP_ANNOTATION] = json!(stamp).to_string().into();
}
