//! Reads the values of secrets from the caller's variables and files.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::os::unix::ffi::OsStringExt;
use std::path::Path;

use anyhow::Result;
use synod_operation::{Failure, FailureKind};
use synod_secrets::SecretValue;
use synod_spec::{App, SecretSource};

use crate::{caller_env, source_file};

pub(crate) type SecretValues = BTreeMap<String, SecretValue>;

/// Returns the values that are present. The daemon keeps the stored value of the other secrets.
pub(crate) fn read(app: &App) -> Result<SecretValues> {
    let mut values = SecretValues::new();
    for (name, source) in &app.secrets {
        let value = match source {
            SecretSource::Command | SecretSource::Generate { .. } => None,
            SecretSource::Env(variable) => read_variable(app, variable)?,
            SecretSource::File(path) => read_file(name, path)?,
        };
        values.extend(value.map(|value| (name.clone(), value)));
    }
    Ok(values)
}

/// Describes each variable or file that [`read`] did not find.
pub(crate) fn describe_absent(app: &App, values: &SecretValues) -> Vec<String> {
    let absent = app.secrets.iter().filter(|(name, _)| !values.contains_key(*name));
    let describe = |(name, source): (&String, &SecretSource)| match source {
        SecretSource::Command | SecretSource::Generate { .. } => None,
        SecretSource::Env(variable) => Some(format!("secret {name}: {variable} is not set")),
        SecretSource::File(path) => {
            Some(format!("secret {name}: {} does not exist", source_file::display(path)))
        }
    };
    absent.filter_map(describe).collect()
}

/// An empty variable counts as unset: CI systems pass a secret that they lack in that way.
fn read_variable(app: &App, name: &str) -> Result<Option<SecretValue>> {
    if let Some(value) = std::env::var_os(name).filter(|value| !value.is_empty()) {
        return Ok(Some(SecretValue::new(value.into_vec())));
    }
    let value = caller_env::dotenv_value(app, name)?;
    Ok(value.filter(|value| !value.is_empty()).map(SecretValue::new))
}

fn read_file(name: &str, path: &Path) -> Result<Option<SecretValue>> {
    match source_file::read(path, SecretValue::BYTES_MAX) {
        Ok(bytes) => Ok(Some(SecretValue::from_file_content(bytes))),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => {
            let message = format!(
                "secret.{name}.file: cannot read {}: {error}; nothing was changed [SYN-0001]",
                source_file::display(path)
            );
            Err(Failure::new(FailureKind::Usage, message).into())
        }
    }
}
