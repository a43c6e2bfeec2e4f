//! Turns the variables that relocated services take from the caller into secrets.

use std::collections::BTreeMap;
use std::path::Path;

use synod_agent::{EnvReference, SuppliedEnvironment, variable_name};
use synod_oci::Digest;
use synod_secrets::SecretValue;
use synod_spec::{App, PROJECT_DIR, SecretSource, Service, Template, TemplateSegment};

use crate::secret_sources::SecretValues;

/// Replaces `${env.NAME}` and `env_file`. Returns the references that cannot become secrets.
pub(super) fn move_to_secrets(
    app: &mut App,
    environment: &SuppliedEnvironment,
    values: &mut SecretValues,
) -> Vec<String> {
    let mut mover = VariableMover { environment, secrets: BTreeMap::new() };
    let (discovery, mut problems) = (discovery_variables(app), Vec::new());
    for service in super::portable_mut(app) {
        let name = service.name.clone();
        for segment in service.arguments_mut().flat_map(|argument| &mut argument.segments) {
            if let Some(variable) = mover.replace_reference(segment) {
                problems.push(format!(
                    "service.{name}.run: ${{env.{variable}}} is a secret in a cluster, and all \
                     users can see arguments; pass it in `env`, or use [vars] and --var"
                ));
            }
        }
        for segment in service.env.values_mut().flat_map(|value| &mut value.segments) {
            mover.replace_reference(segment);
        }
        mover.replace_env_files(service, &discovery);
    }
    for (name, value) in mover.secrets {
        // `SecretSource::Env` would hide the variable from the app's pinned services.
        app.secrets.insert(name.clone(), SecretSource::File(Path::new(PROJECT_DIR).join(".env")));
        values.insert(name, value);
    }
    problems
}

struct VariableMover<'a> {
    environment: &'a SuppliedEnvironment,
    secrets: SecretValues,
}

impl VariableMover<'_> {
    /// Returns the variable's name if it has become a secret. A default stays a literal.
    fn replace_reference(&mut self, segment: &mut TemplateSegment) -> Option<String> {
        let TemplateSegment::Env { name, default } = segment.clone() else { return None };
        let value = self.environment.value(EnvReference { name: &name, default: None });
        let Some(value) = value.filter(|value| !value.is_empty()) else {
            *segment = TemplateSegment::Literal(default.unwrap_or_default());
            return None;
        };
        *segment = self.add_secret(&name, value);
        Some(name)
    }

    /// As on one machine, `env` and the variables that Synod injects take precedence.
    fn replace_env_files(&mut self, service: &mut Service, discovery: &[String]) {
        let mut hidden: Vec<_> = service.env.keys().cloned().collect();
        if service.container.as_ref().is_none_or(|container| !container.without_discovery_env) {
            hidden.extend_from_slice(discovery);
            hidden.extend(service.ports.first().map(|_| "PORT".to_owned()));
            hidden
                .extend(service.ports.iter().map(|it| format!("PORT_{}", variable_name(&it.name))));
        }
        let mut added = BTreeMap::new();
        for (name, value) in self.environment.env_file_variables(service) {
            if !hidden.iter().any(|hidden| hidden == name) {
                let scoped = format!("{}/{name}", service.name);
                let secret = (!value.is_empty()).then(|| self.add_secret(&scoped, value));
                added.insert(name.to_owned(), Template { segments: Vec::from_iter(secret) });
            }
        }
        service.env.extend(added);
        service.env_files.clear();
    }

    fn add_secret(&mut self, variable: &str, value: &str) -> TemplateSegment {
        let readable = variable.to_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "-");
        // The digest separates names that differ only in case or punctuation, or after the cut.
        let name = format!("env-{readable:.50}-{:.8}", Digest::of(variable.as_bytes()).hex());
        self.secrets.insert(name.clone(), SecretValue::new(value.to_owned()));
        TemplateSegment::Secret { name, previous: false }
    }
}

fn discovery_variables(app: &App) -> Vec<String> {
    let services = app.services.values().filter(|service| !service.ports.is_empty());
    let names = services.map(|service| variable_name(&service.name));
    names.flat_map(|name| ["URL", "HOST", "PORT"].map(|part| format!("{name}_{part}"))).collect()
}
