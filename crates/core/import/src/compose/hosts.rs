//! The names of containers as addresses.
//!
//! `db:5432` resolves in a compose network and nowhere else. In commands and variables it is replaced
//! by references. Where it stands in a program's sources or in an env file, it is reported.

use regex_lite::{Captures, Regex};

use super::container::Container;
use super::{ComposeFile, variables};
use crate::command::{escape_references, regex};
use crate::draft::DraftService;
use crate::path;
use crate::project::ProjectSource;

/// A service as others address it.
struct ContainerHost {
    service: DraftService,
    /// The port that it had in its container.
    port: Option<u16>,
    names: Vec<String>,
    /// `//db`, `@db:5432` or `db:5432`, with what stands before and after.
    address: Regex,
    /// What can't be replaced: `host='db'`, `--host db`, or another port of it.
    mention: Regex,
}

pub(super) fn replace(
    compose: &ComposeFile,
    containers: &[Container],
    services: &mut [DraftService],
) {
    for service in services.iter_mut().filter(|service| service.is_task) {
        service.ports.clear();
        service.ready = None;
    }
    let host = |container: &Container| {
        ContainerHost::new(container, containers, &services[container.index])
    };
    let hosts: Vec<ContainerHost> = containers.iter().filter_map(host).collect();
    for container in containers {
        let service = &mut services[container.index];
        let sources = container.sources.as_ref().filter(|_| service.run.is_some());
        let sources =
            sources.map(|dir| sources_with_dotenv(compose, dir, service)).unwrap_or_default();
        for host in &hosts {
            host.inline_env_file_values(compose, service);
            host.inline_env_references(compose, service);
            if !host.replace_in(compose, service) && host.service.name != service.name {
                host.report_in(&sources, service);
            }
        }
    }
}

/// The sources in `dir`, and its `.env` if the program reads that by itself.
fn sources_with_dotenv(
    compose: &ComposeFile,
    dir: &str,
    service: &DraftService,
) -> Vec<ProjectSource> {
    let (mut sources, path) = (compose.project.sources(dir), path::join(dir, ".env"));
    if !service.env_files.contains(&path)
        && sources.iter().any(|source| source.text.contains("dotenv"))
    {
        sources.extend(compose.project.text(&path).map(|text| ProjectSource { path, text }));
    }
    sources
}

impl ContainerHost {
    fn new(container: &Container, all: &[Container], service: &DraftService) -> Option<Self> {
        let aliases = all.iter().flat_map(|other| other.aliases_of(&container.name));
        let names: Vec<String> = container.hosts().chain(aliases).map(str::to_owned).collect();
        let name = names.iter().map(|name| regex_lite::escape(name)).collect::<Vec<_>>().join("|");
        let port = container.port.map_or(r"\d{2,5}".to_owned(), |port| port.to_string());
        let port = format!(r"(?:{port}|\$\{{env\.\w*PORT[^}}]*\}})");
        let (in_url, end) = (r#"(//|[^\s"'(,=]@)"#, r#"($|[/?,;)\s"'`}])"#);
        let address =
            format!(r#"{in_url}(?:{name})(?::{port})?{end}|(^|[\s=,("'`-])(?:{name}):{port}{end}"#);
        let setting = r#"(?i:host|server|connect)\w*["']?\s*[=:,(]\s*["']?|(?:--host|-h)\s+|HOST\w*["')\]\s]*(?:\|\||\?\?|\{|or)\s*["']"#;
        let mention = format!(
            r#"(?:{setting})(?:{name})($|[;,)\s"'])|{in_url}(?:{name}):(\d+|\$\{{[^}}]*\}}){end}"#
        );
        // A name too long for a pattern is no host name.
        let (address, mention) = (Regex::new(&address).ok()?, Regex::new(&mention).ok()?);
        let (service, port) = (service.clone(), container.port);
        (!service.ports.is_empty() && !names.is_empty()).then_some(Self {
            service,
            port,
            names,
            address,
            mention,
        })
    }

    fn reference(&self, part: &str) -> String {
        format!("${{service.{}.{part}}}", self.service.name)
    }

    /// Whether a variable holds only this host's name.
    fn is_host_variable(&self, name: &str, value: &str) -> bool {
        let name = name.to_ascii_uppercase();
        let is_for_host = ["ADDR", "HOST", "SERVER"].iter().any(|part| name.contains(part));
        is_for_host && self.names.iter().any(|host| host == value)
    }

    fn appears_in(&self, name: &str, value: &str) -> bool {
        self.is_host_variable(name, value) || self.address.is_match(value)
    }

    /// Overrides in `env` what an env file says of this host.
    fn inline_env_file_values(&self, compose: &ComposeFile, service: &mut DraftService) {
        for file in service.env_files.clone() {
            for (name, value) in
                variables::parse_file(&compose.project.text(&file).unwrap_or_default())
            {
                if !self.appears_in(&name, &value) || service.env(&name).is_some() {
                    continue;
                }
                match is_plain_address(&value) {
                    true => service.set_env(&name, value),
                    false => self.report_secret(&name, &file, service),
                }
            }
        }
    }

    /// References don't nest, so where `${env.NAME}` stands for this host, its value takes its place.
    fn inline_env_references(&self, compose: &ComposeFile, service: &mut DraftService) {
        let reference = regex(r"\$\{env\.(\w+)(?::-([^}]*))?\}");
        let mut secrets = Vec::new();
        for text in service.texts_mut().filter(|text| !text.contains("$$")) {
            let value = |found: &Captures| {
                let (name, default) = (&found[1], found.get(2).map_or("", |text| text.as_str()));
                match compose.variables.get(name) {
                    Some(value) if self.appears_in(name, value) && is_plain_address(value) => {
                        value.to_owned()
                    }
                    None if self.appears_in(name, default) => escape_references(default),
                    Some(value)
                        if self.appears_in(name, value) || self.appears_in(name, default) =>
                    {
                        secrets.extend(self.appears_in(name, value).then(|| name.to_owned()));
                        format!("${{env.{name}}}")
                    }
                    _ => found[0].to_owned(),
                }
            };
            *text = reference.replace_all(text, value).into_owned();
        }
        secrets.iter().for_each(|name| self.report_secret(name, ".env", service));
    }

    fn report_secret(&self, name: &str, file: &str, service: &mut DraftService) {
        let (host, port) = (self.reference("host"), self.reference("port"));
        let problem = format!("{name} in {file} names the host {}", self.names[0]);
        let remedy = format!(
            "write it in `env`, with {host}:{port} as the address, and the password as ${{env.NAME}}"
        );
        service.add_issue(problem, remedy);
    }

    fn is_mentioned_by(&self, service: &DraftService) -> bool {
        let command = service.run.as_ref().map(|run| run.texts().join(" "));
        let values = service.env.iter().map(|(_, value)| value);
        command.iter().chain(values).any(|text| self.mention.is_match(text))
    }

    /// Replaces this host in the command and variables. Says whether they name it.
    fn replace_in(&self, compose: &ComposeFile, service: &mut DraftService) -> bool {
        let host_variables: Vec<String> = (service.env.iter())
            .filter(|(name, value)| self.is_host_variable(name, value))
            .map(|(name, _)| name.clone())
            .collect();
        let has_address = service.texts_mut().any(|text| self.address.is_match(text));

        if host_variables.is_empty() && !has_address && !self.is_mentioned_by(service) {
            return false;
        }
        let name = &self.service.name;
        if !self.service.is_available_to(service) && !service.is_disabled {
            let problem = format!("it is given the address of {name}, which does not run with it");
            let (host, port) = (self.reference("host"), self.reference("port"));
            service.add_issue(problem, format!("once {name} runs, write {host}:{port} there"));
            return true;
        }
        for text in service.texts_mut().filter(|text| self.address.is_match(text)) {
            *text = self.with_references(text);
        }
        for name in host_variables {
            service.set_env(&name, self.reference("host"));
            self.set_port_variable(compose, &name, service);
        }
        if self.is_mentioned_by(service) {
            let (host, port) = (self.reference("host"), self.reference("port"));
            let problem = format!("its `run` or `env` still names the host {}", self.names[0]);
            service.add_issue(problem, format!("write {host} there, with its port: {port}"));
        }
        true
    }

    fn with_references(&self, text: &str) -> String {
        let address = format!("{}:{}", self.reference("host"), self.reference("port"));
        let replacement = |found: &Captures| {
            let around = |a, b| found.get(a).or(found.get(b)).map_or("", |part| part.as_str());
            format!("{}{address}{}", around(1, 3), around(2, 4))
        };
        self.address.replace_all(text, replacement).into_owned()
    }

    /// The port is no longer the usual one, so `DB_HOST` needs `DB_PORT`.
    fn set_port_variable(&self, compose: &ComposeFile, name: &str, service: &mut DraftService) {
        let part = regex("(?i)HOST(NAME)?|ADDR(ESS)?|SERVER$");
        let Some(found) = part.find_iter(name).last() else { return };
        let word = if found.as_str().starts_with(char::is_uppercase) { "PORT" } else { "port" };
        let sibling = format!("{}{word}{}", &name[..found.start()], &name[found.end()..]);
        let keeps_port = self.service.ports[0].fixed.is_some_and(|port| Some(port) == self.port);
        if !compose.environment(service).contains_key(&sibling) && !keeps_port {
            let problem =
                format!("{name} names the host {}, whose port is not the usual one", self.names[0]);
            service.add_issue(problem, format!("make sure that it reads the port from {sibling}"));
        }
        if sibling != "PORT" {
            service.set_env(&sibling, self.reference("port"));
        }
    }

    fn report_in(&self, sources: &[ProjectSource], service: &mut DraftService) {
        let mentions_host = |line: &str| {
            self.names.iter().any(|name| line.contains(name))
                && (self.address.is_match(line) || self.mention.is_match(line))
                && !regex(r"\b(import|require)\b").is_match(line)
        };
        let lines = sources.iter().flat_map(ProjectSource::lines);
        let locations: Vec<String> = lines
            .filter(|(_, line)| mentions_host(line))
            .map(|(location, _)| location.to_string())
            .take(5)
            .collect();
        if !locations.is_empty() {
            let variable = self.service.name.to_ascii_uppercase().replace('-', "_");
            let problem = format!(
                "the host name {} in {} resolves only among containers",
                self.names[0],
                locations.join(", ")
            );
            let remedy =
                format!("read ${variable}_URL instead, or ${variable}_HOST and ${variable}_PORT");
            service.add_issue(problem, remedy);
        }
    }
}

/// Whether a value is so plain an address that it can't hold a password.
fn is_plain_address(value: &str) -> bool {
    regex(r"^([\w+]+://)?[\w.-]+(:\d+)?(/\w{0,20})?$").is_match(value)
}
