//! Puts configurations and secrets into `ConfigMap`s and Secrets.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};
use synod_document::ConfigContent;
use synod_oci::ImageReference;
use synod_spec::{FileSource, Reload, TemplateSegment};

use super::{RenderError, RenderMode, ServiceRenderer};
use crate::ObjectKind;
use crate::shape::{exported_secret, secret_key, short_hash};

/// Linux refuses a variable or an argument of 128 KiB, including its name.
const VARIABLE_BYTES_MAX: usize = 127 << 10;

type Entries = BTreeMap<String, String>;

/// The names of the objects that a Pod takes its values from.
pub(super) struct ValueSources {
    pub(super) config_files: String,
    pub(super) secret_files: String,
    pub(super) secret_variables: String,
    pub(super) token: Option<String>,
    pub(super) login: Option<String>,
}

impl ServiceRenderer<'_> {
    pub(super) fn value_sources(&self) -> Result<(ValueSources, Vec<Value>), RenderError> {
        let mut objects = Vec::new();
        let mut add = |kind, suffix, entries: Entries, rolls: bool| {
            let (is_used, data) = (!entries.is_empty(), json!(entries));
            let mut name = self.suffixed(suffix);
            if rolls {
                // Old Pods keep the old object. The token keeps the name from revealing a weak secret.
                name = format!("{name}-{}", short_hash(&[&self.values.token, &data.to_string()]));
            }
            objects.extend(is_used.then(|| self.object(kind, &name, json!({ "data": data }))));
            name
        };
        let rolls = self.service.reload != Reload::None;
        let (configs, secrets) = self.file_entries()?;
        let mut sources = ValueSources {
            config_files: add(ObjectKind::ConfigMap, "files", configs, rolls),
            secret_files: exported_secret(self.app),
            secret_variables: exported_secret(self.app),
            token: None,
            login: None,
        };
        if self.mode == RenderMode::Managed {
            let token = [("token".to_owned(), BASE64_STANDARD.encode(&self.values.token))];
            // A new or restored store may issue another token, which only a new Pod reads.
            sources.token = Some(add(ObjectKind::Secret, "synod", token.into(), true));
            sources.secret_files = add(ObjectKind::Secret, "files", secrets, rolls);
            sources.secret_variables =
                add(ObjectKind::Secret, "env", self.variable_entries()?, true);
            if let Some(secret) = self.service.registry_login() {
                let name = sources.login.insert(self.suffixed("pull"));
                objects.push(self.object(ObjectKind::Secret, name, self.registry_login(secret)?));
            }
        }
        Ok((sources, objects))
    }

    pub(super) fn config_value(&self, name: &str, key: &str) -> Result<String, RenderError> {
        let object = format!("configuration {name}");
        let text = self.values.configs.get(name).map(|content| content.lookup(key)).transpose();
        let text = text
            .map_err(|error| self.error("env", format!("{object}: {error}")))?
            .unwrap_or_default();
        self.check_variable(&object, text.as_bytes())?;
        Ok(text)
    }

    /// Returns the configurations and the secrets in `files`.
    fn file_entries(&self) -> Result<(Entries, Entries), RenderError> {
        let (mut configs, mut secrets) = (Entries::new(), Entries::new());
        for source in self.service.files.values() {
            match source {
                FileSource::Config(name) => {
                    let text = self.values.configs.get(name).map(ConfigContent::text).transpose();
                    let text =
                        text.map_err(|error| self.error("files", format!("{source}: {error}")))?;
                    configs.insert(name.clone(), text.unwrap_or_default());
                }
                FileSource::Secret { name, previous } => {
                    let value = BASE64_STANDARD.encode(self.secret(name, *previous));
                    secrets.insert(secret_key(name, *previous), value);
                }
            }
        }
        Ok((configs, secrets))
    }

    fn variable_entries(&self) -> Result<Entries, RenderError> {
        let mut entries = Entries::new();
        for segment in self.service.segments() {
            if let TemplateSegment::Secret { name, previous } = segment {
                let value = self.secret(name, *previous);
                self.check_variable(&format!("secret {name}"), value)?;
                entries.insert(secret_key(name, *previous), BASE64_STANDARD.encode(value));
            }
        }
        Ok(entries)
    }

    fn registry_login(&self, secret: &str) -> Result<Value, RenderError> {
        let image = self.image()?.parse::<ImageReference>();
        let image = image.map_err(|error| self.error("image", error.to_string()))?;
        let auth = BASE64_STANDARD.encode(self.secret(secret, false).trim_ascii_end());
        let config = json!({ "auths": { image.registry(): { "auth": auth } } });
        Ok(json!({
            "type": "kubernetes.io/dockerconfigjson",
            "data": { ".dockerconfigjson": BASE64_STANDARD.encode(config.to_string()) },
        }))
    }

    fn secret(&self, name: &str, previous: bool) -> &[u8] {
        let Some(value) = self.values.secrets.get(name) else { return &[] };
        if previous { &value.previous } else { &value.current }
    }

    fn check_variable(&self, object: &str, value: &[u8]) -> Result<(), RenderError> {
        if value.contains(&0) || str::from_utf8(value).is_err() || value.len() > VARIABLE_BYTES_MAX
        {
            let problem =
                format!("{object} is not text of at most 127 KiB, so only `files` can deliver it");
            return Err(self.error("env", problem));
        }
        Ok(())
    }
}
