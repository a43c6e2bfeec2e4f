//! Resolves and validates references such as `${service.api.url}`.

use synod_spec::{EndpointPart, SecretSource, Template, TemplateSegment};
use synod_text::did_you_mean;
use synod_toml::TomlNode;

use crate::interpolation::TextPiece;
use crate::name::is_env_name;
use crate::outline::{ManifestOutline, OutlineService, check_declared};
use crate::reader::{ESCAPE_HELP, ManifestReader};

/// The context in which a service's references are resolved.
#[derive(Clone, Copy)]
pub(crate) struct ServiceScope<'a> {
    pub(crate) reader: &'a ManifestReader<'a>,
    pub(crate) outline: &'a ManifestOutline<'a>,
    pub(crate) service: &'a OutlineService<'a>,
}

impl ServiceScope<'_> {
    /// Resolves the references in `text`, and reports problems at `node`.
    pub(crate) fn template(&self, node: &TomlNode, text: &str) -> Option<Template> {
        let mut template = Template::default();
        for piece in self.reader.pieces(node, text)? {
            match piece {
                TextPiece::Literal(literal) => template.push_literal(&literal),
                TextPiece::Reference(reference) => match self.resolve(&reference) {
                    Ok(segment) => template.segments.push(segment),
                    Err((message, help)) => {
                        let span = self.reader.reference_span(node, &reference);
                        self.reader.report_at(&span, &node.path, message, Some(help));
                        return None;
                    }
                },
            }
        }
        Some(template)
    }

    /// Resolves the text between `${` and `}`. Fails with a message and a hint.
    pub(crate) fn resolve(&self, reference: &str) -> Result<TemplateSegment, (String, String)> {
        if let Some(variable) = reference.strip_prefix("env.") {
            self.check_not_secret(variable.split_once(":-").map_or(variable, |(name, _)| name))?;
            return read_env_reference(variable);
        }
        let keys: Vec<&str> = reference.split('.').collect();
        match keys.as_slice() {
            ["app", "name"] => Ok(TemplateSegment::AppName),
            ["instance", "files"] if self.service.has_files => Ok(TemplateSegment::InstanceFiles),
            ["instance", "files"] => Err((
                "this service has no files".to_owned(),
                r#"add files = { "shop.yaml" = "config.NAME" }"#.to_owned(),
            )),
            ["instance", "id"] => Ok(TemplateSegment::InstanceId),
            ["instance", "slot"] => Ok(TemplateSegment::InstanceSlot),
            ["instance", "port"] => {
                let port = resolve_port(self.service, None)?;
                Ok(TemplateSegment::InstancePort { port })
            }
            ["instance", "port", port] => {
                let port = resolve_port(self.service, Some(port))?;
                Ok(TemplateSegment::InstancePort { port })
            }
            ["route", route, part] => {
                let part = parse_endpoint_part(part)?;
                Ok(TemplateSegment::Route { route: self.route(route)?, part })
            }
            ["service", service, part] => {
                let part = parse_endpoint_part(part)?;
                self.endpoint(service, None, part)
            }
            ["service", service, port, part] => {
                let part = parse_endpoint_part(part)?;
                self.endpoint(service, Some(port), part)
            }
            ["config", name, key @ ..] => self.config(name, key),
            ["secret", name, part @ ..] => self.secret(name, part),
            [name] if is_shell_variable(name) => {
                let intended = match (*name, self.service.ports.is_empty()) {
                    ("PORT", false) => "instance.port".to_owned(),
                    ("SYNOD_FILES", _) => "instance.files".to_owned(),
                    _ => format!("env.{name}"),
                };
                let message =
                    format!("unknown reference ${{{name}}}, did you mean ${{{intended}}}?");
                Err((message, SHELL_VARIABLE_HELP.to_owned()))
            }
            _ => Err((
                format!("unknown reference ${{{reference}}}"),
                format!("{REFERENCE_HELP}; {ESCAPE_HELP}"),
            )),
        }
    }

    fn config(&self, name: &str, key: &[&str]) -> Result<TemplateSegment, (String, String)> {
        check_declared("configuration", name, self.outline.configs.iter().copied())?;
        if key.contains(&"") {
            let help = format!("write ${{config.{name}.KEY}}, or ${{config.{name}}} for all of it");
            return Err(("the key has an empty part".to_owned(), help));
        }
        Ok(TemplateSegment::Config { name: name.to_owned(), key: key.join(".") })
    }

    fn secret(&self, name: &str, part: &[&str]) -> Result<TemplateSegment, (String, String)> {
        check_declared("secret", name, self.outline.secrets.keys().map(String::as_str))?;
        if !matches!(part, [] | ["previous"]) {
            let help = format!("write secret.{name} or secret.{name}.previous");
            return Err((format!("a secret has no part {:?}", part.join(".")), help));
        }
        Ok(TemplateSegment::Secret { name: name.to_owned(), previous: !part.is_empty() })
    }

    /// Rejects the variable of a secret, because `${env.NAME}` is saved unencrypted.
    fn check_not_secret(&self, variable: &str) -> Result<(), (String, String)> {
        let source = SecretSource::Env(variable.to_owned());
        match self.outline.secrets.iter().find(|(_, other)| **other == source) {
            Some((name, _)) => Err((
                format!("{variable} holds secret {name:?}, and would be saved unencrypted"),
                format!("write ${{secret.{name}}} in env"),
            )),
            None => Ok(()),
        }
    }

    fn endpoint(
        &self,
        service: &str,
        port: Option<&str>,
        part: EndpointPart,
    ) -> Result<TemplateSegment, (String, String)> {
        let Some(target) = self.outline.services.get(service) else {
            return Err(self.outline.unknown_service(service));
        };
        let port = resolve_port(target, port)?;
        Ok(TemplateSegment::Service { service: service.to_owned(), port, part })
    }

    fn route(&self, route: &str) -> Result<String, (String, String)> {
        check_declared("route", route, self.outline.routes.iter().copied())?;
        if self.outline.attached_routes.contains(route) {
            let help = "refer to the service that `for` names; the route applies to its address";
            return Err((format!("route {route:?} has `for`, and so no address"), help.to_owned()));
        }
        Ok(route.to_owned())
    }
}

/// Parses `NAME` or `NAME:-default`, as in a shell.
fn read_env_reference(text: &str) -> Result<TemplateSegment, (String, String)> {
    let (name, default) = match text.split_once(":-") {
        Some((name, default)) => (name, Some(default.to_owned())),
        None => (text, None),
    };
    if !is_env_name(name) {
        let help = "write ${env.NAME}, or ${env.NAME:-default}";
        return Err((format!("{name:?} is not a valid variable name"), help.to_owned()));
    }
    Ok(TemplateSegment::Env { name: name.to_owned(), default })
}

/// Returns whether `text` looks like a shell variable: `NAME` or `NAME:-default`.
fn is_shell_variable(text: &str) -> bool {
    let name = text.split_once(":-").map_or(text, |(name, _)| name);
    let is_name_char =
        |byte: u8| byte.is_ascii_uppercase() || byte.is_ascii_digit() || byte == b'_';
    !name.is_empty() && name.bytes().all(is_name_char)
}

const SHELL_VARIABLE_HELP: &str = "${env.NAME} reads the environment of `synod up`; for a variable of a shell in `run`, write \
     $NAME or $${NAME}";
const REFERENCE_HELP: &str = "references are ${vars.NAME}, ${env.NAME}, ${config.NAME.KEY}, \
     ${secret.NAME}, ${app.name}, ${daemon.dir}, ${instance.id}, \
     ${instance.slot}, ${instance.port}, ${instance.files}, \
     ${service.NAME.url}, ${service.NAME.PORT.url} and \
     ${route.NAME.url}, the last three also with host or port instead of url";

fn parse_endpoint_part(part: &str) -> Result<EndpointPart, (String, String)> {
    match part {
        "host" => Ok(EndpointPart::Host),
        "port" => Ok(EndpointPart::Port),
        "url" => Ok(EndpointPart::Url),
        _ => {
            let suggestion = did_you_mean(part, ["host", "port", "url"]);
            let message = format!("unknown address part {part:?}{suggestion}");
            Err((message, "the parts are: host, port, url".to_owned()))
        }
    }
}

/// Resolves a port name, which defaults to the service's first port.
fn resolve_port(
    service: &OutlineService<'_>,
    port: Option<&str>,
) -> Result<String, (String, String)> {
    match port {
        Some(port) => service.port(port).map(|port| port.name.clone()),
        None => match service.ports.first() {
            Some(first) => Ok(first.port.name.clone()),
            None => Err((
                format!("service {:?} has no ports", service.name),
                format!("give it one: ports = {{ http = \"auto\" }} in [service.{}]", service.name),
            )),
        },
    }
}
