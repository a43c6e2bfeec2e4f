//! Imports a compose file, converting its containers to processes.
//!
//! First, `container` gives each service its command and ports. Then the services are linked:
//! `depends_on` becomes `needs`, and `hosts` replaces container names with address references.

mod container;
mod health;
mod hosts;
mod image;
mod keys;
mod mounts;
mod origin;
mod ports;
mod postgres;
mod program;
mod steps;
mod variables;

use std::collections::BTreeMap;

use synod_compose::{ComposeError, ComposeFiles, ComposeHost, ComposeProject};

use crate::draft::{DraftService, ImportIssue, ManifestDraft, dns_label};
use crate::project::Project;
use crate::{Error, path};
use container::Container;

/// A merged compose project, and the files around it.
struct ComposeFile<'a> {
    project: &'a dyn Project,
    model: ComposeProject<'a>,
}

impl ComposeFiles for &dyn Project {
    fn text(&self, path: &str) -> Option<String> {
        Project::text(*self, path)
    }

    fn exists(&self, path: &str) -> bool {
        self.has(path)
    }
}

pub(crate) fn read(
    project: &dyn Project,
    file: &str,
    draft: &mut ManifestDraft,
) -> Result<(), Error> {
    // The manifest must not depend on the caller's variables.
    let host =
        ComposeHost { files: &project, root: &project.root(), environment: &BTreeMap::new() };
    let model = ComposeProject::load(host, file)
        .map_err(|ComposeError { file, line, message }| Error::Malformed { file, line, message })?;
    if let Some(name) = &model.declared_name {
        draft.app = dns_label(name);
    }
    let compose = ComposeFile { project, model };
    draft.issues = compose.file_issues(file);
    let mut containers = Vec::new();
    for (name, node) in compose.model.services() {
        containers.push(Container::read(&compose, name, node.clone(), draft)?);
    }
    choose_profiles(&compose, &mut draft.services);
    for container in &containers {
        add_needs(container, &containers, &mut draft.services);
    }
    hosts::replace(&compose, &containers, &mut draft.services);
    draft.route_target = pick_route_target(&containers, &draft.services);
    Ok(())
}

impl ComposeFile<'_> {
    /// Returns a variable of `.env`, unless it is empty.
    fn variable(&self, name: &str) -> Option<&str> {
        self.model.variables.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// Returns a service's variables: its env files, overridden by its `env`.
    fn environment(&self, service: &DraftService) -> BTreeMap<String, String> {
        let texts = service.env_files.iter().filter_map(|file| self.project.text(file));
        texts.flat_map(|text| variables::parse_file(&text)).chain(service.env.clone()).collect()
    }

    /// Reports the parts of the project that are not read.
    fn file_issues(&self, file: &str) -> Vec<ImportIssue> {
        let issue = |problem, remedy: &str| ImportIssue {
            subject: file.to_owned(),
            problem,
            remedy: remedy.to_owned(),
        };
        let errors = self.model.errors.iter().map(|error| {
            issue(format!("{}:{} is not read", error.file, error.line), &error.message)
        });
        let dotenv = Some(path::join(path::parent(file), ".env"))
            .filter(|file| file != ".env" && self.project.has(file));
        let remedy =
            "`synod up` reads the .env beside app.toml; move the file there, or link to it";
        errors.chain(dotenv.map(|file| issue(format!("{file} is not read"), remedy))).collect()
    }
}

/// Enables the services of the profiles in `COMPOSE_PROFILES` unconditionally. Enables all services
/// if none would run otherwise.
fn choose_profiles(compose: &ComposeFile, services: &mut [DraftService]) {
    let active = compose.model.active_profiles(None);
    let runs = |service: &DraftService| {
        service.profiles.is_empty()
            || active.iter().any(|name| *name == "*" || service.profiles.contains(&dns_label(name)))
    };
    let none_runs = !services.iter().any(|service| runs(service) && !service.is_disabled);
    for service in services.iter_mut().filter(|service| !service.profiles.is_empty()) {
        if none_runs || runs(service) {
            service.comment(format!(
                "Always runs; compose has it in profile {}.",
                service.profiles.join(", ")
            ));
            service.profiles.clear();
        } else {
            service.comment(format!("Runs with `synod up --profile {}`.", service.profiles[0]));
        }
    }
}

/// Turns `depends_on` into `needs`.
fn add_needs(container: &Container, containers: &[Container], services: &mut [DraftService]) {
    for (name, condition) in container.dependencies() {
        let Some(other) = containers.iter().find(|other| other.name == name) else {
            let problem = format!("it depends on `{name}`, which is not in the file");
            services[container.index]
                .add_issue(problem, "add that service, and name it in `needs`");
            continue;
        };
        let needed = &mut services[other.index];
        if condition == Some("service_completed_successfully") && !needed.is_task {
            needed.is_task = true;
            needed.comment(format!("A task, since {} waits for it to finish.", container.name));
        }
        let need = needed.name.clone();
        let needs = &mut services[container.index].needs;
        if !needs.contains(&need) {
            needs.push(need);
        }
    }
}

/// Picks the target of the default route: the first service with a published port. If that is a
/// proxy that can't run, picks a service that the proxy depends on.
fn pick_route_target(containers: &[Container], services: &[DraftService]) -> Option<String> {
    let published = || containers.iter().filter(|container| container.is_published);
    let backends = published()
        .flat_map(Container::dependencies)
        .filter_map(|(name, _)| containers.iter().find(|container| container.name == name));
    let mut candidates = published().chain(backends).map(|container| &services[container.index]);
    candidates.find(|service| service.is_routable()).map(|service| service.name.clone())
}
