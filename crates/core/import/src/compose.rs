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

use synod_yaml::{YamlNode, YamlValue};

use crate::draft::{DraftService, ImportIssue, ManifestDraft, dns_label};
use crate::project::Project;
use crate::{Error, path};
use container::Container;
use variables::ComposeVariables;

/// A parsed compose file, with its project and variables.
struct ComposeFile<'a> {
    project: &'a dyn Project,
    file: &'a str,
    root: &'a YamlNode,
    variables: ComposeVariables,
}

pub(crate) fn read(
    project: &dyn Project,
    file: &str,
    text: &str,
    draft: &mut ManifestDraft,
) -> Result<(), Error> {
    let malformed = |(line, message)| Error::Malformed { file: file.to_owned(), line, message };
    let root = YamlNode::parse(text).map_err(malformed)?;
    let services = root.get("services").map(YamlNode::entries).unwrap_or_default();
    if services.is_empty() {
        let message = "has no `services`; if it uses `include`, name an included file".to_owned();
        return Err(malformed((root.line, message)));
    }
    let variables = ComposeVariables::load(project, path::parent(file));
    let compose = ComposeFile { project, file, root: &root, variables };
    if let Some(name) = root.get_text("name") {
        draft.app = dns_label(&compose.variables.resolve(name));
    }
    draft.issues = compose.unread_file_issues();
    let mut containers = Vec::new();
    for (name, node) in services {
        containers.push(Container::read(
            &compose,
            name,
            resolve_extends(node, services, 0),
            draft,
        )?);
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
    fn location(&self, node: &YamlNode) -> String {
        format!("{}:{}", self.file, node.line)
    }

    /// Resolves a path in the compose file, relative to the project root.
    fn path(&self, text: &str) -> String {
        path::join(path::parent(self.file), &self.variables.resolve(text))
    }

    /// Returns a service's variables: its env files, overridden by its `env`.
    fn environment(&self, service: &DraftService) -> BTreeMap<String, String> {
        let texts = service.env_files.iter().filter_map(|file| self.project.text(file));
        texts.flat_map(|text| variables::parse_file(&text)).chain(service.env.clone()).collect()
    }

    /// Reports files that Compose would read but the import does not.
    fn unread_file_issues(&self) -> Vec<ImportIssue> {
        let issue = |name: String, remedy: &str| ImportIssue {
            subject: self.file.to_owned(),
            problem: format!("{name} is not read"),
            remedy: remedy.to_owned(),
        };
        let stem = self.file.rsplit_once('.').map_or(self.file, |(stem, _)| stem);
        let overrides = ["yaml", "yml"].map(|extension| format!("{stem}.override.{extension}"));
        let overrides = overrides.into_iter().filter(|file| self.project.has(file));
        let included =
            self.root.get("include").map(|node| format!("`include` ({})", self.location(node)));
        let merge_remedy = "save the output of `docker compose config --no-interpolate`, and give that file to \
                     `synod init --force --from`";
        let dotenv =
            Some(self.path(".env")).filter(|file| file != ".env" && self.project.has(file));
        let link_remedy =
            "`synod up` reads the .env beside app.toml; move the file there, or link to it";
        let others = overrides.chain(included).map(|name| issue(name, merge_remedy));
        others.chain(dotenv.map(|file| issue(file, link_remedy))).collect()
    }
}

/// Merges in the service that `node` extends, if that is in the same file.
fn resolve_extends(node: &YamlNode, services: &[(String, YamlNode)], depth: usize) -> YamlNode {
    let base = node.get("extends").filter(|extends| extends.get("file").is_none());
    let base = base.and_then(|extends| extends.text().or(extends.get_text("service")));
    let base = services.iter().find(|(name, _)| Some(name.as_str()) == base);
    let Some((_, base)) = base.filter(|_| depth < services.len()) else { return node.clone() };
    let mut entries = resolve_extends(base, services, depth + 1).entries().to_vec();
    for (key, own_value) in node.entries().iter().filter(|(key, _)| key != "extends") {
        let inherited = entries.iter().position(|(inherited_key, _)| inherited_key == key);
        let inherited = inherited.map(|index| entries.remove(index).1);
        let is_appended =
            ["env_file", "environment", "expose", "ports", "volumes"].contains(&&**key);
        let value = match inherited.filter(|_| is_appended && !own_value.overrides_inherited()) {
            Some(inherited) => YamlValue::List([inherited.items(), own_value.items()].concat()),
            None => own_value.value.clone(),
        };
        entries.push((key.clone(), YamlNode { value, ..own_value.clone() }));
    }
    YamlNode { value: YamlValue::Map(entries), ..node.clone() }
}

/// Enables the services of the profiles in `COMPOSE_PROFILES` unconditionally. Enables all services
/// if none would run otherwise.
fn choose_profiles(compose: &ComposeFile, services: &mut [DraftService]) {
    let active_profiles: Vec<String> = compose
        .variables
        .get("COMPOSE_PROFILES")
        .iter()
        .flat_map(|list| list.split(','))
        .map(dns_label)
        .collect();
    let runs = |service: &DraftService| {
        service.profiles.is_empty()
            || service.profiles.iter().any(|profile| active_profiles.contains(profile))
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
