//! An app as a flat list of settings, which can be compared line by line.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use synod_jobs::AppRecord;
use synod_jobs::format::HasRepr;
use synod_spec::Template;

use crate::grants::digest;
use crate::mask;

/// Settings keyed by paths such as `service.web.env.PORT`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AppSettings(BTreeMap<String, SettingValue>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct SettingValue {
    shown: String,
    /// Detects changes to masked values. Never displayed.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    digest: String,
}

/// A setting that differs between two versions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SettingDiff {
    pub(crate) path: String,
    pub(crate) before: Option<String>,
    pub(crate) after: Option<String>,
}

impl AppSettings {
    pub(crate) fn from_record(record: &AppRecord) -> Self {
        let mut settings = Self::default();
        let mut app = serde_json::to_value(record.app.to_repr()).unwrap_or_default();
        for (name, service) in &record.app.services {
            let (path, json) = (format!("service.{name}"), &mut app["services"][name]);
            let words: Vec<_> = service.run.iter().map(Template::to_string).collect();
            json["run"] = words.join(" ").into();
            json["data"] = service.data.as_ref().map(Template::to_string).into();
            json["env"] = Value::Null;
            for (variable, value) in &service.env {
                let setting = SettingValue {
                    shown: mask::template(value),
                    digest: digest(&value.to_string()),
                };
                settings.0.insert(format!("{path}.env.{variable}"), setting);
            }
            let sources = record.sources.get(name).into_iter();
            let files = sources.flat_map(|source| {
                source.trees.values().chain(source.steps.values()).chain([&source.files])
            });
            for (file, hash) in files.flatten() {
                let file = std::path::Path::new(file);
                let file = file.strip_prefix(&service.dir).unwrap_or(file).display();
                settings.add_fingerprint(format!("{path}.file.{file}"), hash);
            }
            if let Some(hash) = record.builds.get(name) {
                settings.add_fingerprint(format!("{path}.program"), hash);
            }
        }
        for (field, path) in [
            ("retention", "events"),
            ("routes", "route"),
            ("sagas", "saga"),
            ("schedules", "schedule"),
            ("services", "service"),
            ("subscriptions", "subscription"),
        ] {
            settings.add(path, &app[field]);
        }
        settings
    }

    /// Adds the variables that a service takes from the shell of `synod up`, and from files.
    pub(crate) fn add_inherited_env(
        &mut self,
        service: &str,
        variables: &BTreeMap<String, String>,
    ) {
        for (name, value) in variables {
            let setting = SettingValue { shown: mask::MASK.to_owned(), digest: digest(value) };
            self.0.insert(format!("service.{service}.variable.{name}"), setting);
        }
    }

    fn add_fingerprint(&mut self, path: String, hash: &str) {
        let shown = format!("content {}", &digest(hash)[..8]);
        self.0.insert(path, SettingValue { shown, digest: String::new() });
    }

    fn add(&mut self, path: &str, value: &Value) {
        let shown = match value {
            Value::Null => return,
            Value::Array(values) if values.iter().any(Value::is_object) => {
                for (index, value) in values.iter().enumerate() {
                    let name = ["name", "service"].iter().find_map(|field| value[field].as_str());
                    let name = name.map_or_else(|| index.to_string(), str::to_owned);
                    let is_taken = self.with_prefix(&format!("{path}.{name}")).next().is_some();
                    let name = if is_taken { format!("{name}.{index}") } else { name };
                    self.add(&format!("{path}.{name}"), value);
                }
                // The order of the items matters too, so record their names as one more setting.
                let names: Vec<_> =
                    values.iter().filter_map(|value| value["name"].as_str()).collect();
                if names.len() < 2 {
                    return;
                }
                names.join(", ")
            }
            Value::Array(values) if values.is_empty() => return,
            Value::Object(fields) => match Duration::deserialize(value) {
                Ok(duration) => humantime::format_duration(duration).to_string(),
                Err(_) => {
                    let is_in_path =
                        |name: &str, value: &Value| name == "name" && value.is_string();
                    let fields = fields.iter().filter(|(name, value)| !is_in_path(name, value));
                    return fields
                        .for_each(|(name, value)| self.add(&format!("{path}.{name}"), value));
                }
            },
            Value::String(text) => text.clone(),
            other => other.to_string(),
        };
        self.0.insert(path.to_owned(), SettingValue { shown, digest: String::new() });
    }

    /// Returns the settings under `path`, with that prefix removed.
    pub(crate) fn with_prefix(&self, path: &str) -> impl Iterator<Item = (&str, &str)> {
        let prefix = format!("{path}.");
        let from = self.0.range(prefix.clone()..);
        from.map_while(move |(path, setting)| Some((path.strip_prefix(&prefix)?, &*setting.shown)))
    }

    /// Returns the settings that differ in `after`, sorted by path.
    pub(crate) fn differences(&self, after: &Self) -> Vec<SettingDiff> {
        let mut paths: Vec<_> = self.0.keys().chain(after.0.keys()).collect();
        paths.sort_unstable();
        paths.dedup();
        paths.retain(|path| self.0.get(*path) != after.0.get(*path));
        let shown = |source: &Self, path: &str| {
            source.0.get(path).map(|setting: &SettingValue| setting.shown.clone())
        };
        let difference = |path: &String| SettingDiff {
            before: shown(self, path.as_str()),
            after: shown(after, path.as_str()),
            path: path.clone(),
        };
        paths.into_iter().map(difference).collect()
    }
}

impl SettingDiff {
    /// Returns the service that the setting belongs to, if any.
    pub(crate) fn service(&self) -> Option<&str> {
        self.path.strip_prefix("service.")?.split('.').next()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use synod_jobs::AppState;
    use synod_manifest::ManifestOptions;

    use super::*;

    pub(crate) fn app_record(extra_toml: &str) -> AppRecord {
        let text = format!("app = 'shop'\n[service.web]\nrun = 'serve'\n{extra_toml}");
        let app =
            synod_manifest::parse(&text, "/srv/app.toml".as_ref(), &ManifestOptions::default())
                .expect("a manifest");
        let (builds, sources) = Default::default();
        AppRecord {
            app,
            builds,
            sources,
            orphan_after_ms: None,
            generation: 1,
            state: AppState::Run,
        }
    }

    #[test]
    fn detects_variable_change_without_revealing_values() {
        let before =
            AppSettings::from_record(&app_record("env = { KEY = 'first', SAME = 'same' }"));
        let after = AppSettings::from_record(&app_record(
            "env = { KEY = 'second', SAME = 'same' }\nstop.grace = '90s'",
        ));
        let differences = before.differences(&after);
        let actual: Vec<_> = differences
            .iter()
            .map(|difference| (&*difference.path, difference.after.as_deref()))
            .collect();
        assert_eq!(
            actual,
            [("service.web.env.KEY", Some(mask::MASK)), ("service.web.stop.grace", Some("1m 30s"))]
        );
        assert!(!serde_json::to_string(&after).unwrap().contains("second"));
    }
}
