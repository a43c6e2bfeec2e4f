//! Finds a container's ports, and assigns a port to its process.

use synod_compose::ComposeNode;

use super::origin::ContainerOrigin;
use super::{ComposeFile, health};
use crate::command::{INSTANCE_PORT, RunCommand, regex};
use crate::dockerfile::DockerStage;
use crate::draft::{DraftPort, DraftService};
use crate::listen_port::ListenPort;
use crate::stack::ServingMode;

pub(super) struct ContainerPorts {
    /// The ports inside the container, each with the location that declares it.
    ports: Vec<(u16, String)>,
    pub(super) is_published: bool,
}

impl ContainerPorts {
    pub(super) fn read(node: &ComposeNode, stage: &DockerStage) -> Self {
        let port = |item: &ComposeNode| {
            let text = item.text().or(item.get_text("target"))?;
            let inner = text.trim_end_matches("/tcp").split('-').next()?;
            Some((inner.parse().ok()?, item.location()))
        };
        let listed = ["ports", "expose"].into_iter().flat_map(|key| node.get_items(key));
        let mut ports: Vec<(u16, String)> = listed
            .filter(|item| item.get_text("protocol") != Some("udp"))
            .filter_map(port)
            .collect();
        if ports.is_empty() {
            ports.extend(health::port(node).map(|(port, test)| (port, test.location())));
        }
        if ports.is_empty() {
            ports.extend(stage.exposed.iter().map(|port| (*port, "EXPOSE".to_owned())));
        }
        Self { ports, is_published: !node.get_items("ports").is_empty() }
    }

    /// Assigns the service a port if it listens on one, and returns the container's port.
    pub(super) fn assign(
        &self,
        compose: &ComposeFile,
        origin: &ContainerOrigin,
        serving_mode: ServingMode,
        service: &mut DraftService,
        others: &[DraftService],
    ) -> Option<u16> {
        let first = self.ports.first();
        if service.run.is_none() {
            service.ports.extend(first.map(|_| DraftPort::AUTO));
            return first.map(|(port, _)| *port);
        }
        let sources = origin.dir.as_ref().map(|dir| compose.project.sources(dir));
        let detected_port = ListenPort::detect(&sources.unwrap_or_default());
        // A worker often shares its server's Dockerfile and only overrides the command, so `EXPOSE`
        // alone does not show that it listens.
        let is_declared = first.is_some_and(|(_, location)| location != "EXPOSE");
        bind_to_loopback(service);
        let passes_port = first.is_some_and(|(port, _)| rewrite_port(*port, service))
            || serving_mode == ServingMode::InstancePort
            || service.run.as_ref().is_some_and(RunCommand::uses_instance_port);
        let may_serve = is_declared || passes_port || !origin.has_own_command;
        let listen_port = match (first, detected_port) {
            _ if !may_serve => return None,
            _ if passes_port => ListenPort::Variable,
            (None, ListenPort::Unknown) if serving_mode == ServingMode::NotDetected => return None,
            (Some((port, location)), ListenPort::Unknown) if !reads_port(service) => {
                ListenPort::Fixed(*port, location.clone())
            }
            (Some(_), ListenPort::Unknown) => ListenPort::Variable,
            (_, detected_port) => detected_port,
        };
        listen_port.assign(service, others);
        self.note_extra_ports(service);
        let fixed = if let ListenPort::Fixed(port, _) = listen_port { Some(port) } else { None };
        let variable = service.env("PORT").and_then(|port| port.parse().ok());
        if fixed.is_none() {
            service.env.retain(|(name, _)| name != "PORT");
        }
        first.map(|(port, _)| *port).or(fixed).or(variable)
    }

    fn note_extra_ports(&self, service: &mut DraftService) {
        let first = self.ports.first().map(|(port, _)| *port);
        for (port, location) in self.ports.iter().filter(|(port, _)| Some(*port) != first) {
            service.comment(format!(
                "Its port {port} ({location}) is open on this machine if it listens there. Add it to \
                 `ports` if other services use it."
            ));
        }
    }
}

/// Returns whether the service sets `PORT`, or runs a package script, which usually reads it.
fn reads_port(service: &DraftService) -> bool {
    let program = service.run.as_ref().and_then(RunCommand::program);
    service.env("PORT").is_some()
        || program.is_some_and(|name| ["npm", "pnpm", "yarn"].contains(&name))
}

/// Replaces `port` with the instance's port in the command and variables. Returns whether anything
/// changed.
fn rewrite_port(port: u16, service: &mut DraftService) -> bool {
    let local_host = r"127\.0\.0\.1|localhost|\[::\]|\*|\+";
    let option = r"-[bplP]|--bind|--listen|[\w.-]*(?i:port)|runserver|http\.server";
    let before = format!(r#"(?:^| )(?:{option})[ =]|(?:^|[ =/"'])(?:{local_host})?:"#);
    let in_command = regex(&format!(r#"({before}){port}($|[ ;"'])"#));
    let replacement = format!("${{1}}${INSTANCE_PORT}${{2}}");
    let mut rewritten = false;
    let mut previous = String::new();
    for text in service.run.iter_mut().flat_map(RunCommand::texts_mut) {
        if *text == port.to_string() && in_command.is_match(&format!("{previous} {text}")) {
            (*text, rewritten) = (INSTANCE_PORT.to_owned(), true);
        } else if in_command.is_match(text) {
            (*text, rewritten) = (in_command.replace_all(text, &replacement).into_owned(), true);
        }
        previous.clone_from(text);
    }
    let names: Vec<String> = service.env.iter().map(|(name, _)| name.clone()).collect();
    let is_listen_port = |name: &str| {
        let server_prefixes = ["APP", "FLASK_RUN", "HTTP", "LISTEN", "SERVER", "UVICORN", "WEB"];
        let prefix = name.strip_suffix("_PORT");
        prefix.is_some_and(|prefix| {
            server_prefixes.contains(&prefix) || !names.contains(&format!("{prefix}_HOST"))
        })
    };
    let in_address = regex(&format!(r"^((?:https?://)?(?:127\.0\.0\.1|\[::\]|\*|\+)?:){port}()$"));
    for (name, value) in &mut service.env {
        if is_listen_port(name) && *value == port.to_string() {
            (*value, rewritten) = (INSTANCE_PORT.to_owned(), true);
        } else if in_address.is_match(value) && !name.ends_with("_URL") {
            (*value, rewritten) = (in_address.replace(value, &replacement).into_owned(), true);
        }
    }
    rewritten
}

/// Replaces `0.0.0.0` with loopback: outside a container it would expose the service to the
/// network.
fn bind_to_loopback(service: &mut DraftService) {
    let wildcard_address = regex(r"(^|[^\d.])0\.0\.0\.0($|[^\d./])");
    for text in service.texts_mut() {
        *text = wildcard_address.replace_all(text, "${1}127.0.0.1${2}").into_owned();
    }
}
