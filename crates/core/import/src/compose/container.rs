//! Converts one compose service, independently of the others.

use synod_compose::{
    ComposeNode, ComposeText, VariableForm, WordSplitting, manifest_duration, manifest_signal,
};

use super::mounts::Mounts;
use super::origin::ContainerOrigin;
use super::ports::ContainerPorts;
use super::{ComposeFile, health, image, keys, program, variables};
use crate::Error;
use crate::draft::{DraftService, ManifestDraft, dns_label};

/// A service as defined in the compose file.
pub(super) struct Container {
    pub(super) name: String,
    pub(super) node: ComposeNode,
    /// The index of its service in the draft.
    pub(super) index: usize,
    /// The port inside the container.
    pub(super) port: Option<u16>,
    pub(super) is_published: bool,
    /// The source directory; `None` for third-party software.
    pub(super) source_dir: Option<String>,
}

impl Container {
    /// Adds the container's service to the draft, preceded by a data initialization task if it
    /// needs one.
    pub(super) fn read(
        compose: &ComposeFile,
        name: &str,
        node: ComposeNode,
        draft: &mut ManifestDraft,
    ) -> Result<Self, Error> {
        let mut service = draft.new_service(name, ".");
        import_settings(compose, &node, &mut service);
        let origin = ContainerOrigin::read(compose, &node);
        let mut mounts =
            Mounts::read(compose, &node, origin.dir.as_deref(), origin.workdir.as_deref());
        let ports = ContainerPorts::read(&node, &origin.stage);
        origin.import_env(&mut service);
        import_environment(compose, &node, &mut service);
        report_variables(&node, &mut service);
        for variable in compose.model.env_file_differences(name, &node) {
            let problem = format!("Compose reads {variable} of its env file differently");
            service
                .add_issue(problem, "put the intended value in single quotes, or set it in `env`");
        }
        let (port, source_dir) = match image::KnownServer::for_image(&origin.stage.base) {
            Some(server) => {
                if let Some(file) = &origin.dockerfile {
                    let problem =
                        format!("the changes that {file} makes to the image are not carried over");
                    service.add_issue(
                        problem,
                        "install or configure the same for this machine's server",
                    );
                }
                (Some(server.configure(compose, &node, &mut mounts, &mut service, draft)), None)
            }
            None => {
                let serving_mode =
                    program::configure(compose, &node, &origin, &mut mounts, &mut service)?;
                let port =
                    ports.assign(compose, &origin, serving_mode, &mut service, &draft.services);
                health::import(&node, port, &mut service);
                (port, origin.dir.clone())
            }
        };
        if service.run.is_some() {
            mounts.report(&mut service);
        }
        match node.get_text("deploy.restart_policy.condition").or(node.get_text("restart")) {
            _ if !service.ports.is_empty() => {}
            Some("always" | "any" | "unless-stopped") => {}
            Some("no" | "none") => {
                service.is_task = true;
                service.comment("A task, since it has no port and is not restarted.");
            }
            _ => service.may_finish = true,
        }
        keys::report(&node, &mut service);
        let (name, index, is_published) =
            (name.to_owned(), draft.services.len(), ports.is_published);
        draft.services.push(service);
        Ok(Self { name, node, index, port, is_published, source_dir })
    }

    /// Returns the container's dependencies, each with its condition.
    pub(super) fn dependencies(&self) -> Vec<(&str, Option<&str>)> {
        let depends_on = self.node.get_entries("depends_on").iter();
        let with_conditions = depends_on.map(|(name, node)| (&**name, node.get_text("condition")));
        let names =
            self.node.get_texts("links").into_iter().filter_map(|link| link.split(':').next());
        with_conditions.chain(names.map(|name| (name, None))).collect()
    }

    /// Returns the aliases that this container's `links` define for `other`.
    pub(super) fn aliases_of(&self, other: &str) -> impl Iterator<Item = &str> {
        let links =
            self.node.get_items("links").iter().filter_map(|link| link.text()?.split_once(':'));
        links
            .filter(move |(name, alias)| *name == other && !alias.is_empty())
            .map(|(_, alias)| alias)
    }

    /// Returns the host names by which other containers reach this one.
    pub(super) fn hosts(&self) -> impl Iterator<Item = &str> {
        let explicit_names =
            ["container_name", "hostname"].into_iter().filter_map(|key| self.node.get_text(key));
        let networks = self.node.get("networks").map(ComposeNode::entries).unwrap_or_default();
        let aliases = networks.iter().flat_map(|(_, network)| network.get_items("aliases"));
        let all = [self.name.as_str()]
            .into_iter()
            .chain(explicit_names)
            .chain(aliases.filter_map(ComposeNode::text));
        all.filter(|host| !host.is_empty() && *host != "localhost")
    }
}

/// Copies the keys that have direct manifest equivalents.
fn import_settings(compose: &ComposeFile, node: &ComposeNode, service: &mut DraftService) {
    let replicas = node.get_text("deploy.replicas").or(node.get_text("scale"));
    match replicas.and_then(|count| count.parse::<u16>().ok()) {
        Some(0) => service.disable("it has 0 replicas", "uncomment it to run it"),
        Some(count @ 2..=1000) => service.instances = Some(count),
        _ => {}
    }
    service.profiles =
        node.get_items("profiles").iter().filter_map(ComposeNode::text).map(dns_label).collect();
    service.profiles.sort();
    service.profiles.dedup();
    service.stop_signal = node.get_text("stop_signal").map(manifest_signal);
    let grace = node.get_text("stop_grace_period");
    service.stop_grace =
        grace.map(|text| manifest_duration(text).unwrap_or_else(|| text.to_owned()));
    for file in node.get_items("env_file") {
        let Some(path) = file.get_text("path") else { continue };
        if compose.project.has(path) {
            service.env_files.push(path.to_owned());
        } else if file.get_text("required") != Some("false") {
            let problem = format!("its env file {path} does not exist");
            service.add_issue(problem, "create the file, and name it in `env_file`");
        }
    }
}

fn import_environment(compose: &ComposeFile, node: &ComposeNode, service: &mut DraftService) {
    // Env files override the Dockerfile's `ENV`.
    for file in service.env_files.clone() {
        let file_variables =
            variables::parse_file(&compose.project.text(&file).unwrap_or_default());
        service.env.retain(|(name, _)| !file_variables.contains_key(name));
    }
    for (name, value) in node.get_entries("environment") {
        match value.interpolated() {
            Some(value) => service.set_env(name, variables::template(value)),
            None if compose.variable(name).is_some() => {
                service.set_env(name, format!("${{env.{name}}}"));
            }
            // Every instance inherits the variables of the shell.
            None => {}
        }
    }
}

/// Reports variables that a manifest substitutes differently from Compose.
fn report_variables(node: &ComposeNode, service: &mut DraftService) {
    let keys = ["command", "entrypoint", "environment"].into_iter().filter_map(|key| node.get(key));
    for value in keys.flat_map(ComposeNode::scalars) {
        let used = value.interpolated().into_iter().flat_map(ComposeText::variables);
        for (name, _) in used.filter(|(_, form)| *form == VariableForm::Evaluated) {
            let problem = format!(
                "a manifest can't express a value conditional on {name} ({})",
                value.location()
            );
            service.add_issue(problem, "check the value, which was chosen from the current .env");
        }
    }
    // Compose splits a command after substitution, whereas a reference is always one word.
    let split = |splitting| node.get("command")?.words(splitting);
    let Some((exact, kept)) = split(WordSplitting::Exact).zip(split(WordSplitting::KeepVariables))
    else {
        return;
    };
    for name in exact.evaluated.iter().filter(|name| !kept.evaluated.contains(name)) {
        let problem = format!(
            "${{{name}}} in its command becomes exactly one argument, even if it is empty or has \
             spaces"
        );
        service.add_issue(problem, "write the arguments out in `run`");
    }
    if kept.is_truncated {
        service.add_issue(
            "its command ends at the first shell operator, as in Compose",
            "use `sh -c` in `run`",
        );
    }
}
