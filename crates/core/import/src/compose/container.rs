//! Converts one compose service, independently of the others.

use synod_yaml::{YamlNode, YamlValue};

use super::mounts::Mounts;
use super::origin::ContainerOrigin;
use super::ports::ContainerPorts;
use super::{ComposeFile, health, image, keys, program, variables};
use crate::Error;
use crate::draft::{DraftService, ManifestDraft, dns_label};

/// A service as defined in the compose file.
pub(super) struct Container {
    pub(super) name: String,
    pub(super) node: YamlNode,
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
        node: YamlNode,
        draft: &mut ManifestDraft,
    ) -> Result<Self, Error> {
        let mut service = draft.new_service(name, ".");
        import_settings(compose, &node, &mut service);
        let origin = ContainerOrigin::read(compose, &node);
        let mut mounts =
            Mounts::read(compose, &node, origin.dir.as_deref(), origin.workdir.as_deref());
        let ports = ContainerPorts::read(compose, &node, &origin.stage);
        origin.import_env(&mut service);
        import_environment(compose, &node, &mut service);
        report_variables(compose, &node, &mut service);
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
                health::import(compose, &node, &mut service);
                (port, origin.dir.clone())
            }
        };
        if service.run.is_some() {
            mounts.report(&mut service);
        }
        if node.get_text("restart") == Some("no") && service.ports.is_empty() {
            service.is_task = true;
            service.comment("A task, since it has no port and is not restarted.");
        }
        keys::report(compose, &node, &mut service);
        let (name, index, is_published) =
            (name.to_owned(), draft.services.len(), ports.is_published);
        draft.services.push(service);
        Ok(Self { name, node, index, port, is_published, source_dir })
    }

    /// Returns the container's dependencies, each with its condition.
    pub(super) fn dependencies(&self) -> Vec<(&str, Option<&str>)> {
        let depends_on = self.node.get("depends_on");
        let with_conditions = depends_on.iter().flat_map(|node| node.entries());
        let with_conditions =
            with_conditions.map(|(name, node)| (&**name, node.get_text("condition")));
        let listed = ["depends_on", "links"].into_iter().flat_map(|key| self.node.get_items(key));
        let names = listed.filter_map(|node| node.text()?.split(':').next());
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
        let networks = self.node.get("networks").map(YamlNode::entries).unwrap_or_default();
        let aliases = networks.iter().flat_map(|(_, network)| network.get_items("aliases"));
        let all = [self.name.as_str()]
            .into_iter()
            .chain(explicit_names)
            .chain(aliases.filter_map(YamlNode::text));
        all.filter(|host| !host.is_empty() && *host != "localhost")
    }
}

/// Copies the keys that have direct manifest equivalents.
fn import_settings(compose: &ComposeFile, node: &YamlNode, service: &mut DraftService) {
    let resolved = |node: Option<&YamlNode>| Some(compose.variables.resolve(node?.text()?));
    let replicas =
        node.get("deploy").and_then(|deploy| deploy.get("replicas")).or(node.get("scale"));
    match resolved(replicas).and_then(|count| count.parse::<u16>().ok()) {
        Some(0) => service.disable("it has 0 replicas", "uncomment it to run it"),
        Some(count @ 2..=1000) => service.instances = Some(count),
        _ => {}
    }
    service.profiles =
        node.get_items("profiles").iter().filter_map(YamlNode::text).map(dns_label).collect();
    service.profiles.sort();
    service.profiles.dedup();
    let signal = resolved(node.get("stop_signal"));
    service.stop_signal = signal.map(|signal| signal.trim_start_matches("SIG").to_owned());
    service.stop_grace = resolved(node.get("stop_grace_period"));
    for file in node.get_items("env_file") {
        let Some(path) = file.text().or(file.get_text("path")) else { continue };
        let path = compose.path(path);
        if compose.project.has(&path) {
            service.env_files.push(path);
        } else if file.get_text("required") != Some("false") {
            let problem = format!("its env file {path} does not exist");
            service.add_issue(problem, "create the file, and name it in `env_file`");
        }
    }
}

fn import_environment(compose: &ComposeFile, node: &YamlNode, service: &mut DraftService) {
    // Env files override the Dockerfile's `ENV`.
    for file in service.env_files.clone() {
        let file_variables =
            variables::parse_file(&compose.project.text(&file).unwrap_or_default());
        service.env.retain(|(name, _)| !file_variables.contains_key(name));
    }
    for item in node.get_items("environment") {
        let pairs: Vec<(&str, Option<&str>)> = match &item.value {
            YamlValue::Text(text) => {
                vec![text.split_once('=').map_or((text, None), |(name, value)| (name, Some(value)))]
            }
            _ => item.entries().iter().map(|(name, node)| (&**name, node.text())).collect(),
        };
        for (name, value) in pairs {
            match value {
                Some(value) => service.set_env(name, compose.variables.template(value)),
                None if compose.variables.get(name).is_some() => {
                    service.set_env(name, format!("${{env.{name}}}"));
                }
                // Every instance inherits the variables of the shell.
                None => {}
            }
        }
    }
}

/// Reports variables that a manifest substitutes differently from Compose.
fn report_variables(compose: &ComposeFile, node: &YamlNode, service: &mut DraftService) {
    let items =
        ["command", "entrypoint", "environment"].into_iter().flat_map(|key| node.get_items(key));
    let values = items.flat_map(|item| item.entries().iter().map(|(_, value)| value).chain([item]));
    for value in values {
        for name in variables::unsupported_conditionals(value.text().unwrap_or_default()) {
            let problem = format!(
                "a manifest can't express a value conditional on {name} ({})",
                compose.location(value)
            );
            service.add_issue(problem, "check the value, which was chosen from the current .env");
        }
    }
    // Compose splits a command after substitution, whereas a reference is always one word.
    let line = node.get_text("command").unwrap_or_default();
    for word in shlex::split(line).unwrap_or_default().iter().filter(|word| !word.contains(' ')) {
        let value = compose.variables.resolve(word);
        if variables::contains_variable(word) && (value.is_empty() || value.contains(' ')) {
            let problem = format!(
                "{word} in its command becomes exactly one argument, even if it is empty or \
                     has spaces"
            );
            service.add_issue(problem, "write the arguments out in `run`");
        }
    }
}
