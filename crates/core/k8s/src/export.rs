//! Exports an app as objects that run without Synod.

mod automation;
mod routes;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use synod_document::ConfigContent;
use synod_spec::{App, FileSource, ImageSource, Resilience, Service, TemplateSegment};

use crate::check::check_services;
use crate::render::{RenderMode, render};
use crate::shape::{NumericUser, exported_secret, secret_key};
use crate::{Installation, RenderError, ServiceValues, Unsupported, mesh};

pub struct ExportOptions {
    pub configs: BTreeMap<String, ConfigContent>,
    /// The registry, the mesh and the storage settings. Exported objects have no namespace.
    pub cluster: Installation,
    /// The Gateway that the routes attach to: `NAME` or `NAMESPACE/NAME`.
    pub gateway: String,
}

pub struct ExportedApp {
    pub objects: Vec<Value>,
    pub omissions: Vec<Unsupported>,
}

/// Exports everything that has a counterpart, and lists the rest.
///
/// # Errors
/// Fails if a configuration lacks a value that a service refers to.
pub fn export(app: &App, options: &ExportOptions) -> Result<ExportedApp, RenderError> {
    let (mut objects, mut omissions) = (Vec::new(), check_services(app));
    let values = ServiceValues { configs: options.configs.clone(), ..ServiceValues::default() };
    let mut secret_keys = BTreeSet::new();
    for original in app.services.values().filter(|service| service.image().is_some()) {
        let mut service = original.clone();
        let mut omit = |key: &str, remedy: &str| {
            omissions.push(Unsupported::new(format!("service.{}.{key}", original.name), remedy));
        };
        name_image(app, &mut service, options, &mut omit);
        replace_caller_variables(&mut service, &mut omit);
        list_omitted_keys(&service, &mut omit);
        if service.user.take_if(|user| NumericUser::parse(user).is_none()).is_some() {
            omit("user", NumericUser::REMEDY);
        }
        secret_keys.extend(used_secret_keys(&service));
        let mut rendered = render(app, &service, &values, &options.cluster, RenderMode::Export)?;
        let autoscaler = rendered
            .last_mut()
            .and_then(|workload| automation::export(&service, workload, &mut omit));
        for object in rendered.into_iter().chain(autoscaler) {
            // Services that share a volume have the same claim.
            if !objects.contains(&object) {
                objects.push(object);
            }
        }
    }
    for route in app.routes.values() {
        objects.extend(routes::export(app, route, &options.gateway, &mut omissions));
    }
    let (policies, problems) = mesh::render(app, options.cluster.mesh, RenderMode::Export);
    objects.extend(policies);
    omissions.extend(problems);
    for key in secret_keys {
        let remedy = format!("create the Secret {} with the key {key}", exported_secret(app));
        omissions.push(Unsupported::new(format!("secret.{key}"), remedy));
    }
    omissions.extend(omitted_tables(app, options));
    omissions.dedup();
    Ok(ExportedApp { objects, omissions })
}

fn name_image(
    app: &App,
    service: &mut Service,
    options: &ExportOptions,
    omit: &mut impl FnMut(&str, &str),
) {
    let built = format!("{}-{}", app.name, service.name);
    let Some(image) = service.image_mut() else { return };
    let tag = match &image.source {
        ImageSource::Reference(_) => return,
        ImageSource::Dockerfile(build) => build.tag.clone(),
        ImageSource::Archive(_) | ImageSource::Layout { .. } => None,
    };
    let in_registry = options
        .cluster
        .registry
        .as_ref()
        .map(|prefix| format!("{}/{built}", prefix.trim_end_matches('/')));
    // Other services may refer to the tag.
    let name = tag.or(in_registry).unwrap_or(built);
    omit("image", &format!("build the image and push it as {name}"));
    image.source = ImageSource::Reference(name);
}

/// Turns `${env.NAME}` in `env` into a secret, unless it has a default.
fn replace_caller_variables(service: &mut Service, omit: &mut impl FnMut(&str, &str)) {
    for segment in service.env.values_mut().flat_map(|template| &mut template.segments) {
        if let TemplateSegment::Env { name, default: None } = segment {
            *segment = TemplateSegment::Secret { name: format!("env-{name}"), previous: false };
        }
    }
    for segment in service.segments() {
        match segment {
            TemplateSegment::Env { default: None, .. } => {
                omit("run", &format!("{segment} is empty; use [vars] and --var"));
            }
            TemplateSegment::Env { name, .. } => {
                omit("env", &format!("${{env.{name}}} has its default; use [vars] and --var"));
            }
            _ => {}
        }
    }
}

fn list_omitted_keys(service: &Service, omit: &mut impl FnMut(&str, &str)) {
    if !service.needs.is_empty() {
        omit("needs", "Kubernetes starts all workloads at once; the program must retry");
    }
    if !service.env_files.is_empty() {
        omit("env_file", &format!("create the Secret {}-env with its variables", service.name));
    }
    if service.registry_login().is_some() {
        omit("pull.login", "create an image pull Secret, and name it with --pull-secret");
    }
    for key in resilience_keys(&service.resilience) {
        omit(key, "calls go straight to the Service; use a service mesh");
    }
    for port in
        service.ports.iter().filter(|port| port.publish.iter().any(|it| it.ip().is_loopback()))
    {
        omit(
            &format!("ports.{}.publish", port.name),
            "use `kubectl port-forward` for a loopback address",
        );
    }
    for segment in service.segments().filter(|it| matches!(it, TemplateSegment::Route { .. })) {
        omit(
            "env",
            &format!(
                "{segment} has no internal address; Pods must be able to reach the route's host"
            ),
        );
    }
}

fn resilience_keys(resilience: &Resilience) -> impl Iterator<Item = &'static str> {
    let Resilience { retry, deadline, breaker, balance } = resilience;
    set_keys([
        ("balance", balance.is_some()),
        ("breaker", breaker.is_some()),
        ("deadline", deadline.is_some()),
        ("retry", retry.is_some()),
    ])
}

fn set_keys<const N: usize>(keys: [(&'static str, bool); N]) -> impl Iterator<Item = &'static str> {
    keys.into_iter().filter_map(|(key, is_set)| is_set.then_some(key))
}

fn used_secret_keys(service: &Service) -> impl Iterator<Item = String> {
    let in_variables = service.segments().filter_map(|segment| match segment {
        TemplateSegment::Secret { name, previous } => Some(secret_key(name, *previous)),
        _ => None,
    });
    in_variables.chain(service.files.values().filter_map(|source| match source {
        FileSource::Config(_) => None,
        FileSource::Secret { name, previous } => Some(secret_key(name, *previous)),
    }))
}

fn omitted_tables(app: &App, options: &ExportOptions) -> Vec<Unsupported> {
    let App {
        subscriptions,
        sagas,
        schedules,
        configs,
        retention,
        name: _,
        path: _,
        services: _,
        routes: _,
        secrets: _,
        mesh: _,
    } = app;
    let keys = (subscriptions.keys().map(|name| format!("subscription.{name}")))
        .chain(sagas.keys().map(|name| format!("saga.{name}")))
        .chain(schedules.keys().map(|name| format!("schedule.{name}")))
        .chain((*retention != synod_spec::Retention::default()).then(|| "events".to_owned()));
    let foreign = configs.keys().filter(|name| !options.configs.contains_key(*name));
    let remedy = "belongs to another app, so its values are empty; use `file`";
    keys.map(|key| Unsupported::new(key, "needs Synod"))
        .chain(foreign.map(|name| Unsupported::new(format!("config.{name}"), remedy)))
        .collect()
}
