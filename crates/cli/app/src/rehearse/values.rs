//! The configurations and secrets of a rehearsal, whose store starts empty.

use anyhow::Result;
use synod_agent::SuppliedEnvironment;
use synod_operation::{Failure, FailureKind};
use synod_spec::{App, ConfigSource, SecretSource};
use synod_term::Terminal;

use crate::config_sources::{self, ConfigContents};
use crate::secret_sources::{self, SecretValues};

pub(super) struct RehearsalValues {
    pub(super) configs: ConfigContents,
    pub(super) secrets: SecretValues,
}

impl RehearsalValues {
    /// Reads the values. Fails if one exists only in the real store or the shell.
    pub(super) fn read(app: &App, profile: &str, terminal: &Terminal) -> Result<Self> {
        let mut overrides = String::new();
        for (name, config) in &app.configs {
            if let ConfigSource::From { .. } = config.source {
                overrides += &format!("\n  config.{name}.file = \"FILE\"");
            }
        }
        for (name, source) in &app.secrets {
            match source {
                SecretSource::File(path) if path.exists() => {}
                SecretSource::Generate { .. } => {}
                _ => overrides += &format!("\n  secret.{name}.generate = \"32B\""),
            }
        }
        if !overrides.is_empty() {
            let message = format!(
                "nothing was started: a rehearsal has no stored secrets or other apps, and ignores \
                 the shell's variables and .env. Set other sources in [profile.{profile}], such \
                 as:{overrides}"
            );
            return Err(Failure::new(FailureKind::Usage, message).into());
        }
        let configs = config_sources::read(app, terminal)?;
        config_sources::check_keys(app, &configs, terminal)?;
        Ok(Self { configs, secrets: secret_sources::read(app)? })
    }

    /// Returns `caller_env` with the values as variables, for the isolation checks.
    pub(super) fn as_settings(
        &self,
        app: &App,
        caller_env: &SuppliedEnvironment,
    ) -> Result<SuppliedEnvironment> {
        let mut settings = config_sources::with_config_values(app, &self.configs, caller_env)?;
        for variables in settings.env_files.values_mut() {
            variables.extend(self.secrets.iter().map(|(name, value)| {
                (format!("secret.{name}"), String::from_utf8_lossy(value.as_bytes()).into_owned())
            }));
        }
        Ok(settings)
    }
}
