//! Builds a container's variables and arguments.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use synod_spec::{
    App, DATA_PATH, EndpointPart, FILES_PATH, Service, Template, TemplateSegment, opentelemetry,
    variable_name,
};

use super::network::port_endpoint;
use super::values::ValueSources;
use super::{RenderError, RenderMode, ServiceRenderer, escape};
use crate::shape::{find_port, port_numbers, secret_key, uses_gateway, workload_kind};
use crate::{ObjectKind, names};

type Variables = BTreeMap<String, String>;

/// Returns `<NAME>_URL`, `<NAME>_HOST` and `<NAME>_PORT` for the first port of each service.
#[must_use]
pub fn service_environment(app: &App) -> BTreeMap<String, String> {
    app.services.values().flat_map(|it| address_variables(RenderMode::Managed, app, it)).collect()
}

fn address_variables(mode: RenderMode, app: &App, service: &Service) -> Variables {
    let Some(port) = service.ports.first() else { return Variables::new() };
    let endpoint = port_endpoint(mode, app, service, port);
    let variable = |part| (variable_name(&format!("{}_{part}", service.name)), endpoint.part(part));
    [EndpointPart::Host, EndpointPart::Port, EndpointPart::Url].map(variable).into()
}

impl ServiceRenderer<'_> {
    /// Returns `env`. Variables with a `valueFrom` come first, because `$(NAME)` only looks back.
    pub(super) fn variables(&self, sources: &ValueSources) -> Result<Vec<Value>, RenderError> {
        let secret = |name, previous| json!({ "secretKeyRef": { "name": sources.secret_variables, "key": secret_key(name, previous) } });
        let mut references = self.identity(sources);
        let mut texts = self.injected_variables();
        for (variable, template) in &self.service.env {
            references.remove(variable);
            texts.insert(variable.clone(), self.text(template)?);
            for segment in &template.segments {
                let TemplateSegment::Secret { name, previous } = segment else { continue };
                let is_whole = template.segments.len() == 1;
                let holder =
                    if is_whole { variable.clone() } else { secret_variable(name, *previous) };
                references.insert(holder, secret(name, *previous));
            }
        }
        self.add_telemetry(&mut texts);
        texts.retain(|name, _| !references.contains_key(name));
        let references =
            references.iter().map(|(name, from)| json!({ "name": name, "valueFrom": from }));
        let texts = texts.iter().map(
            |(name, text)| json!({ "name": name, "value": (!text.is_empty()).then_some(text) }),
        );
        Ok(references.chain(texts).collect())
    }

    /// Returns `envFrom`. Only an export still has env files, which `synod up` turns into secrets.
    pub(super) fn variable_sources(&self) -> Value {
        let has_files = !self.service.env_files.is_empty();
        json!([
            has_files.then(|| json!({ "secretRef": { "name": self.suffixed("env") } })),
            self.has_discovery()
                .then(|| json!({ "configMapRef": { "name": self.suffixed("discovery") } })),
        ])
    }

    /// Lists the addresses of all services outside the template, so that a new one replaces no Pod.
    pub(super) fn discovery_config_map(&self) -> Option<Value> {
        let data: Variables =
            self.app.services.values().flat_map(|other| self.addresses(other)).collect();
        let body = json!({ "data": (!data.is_empty()).then_some(data) });
        self.has_discovery()
            .then(|| self.object(ObjectKind::ConfigMap, &self.suffixed("discovery"), body))
    }

    pub(super) fn words(&self, words: &[Template]) -> Result<Vec<String>, RenderError> {
        words.iter().map(|word| self.text(word)).collect()
    }

    fn has_discovery(&self) -> bool {
        !self.container.without_discovery_env
    }

    fn identity(&self, sources: &ValueSources) -> BTreeMap<String, Value> {
        let field = |path: &str| json!({ "fieldRef": { "apiVersion": "v1", "fieldPath": path } });
        let slot = match workload_kind(self.service) {
            ObjectKind::Job => {
                Some("metadata.annotations['batch.kubernetes.io/job-completion-index']")
            }
            ObjectKind::StatefulSet => Some("metadata.labels['apps.kubernetes.io/pod-index']"),
            _ => None,
        };
        let token = |name| json!({ "secretKeyRef": { "name": name, "key": "token" } });
        let fencing_token = format!("metadata.annotations['{}']", names::FENCING_TOKEN);
        let references = [
            ("SYNOD_FENCING_TOKEN", self.has_fencing_token().then(|| field(&fencing_token))),
            ("SYNOD_INSTANCE", Some(field("metadata.name"))),
            ("SYNOD_SLOT", slot.map(field)),
            ("SYNOD_TOKEN", sources.token.as_ref().map(token)),
        ];
        references.into_iter().filter_map(|(name, from)| Some((name.to_owned(), from?))).collect()
    }

    fn injected_variables(&self) -> Variables {
        let service = self.service;
        let fixed = [
            ("SYNOD_APP", &*self.app.name, true),
            ("SYNOD_SERVICE", &*service.name, true),
            ("SYNOD_DATA", DATA_PATH, service.data.is_some()),
            ("SYNOD_FILES", FILES_PATH, !service.files.is_empty()),
            ("SYNOD_URL", &*api_url(), self.mode == RenderMode::Managed),
            ("PYTHONUNBUFFERED", "1", self.has_discovery()),
        ];
        let fixed = fixed.into_iter().filter(|(.., is_set)| *is_set);
        let mut variables: Variables =
            fixed.map(|(name, value, _)| (name.into(), value.into())).collect();
        let run = self.values.part.run_number();
        variables.extend(run.map(|number| ("SYNOD_TASK_RUN".to_owned(), number.to_string())));
        if !self.has_discovery() {
            return variables;
        }
        // These addresses are repeated in the template, so that a change to them replaces the Pods.
        for other in self.app.services.values().filter(|other| other.name != service.name) {
            if service.needs.iter().any(|need| need.service == other.name)
                || other.ports.first().is_some_and(|port| uses_gateway(self.app, other, port))
            {
                variables.extend(self.addresses(other));
            }
        }
        for port in &service.ports {
            let number = service.static_port(port).to_string();
            variables.entry("PORT".to_owned()).or_insert_with(|| number.clone());
            variables.insert(format!("PORT_{}", variable_name(&port.name)), number);
        }
        variables
    }

    fn addresses(&self, other: &Service) -> Variables {
        address_variables(self.mode, self.app, other)
    }

    fn add_telemetry(&self, variables: &mut Variables) {
        let service = self.service;
        let has_own = variables.keys().any(|name| name.starts_with(opentelemetry::PREFIX));
        let is_wanted = service.merge_otel_env || self.has_discovery() && !has_own;
        if !is_wanted || self.mode == RenderMode::Export || service.env.contains_key("SYNOD_TOKEN")
        {
            return;
        }
        let has_endpoint_option = service.merge_otel_env
            && (service.run_words().iter().chain(variables.values()))
                .any(|text| opentelemetry::sets_endpoint(text));
        let api =
            [("SYNOD_URL".into(), api_url()), ("SYNOD_TOKEN".into(), "$(SYNOD_TOKEN)".into())];
        let identity = [&*self.app.name, &*service.name, "$(SYNOD_INSTANCE)"];
        opentelemetry::inject(variables, &api.into(), identity, has_endpoint_option);
    }

    fn text(&self, template: &Template) -> Result<String, RenderError> {
        template.segments.iter().map(|segment| self.segment(segment)).collect()
    }

    fn segment(&self, segment: &TemplateSegment) -> Result<String, RenderError> {
        let text = match segment {
            TemplateSegment::InstanceId => return Ok("$(SYNOD_INSTANCE)".to_owned()),
            TemplateSegment::InstanceSlot => return Ok("$(SYNOD_SLOT)".to_owned()),
            TemplateSegment::Secret { name, previous } => {
                return Ok(format!("$({})", secret_variable(name, *previous)));
            }
            TemplateSegment::AppName => Some(self.app.name.clone()),
            TemplateSegment::Config { name, key } => Some(self.config_value(name, key)?),
            TemplateSegment::Env { default, .. } => Some(default.clone().unwrap_or_default()),
            TemplateSegment::InstanceFiles => Some(FILES_PATH.to_owned()),
            TemplateSegment::InstancePort { port } => {
                port_numbers(self.service).get(port).map(u16::to_string)
            }
            TemplateSegment::Literal(text) => Some(text.clone()),
            TemplateSegment::Route { route, part } => {
                self.app.routes.get(route).map(|route| self.route_endpoint(route).part(*part))
            }
            TemplateSegment::Service { service, port, part } => find_port(self.app, service, port)
                .map(|(service, port)| self.service_endpoint(service, port).part(*part)),
        };
        text.as_deref()
            .map(escape)
            .ok_or_else(|| self.error("env", format!("the app has no {segment}")))
    }
}

/// Names the variable that holds a secret which is only a part of another variable.
fn secret_variable(name: &str, previous: bool) -> String {
    format!("SYNOD_SECRET_{}{}", variable_name(name), if previous { "_previous" } else { "" })
}

fn api_url() -> String {
    format!("http://{}:{}", names::APP_API_SERVICE, names::APP_API_PORT)
}
