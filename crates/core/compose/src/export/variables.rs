//! Exports a service's environment, and resolves the references in its text.

use serde_json::{Map, Value};
use synod_spec::{
    DATA_PATH, EndpointPart, FILES_PATH, Port, SecretSource, Service, Template, TemplateSegment,
};

use super::{ServiceExporter, escape};

impl ServiceExporter<'_> {
    pub(super) fn export_environment(&mut self, with_discovery: bool) {
        let (app, service) = (self.app, self.service);
        let mut variables = Map::new();
        let mut set = |name: &str, value: &str| variables.insert(name.into(), value.into());
        set("SYNOD_APP", &app.name);
        set("SYNOD_SERVICE", &service.name);
        if service.data.is_some() {
            set("SYNOD_DATA", DATA_PATH);
        }
        if !service.files.is_empty() {
            set("SYNOD_FILES", FILES_PATH);
        }
        if with_discovery {
            set("PYTHONUNBUFFERED", "1");
            for other in app.services.values() {
                let Some(port) = other.ports.first() else { continue };
                for part in [EndpointPart::Host, EndpointPart::Port, EndpointPart::Url] {
                    set(
                        &variable_name(&format!("{}_{part}", other.name)),
                        &endpoint(other, port, part),
                    );
                }
            }
            // The first port is the last to set `PORT`.
            for port in service.ports.iter().rev() {
                let number = service.static_port(port).to_string();
                set("PORT", &number);
                set(&variable_name(&format!("PORT_{}", port.name)), &number);
            }
        }
        for (name, template) in &service.env {
            variables.insert(name.clone(), self.text(&format!("env.{name}"), template).into());
        }
        self.set("environment", variables);
        self.set(
            "env_file",
            service.env_files.iter().map(|path| self.path(path)).collect::<Value>(),
        );
    }

    pub(super) fn words(&mut self, key: &str, words: &[Template]) -> Value {
        words.iter().map(|word| self.text(key, word)).collect()
    }

    /// Turns a reference without a counterpart into a variable that Compose requires.
    pub(super) fn text(&mut self, key: &str, template: &Template) -> String {
        let resolve = |segment| {
            self.resolve(segment).unwrap_or_else(|| {
                let variable = variable_name(segment.to_string().trim_matches(['$', '{', '}']));
                self.omit(key, &format!("{segment} has no value; set the variable {variable}"));
                format!("${{{variable}:?}}")
            })
        };
        template.segments.iter().map(resolve).collect()
    }

    fn resolve(&self, segment: &TemplateSegment) -> Option<String> {
        let address = |service: &Service, name: &str, part| {
            Some(endpoint(service, service.ports.iter().find(|port| port.name == name)?, part))
        };
        let is_single = self.service.instances <= 1 && !self.service.place.per_node;
        Some(match segment {
            TemplateSegment::AppName => self.app.name.clone(),
            TemplateSegment::Config { name, key } => {
                escape(&(self.options.config_value)(name, key)?)
            }
            TemplateSegment::Env { name, default } => {
                format!("${{{name}:-{}}}", escape(default.as_deref().unwrap_or_default()))
            }
            TemplateSegment::InstanceFiles => FILES_PATH.into(),
            TemplateSegment::InstanceId => is_single.then(|| self.service.name.clone())?,
            TemplateSegment::InstancePort { port } => {
                address(self.service, port, EndpointPart::Port)?
            }
            TemplateSegment::InstanceSlot => is_single.then_some("0")?.into(),
            TemplateSegment::Literal(text) => escape(text),
            TemplateSegment::Route { .. } => return None,
            TemplateSegment::Secret { previous: true, .. } => String::new(),
            TemplateSegment::Secret { name, .. } => match self.app.secrets.get(name)? {
                SecretSource::Env(variable) => format!("${{{variable}:?}}"),
                _ => return None,
            },
            TemplateSegment::Service { service, port, part } => {
                address(self.app.services.get(service)?, port, *part)?
            }
        })
    }
}

fn endpoint(service: &Service, port: &Port, part: EndpointPart) -> String {
    let (host, number) = (&service.name, service.static_port(port));
    match part {
        EndpointPart::Host => host.clone(),
        EndpointPart::Port => number.to_string(),
        EndpointPart::Url => format!("{}://{host}:{number}", service.url_scheme(port)),
    }
}

pub(super) fn variable_name(name: &str) -> String {
    name.to_ascii_uppercase().replace(|c: char| !c.is_ascii_alphanumeric(), "_")
}
