//! Converts container names that are used as host names.
//!
//! `db:5432` resolves only in a compose network. It is replaced with references in commands and
//! variables, and reported if it appears in sources or env files.

use regex_lite::{Captures, Regex};

use super::container::Container;
use super::{ComposeFile, variables};
use crate::command::{escape_references, regex};
use crate::draft::DraftService;
use crate::path;
use crate::project::ProjectSource;

/// A service, and patterns that match its container's host names.
struct ContainerHost {
    service: DraftService,
    /// The port inside the container.
    port: Option<u16>,
    names: Vec<String>,
    /// Matches `//db`, `@db:5432` or `db:5432`, and captures the surrounding delimiters.
    address: Regex,
    /// Matches uses that can't be rewritten: `host='db'`, `--host db`, or another port.
    mention: Regex,
}

/// Rewrites container host names in all services, and reports the uses that can't be rewritten.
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
        let sources = container.source_dir.as_ref().filter(|_| service.run.is_some());
        let sources =
            sources.map(|dir| sources_with_dotenv(compose, dir, service)).unwrap_or_default();
        for host in &hosts {
            host.inline_env_file_values(compose, service);
            host.inline_env_references(compose, service);
            if !host.replace_in(compose, service) && host.service.name != service.name {
                host.report_uses_in_sources(&sources, service);
            }
        }
    }
}

/// Returns the sources in `dir`, plus its `.env` if the program loads that itself.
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
        // A name that is too long for a regex is not a valid host name.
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

    /// Returns whether a variable such as `DB_HOST` holds just this host's name.
    fn is_host_variable(&self, name: &str, value: &str) -> bool {
        let name = name.to_ascii_uppercase();
        let is_for_host = ["ADDR", "HOST", "SERVER"].iter().any(|part| name.contains(part));
        is_for_host && self.names.iter().any(|host| host == value)
    }

    fn appears_in(&self, name: &str, value: &str) -> bool {
        self.is_host_variable(name, value) || self.address.is_match(value)
    }

    /// Copies variables that refer to this host from env files to `env`, where they can be
    /// rewritten. Reports those that may hold a secret instead.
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

    /// Replaces `${env.NAME}` with its value if that refers to this host, because references don't
    /// nest.
    fn inline_env_references(&self, compose: &ComposeFile, service: &mut DraftService) {
        let reference = regex(r"\$\{env\.(\w+)(?::-([^}]*))?\}");
        let mut secrets = Vec::new();
        for text in service.texts_mut().filter(|text| !text.contains("$$")) {
            let value = |matched: &Captures| {
                let (name, default) =
                    (&matched[1], matched.get(2).map_or("", |text| text.as_str()));
                match compose.variable(name) {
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
                    _ => matched[0].to_owned(),
                }
            };
            *text = reference.replace_all(text, value).into_owned();
        }
        secrets.iter().for_each(|name| self.report_secret(name, ".env", service));
    }

    fn report_secret(&self, name: &str, file: &str, service: &mut DraftService) {
        let (host, port) = (self.reference("host"), self.reference("port"));
        let problem = format!("{name} in {file} refers to the host {}", self.names[0]);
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

    /// Rewrites this host in the service's command and variables. Returns whether they refer to it.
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
            let problem = format!(
                "it uses the address of {name}, which is commented out or in another profile"
            );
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
            let problem = format!("its `run` or `env` still refers to the host {}", self.names[0]);
            service.add_issue(problem, format!("write {host} there, with its port: {port}"));
        }
        true
    }

    fn with_references(&self, text: &str) -> String {
        let address = format!("{}:{}", self.reference("host"), self.reference("port"));
        let replacement = |matched: &Captures| {
            let around = |a, b| matched.get(a).or(matched.get(b)).map_or("", |part| part.as_str());
            format!("{}{address}{}", around(1, 3), around(2, 4))
        };
        self.address.replace_all(text, replacement).into_owned()
    }

    /// Sets `DB_PORT` next to `DB_HOST`, since the host no longer has its default port.
    fn set_port_variable(&self, compose: &ComposeFile, name: &str, service: &mut DraftService) {
        let part = regex("(?i)HOST(NAME)?|ADDR(ESS)?|SERVER$");
        let Some(matched) = part.find_iter(name).last() else { return };
        let word = if matched.as_str().starts_with(char::is_uppercase) { "PORT" } else { "port" };
        let port_variable = format!("{}{word}{}", &name[..matched.start()], &name[matched.end()..]);
        let keeps_port = self.service.ports[0].fixed.is_some_and(|port| Some(port) == self.port);
        if !compose.environment(service).contains_key(&port_variable) && !keeps_port {
            let problem = format!(
                "{name} refers to the host {}, which gets a different port than in its \
                     container",
                self.names[0]
            );
            service.add_issue(
                problem,
                format!("make sure that it reads the port from {port_variable}"),
            );
        }
        if port_variable != "PORT" {
            service.set_env(&port_variable, self.reference("port"));
        }
    }

    fn report_uses_in_sources(&self, sources: &[ProjectSource], service: &mut DraftService) {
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

/// Returns whether `value` is a simple address that cannot contain a password.
fn is_plain_address(value: &str) -> bool {
    regex(r"^([\w+]+://)?[\w.-]+(:\d+)?(/\w{0,20})?$").is_match(value)
}
