//! Lists the configurations and secrets that an app or a service uses.

use std::collections::BTreeSet;
use std::path::PathBuf;

use crate::{App, ConfigSource, FileSource, SecretSource, Service, TemplateSegment};

impl App {
    /// Returns whether the app declares or uses any configuration or secret.
    #[must_use]
    pub fn has_configs_or_secrets(&self) -> bool {
        !self.configs.is_empty()
            || !self.secrets.is_empty()
            || self.services.values().any(Service::uses_configs_or_secrets)
            || self.routes.values().any(|route| !route.secret_names().is_empty())
    }

    /// Returns the names of the routes that use a secret.
    #[must_use]
    pub fn routes_using_secret(&self, secret: &str) -> Vec<String> {
        let routes = self.routes.values().filter(|route| route.secret_names().contains(secret));
        routes.map(|route| route.name.clone()).collect()
    }

    /// Returns the variables of the caller's environment that secrets are read from.
    pub fn secret_variables(&self) -> impl Iterator<Item = &str> {
        self.secrets.values().filter_map(|source| match source {
            SecretSource::Env(name) => Some(name.as_str()),
            _ => None,
        })
    }

    /// Returns the files that configurations, their schemas and secrets are read from.
    #[must_use]
    pub fn config_and_secret_files(&self) -> Vec<&PathBuf> {
        let mut files = Vec::new();
        for config in self.configs.values() {
            if let ConfigSource::File(path) = &config.source {
                files.push(path);
            }
            files.extend(config.profiles.values().chain(&config.schema));
        }
        for source in self.secrets.values() {
            if let SecretSource::File(path) = source {
                files.push(path);
            }
        }
        files
    }
}

impl Service {
    #[must_use]
    pub fn uses_configs_or_secrets(&self) -> bool {
        !self.config_names().is_empty() || !self.secret_names().is_empty()
    }

    /// Returns the configurations that `run`, `env` and `files` name.
    #[must_use]
    pub fn config_names(&self) -> BTreeSet<&str> {
        let in_files = self.files.values().filter_map(|source| match source {
            FileSource::Config(name) => Some(name.as_str()),
            FileSource::Secret { .. } => None,
        });
        self.config_keys().map(|(name, _)| name).chain(in_files).collect()
    }

    /// Returns the configuration and the key of each `${config...}` reference.
    pub fn config_keys(&self) -> impl Iterator<Item = (&str, &str)> {
        self.segments().filter_map(|segment| match segment {
            TemplateSegment::Config { name, key } => Some((name.as_str(), key.as_str())),
            _ => None,
        })
    }

    /// Returns the secrets that `env`, `files` and `pull` name.
    #[must_use]
    pub fn secret_names(&self) -> BTreeSet<&str> {
        let in_variables = self.segments().filter_map(|segment| match segment {
            TemplateSegment::Secret { name, .. } => Some(name.as_str()),
            _ => None,
        });
        let in_files = self.files.values().filter_map(|source| match source {
            FileSource::Config(_) => None,
            FileSource::Secret { name, .. } => Some(name.as_str()),
        });
        in_variables.chain(in_files).chain(self.registry_login()).collect()
    }

    /// Returns the secret that `pull.login` names.
    #[must_use]
    pub fn registry_login(&self) -> Option<&str> {
        self.image()?.node_pull.as_ref()?.login.as_deref()
    }

    /// Returns the segments of all templates in `entrypoint`, `run` and `env`.
    pub fn segments(&self) -> impl Iterator<Item = &TemplateSegment> {
        let entrypoint =
            self.container.iter().flat_map(|container| &container.entrypoint).flatten();
        entrypoint.chain(&self.run).chain(self.env.values()).flat_map(|template| &template.segments)
    }
}
