//! Fetches the values that a service uses, and substitutes them in its templates.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_document::ConfigContent;
use synod_placement::Bindings;
use synod_spec::{FileSource, Service, TemplateSegment};
use synod_store::BoxFuture;
use tokio::time::timeout;

use super::{ValueDirectory, ValueSource};

const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
/// Encloses a reference to a secret in a recorded variable. No real variable can contain it.
const DELIMITER: char = '\0';
/// Linux refuses a variable or an argument of 128 KiB, including its name.
const VARIABLE_BYTES_MAX: usize = 127 << 10;

/// The contents of the versions that a service uses. Has no `Debug`, because it holds secrets.
#[derive(Default)]
pub(crate) struct ResolvedValues {
    pub(crate) bindings: Bindings,
    /// The contents of the service's `files`, by path.
    pub(super) files: BTreeMap<String, Vec<u8>>,
    configs: BTreeMap<String, ConfigContent>,
    /// The secrets by reference, such as `secret.db.previous`.
    secrets: BTreeMap<String, Vec<u8>>,
}

impl ResolvedValues {
    pub(crate) async fn fetch(
        source: &dyn ValueSource,
        app: &str,
        service: &Service,
        bindings: &Bindings,
    ) -> io::Result<Self> {
        let mut values = Self { bindings: bindings.clone(), ..Self::default() };
        for name in service.config_names() {
            let object = format!("configuration {name}");
            let binding = bindings.configs.get(name).ok_or_else(|| unbound_error(&object))?;
            values.configs.insert(name.to_owned(), read(&object, source.config(binding)).await?);
        }
        for (name, previous) in secret_references(service) {
            let object = format!("secret {name}");
            let binding = bindings.secrets.get(name).ok_or_else(|| unbound_error(&object))?;
            let version = if previous { binding.previous } else { Some(binding.version) };
            let value = match version {
                Some(version) => read(&object, source.secret(app, name, version)).await?,
                None => Vec::new(),
            };
            values.secrets.insert(reference(name, previous), value);
        }
        for (path, file) in &service.files {
            values.files.insert(path.clone(), values.file_content(file)?);
        }
        Ok(values)
    }

    fn file_content(&self, file: &FileSource) -> io::Result<Vec<u8>> {
        Ok(match file {
            FileSource::Config(name) => self.configs[name].text().map_err(io::Error::other)?.into(),
            FileSource::Secret { name, previous } => {
                self.secrets[&reference(name, *previous)].clone()
            }
        })
    }

    /// Replaces references to configurations with their values, and references to secrets with
    /// placeholders for [`SecretTexts::fill`]. The values must have been fetched for `service`.
    pub(crate) fn substitute(
        &self,
        mut service: Service,
        directory: Option<&ValueDirectory>,
    ) -> io::Result<Service> {
        let templates = service.run.iter_mut().chain(service.env.values_mut());
        for segment in templates.flat_map(|template| &mut template.segments) {
            let text = match &*segment {
                TemplateSegment::Config { name, key } => {
                    let text = self.configs[name].lookup(key).map_err(|error| {
                        io::Error::other(format!("configuration {name}: {error}"))
                    })?;
                    check_variable(&format!("a value of configuration {name}"), text.as_bytes())?;
                    text
                }
                TemplateSegment::Secret { name, previous } => {
                    let reference = reference(name, *previous);
                    check_variable(&format!("secret {name}"), &self.secrets[&reference])?;
                    format!("{DELIMITER}{reference}{DELIMITER}")
                }
                TemplateSegment::InstanceFiles => directory
                    .map(ValueDirectory::files_in_instance)
                    .unwrap_or_default()
                    .display()
                    .to_string(),
                _ => continue,
            };
            *segment = TemplateSegment::Literal(text);
        }
        Ok(service)
    }

    pub(crate) fn secret_texts(&self) -> SecretTexts {
        let secrets = self.secrets.iter();
        let texts =
            secrets.map(|(name, value)| (name.clone(), String::from_utf8_lossy(value).into()));
        SecretTexts(texts.collect())
    }
}

/// The reference and value of each secret that an instance has received, newest first. Replaced
/// values are kept for masking, because the program may still print them.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct SecretTexts(pub(crate) Vec<(String, String)>);

impl SecretTexts {
    /// Replaces the placeholders in a recorded environment.
    pub(crate) fn fill(&self, environment: &mut BTreeMap<String, String>) {
        for text in environment.values_mut().filter(|text| text.contains(DELIMITER)) {
            // Literal text and references alternate.
            let parts = text.split(DELIMITER).enumerate();
            let filled: Option<String> = parts
                .map(|(index, part)| if index % 2 == 0 { Some(part) } else { self.value(part) })
                .collect();
            if let Some(filled) = filled {
                *text = filled;
            }
        }
    }

    fn value(&self, reference: &str) -> Option<&str> {
        self.0.iter().find(|(name, _)| name == reference).map(|(_, value)| value.as_str())
    }

    pub(super) fn with_older(mut self, mut older: Self) -> Self {
        older.0.retain(|entry| !self.0.contains(entry));
        self.0.extend(older.0);
        self
    }
}

/// Returns the name in each reference to a secret, and whether it selects the previous value.
fn secret_references(service: &Service) -> Vec<(&str, bool)> {
    let in_variables = service.segments().filter_map(|segment| match segment {
        TemplateSegment::Secret { name, previous } => Some((name.as_str(), *previous)),
        _ => None,
    });
    let in_files = service.files.values().filter_map(|file| match file {
        FileSource::Config(_) => None,
        FileSource::Secret { name, previous } => Some((name.as_str(), *previous)),
    });
    in_variables.chain(in_files).collect()
}

fn reference(name: &str, previous: bool) -> String {
    format!("secret.{name}{}", if previous { ".previous" } else { "" })
}

async fn read<T>(object: &str, request: BoxFuture<'_, io::Result<T>>) -> io::Result<T> {
    let result = timeout(FETCH_TIMEOUT, request).await;
    let result = result.unwrap_or_else(|_| Err(io::Error::other("the store is not responding")));
    result.map_err(|error| io::Error::other(format!("failed to read {object}: {error}")))
}

fn unbound_error(object: &str) -> io::Error {
    io::Error::other(format!("its job names no version of {object}; run `synod up`"))
}

fn check_variable(object: &str, value: &[u8]) -> io::Result<()> {
    let problem = if value.contains(&0) || str::from_utf8(value).is_err() {
        "is not text"
    } else if value.len() > VARIABLE_BYTES_MAX {
        "is larger than 127 KiB"
    } else {
        return Ok(());
    };
    Err(io::Error::other(format!("{object} {problem}, so only `files` can deliver it")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_get_newest_value() {
        let texts = |value: &str| SecretTexts(vec![("secret.a".into(), value.into())]);
        let secrets = texts("new").with_older(texts("old").with_older(texts("new")));
        assert_eq!(secrets.0.len(), 2);
        for (recorded, expected) in [
            ("secret.a", "secret.a"),
            ("u:\0secret.a\0@db", "u:new@db"),
            ("\0secret.a\0secret.a\0secret.a\0", "newsecret.anew"),
            ("a\0b", "a\0b"),
        ] {
            let mut environment = BTreeMap::from([("A".to_owned(), recorded.to_owned())]);
            secrets.fill(&mut environment);
            assert_eq!(environment["A"], expected);
        }
    }

    #[test]
    fn variables_must_be_short_text() {
        assert!(check_variable("a", "grün\n".as_bytes()).is_ok());
        for value in [b"a\0".to_vec(), vec![0xff], vec![b'a'; VARIABLE_BYTES_MAX + 1]] {
            assert!(check_variable("a", &value).is_err());
        }
    }
}
