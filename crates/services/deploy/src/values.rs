//! Computes the bindings of each job, and the digest that decides whether its instances stay.

use std::collections::BTreeMap;

use synod_document::Document;
use synod_jobs::JobValues;
use synod_placement::Bindings;
use synod_secrets::{PreparedSecret, SecretError, SecretValue};
use synod_spec::{App, FileSource, Reload, Route, Service, Template, TemplateSegment};
use synod_store::Digest;

use crate::DeployError;

/// The size limit of the values in one variable or argument. Linux allows 128 KiB, which must also
/// hold the name and the rest of the template.
const VARIABLE_BYTES_MAX: usize = 100 << 10;

/// The configurations and secrets that an app declares, as they are after a change.
#[derive(Default)]
pub(crate) struct AppValues {
    pub(crate) bindings: Bindings,
    pub(crate) documents: BTreeMap<String, Document>,
    /// The values to check, by name and version. Earlier changes have checked all others.
    pub(crate) secrets: BTreeMap<(String, u64), SecretValue>,
}

impl AppValues {
    pub(crate) fn set_secret(&mut self, name: &str, prepared: &PreparedSecret) {
        let Some(binding) = prepared.binding else {
            self.bindings.secrets.remove(name);
            return;
        };
        self.bindings.secrets.insert(name.to_owned(), binding);
        self.secrets.extend(
            prepared.value.clone().map(|value| ((name.to_owned(), binding.version), value)),
        );
    }

    /// Returns the values of each service that uses any. Also checks the secrets of routes.
    pub(crate) fn for_jobs(&self, app: &App) -> Result<BTreeMap<String, JobValues>, DeployError> {
        let mut names = app.routes.values().flat_map(Route::secret_names);
        if let Some(name) = names.find(|name| !self.bindings.secrets.contains_key(*name)) {
            let (app, name) = (app.name.clone(), name.to_owned());
            return Err(SecretError::Unset { app, name, alternative: String::new() }.into());
        }
        let users = app.services.values().filter(|service| service.uses_configs_or_secrets());
        users
            .map(|service| {
                let resolver = ServiceResolver { values: self, app: &app.name, service };
                Ok((service.name.clone(), resolver.resolve()?))
            })
            .collect()
    }
}

struct ServiceResolver<'a> {
    values: &'a AppValues,
    app: &'a str,
    service: &'a Service,
}

impl ServiceResolver<'_> {
    /// The digest enters the job's version, so its computation must never change.
    fn resolve(&self) -> Result<JobValues, DeployError> {
        let service = self.service;
        let mut inputs = Vec::new();
        for template in service.run.iter().chain(service.env.values()) {
            inputs.extend(self.template_inputs(template)?);
        }
        for source in service.files.values() {
            let input = match source {
                FileSource::Config(name) => self.config_text(name, ""),
                FileSource::Secret { name, previous } => {
                    self.secret_version(name, *previous).map(|version| version.to_string())
                }
            };
            let input = input.map_err(|reason| self.unusable(source, reason))?;
            inputs.extend((service.reload == Reload::Roll).then_some(input));
        }
        let mut digest = Digest::default();
        for (index, input) in inputs.iter().enumerate() {
            digest.add(format!("{index}:{input}").as_bytes());
        }
        let (configs, secrets) = (service.config_names(), service.secret_names());
        let mut bindings = self.values.bindings.clone();
        bindings.configs.retain(|name, _| configs.contains(name.as_str()));
        bindings.secrets.retain(|name, _| secrets.contains(name.as_str()));
        Ok(JobValues { bindings, digest: (!inputs.is_empty()).then(|| digest.to_string()) })
    }

    /// Checks a variable or an argument. Returns the text of each configuration value and the
    /// version of each secret: a digest of a secret's value would allow guessing it.
    fn template_inputs(&self, template: &Template) -> Result<Vec<String>, DeployError> {
        let (mut inputs, mut size) = (Vec::new(), 0);
        for segment in &template.segments {
            let unusable = |reason| self.unusable(segment, reason);
            if let TemplateSegment::Config { name, key } = segment {
                let text = self.config_text(name, key).map_err(unusable)?;
                check_variable(text.as_bytes(), &mut size).map_err(unusable)?;
                inputs.push(text);
            } else if let TemplateSegment::Secret { name, previous } = segment {
                let version = self.secret_version(name, *previous).map_err(unusable)?;
                if let Some(value) = self.values.secrets.get(&(name.clone(), version)) {
                    check_variable(value.as_bytes(), &mut size).map_err(unusable)?;
                }
                inputs.push(version.to_string());
            }
        }
        Ok(inputs)
    }

    fn config_text(&self, name: &str, key: &str) -> Result<String, String> {
        let document = self.values.documents.get(name).ok_or("the manifest does not declare it")?;
        document.lookup(key).map_err(|error| {
            format!("{error}; the configuration must have this key while the service refers to it")
        })
    }

    /// Returns zero for the previous version outside a rotation.
    fn secret_version(&self, name: &str, previous: bool) -> Result<u64, String> {
        let binding = self.values.bindings.secrets.get(name).ok_or_else(|| {
            format!("it has no value; run `synod secret set {name} --app {}`", self.app)
        })?;
        Ok(if previous { binding.previous.unwrap_or(0) } else { binding.version })
    }

    fn unusable(&self, reference: &impl ToString, reason: String) -> DeployError {
        let (app, service) = (self.app.to_owned(), self.service.name.clone());
        DeployError::Unusable { app, service, reference: reference.to_string(), reason }
    }
}

/// Checks that `value` can be part of a variable, and adds its length to `size`.
fn check_variable(value: &[u8], size: &mut usize) -> Result<(), String> {
    *size += value.len();
    let problem = if value.contains(&0) {
        "a NUL byte".to_owned()
    } else if std::str::from_utf8(value).is_err() {
        "bytes that are not UTF-8".to_owned()
    } else if *size > VARIABLE_BYTES_MAX {
        format!("more than {} KiB", VARIABLE_BYTES_MAX >> 10)
    } else {
        return Ok(());
    };
    Err(format!("a variable or argument cannot hold {problem}; deliver the value with `files`"))
}
