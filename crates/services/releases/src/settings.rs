//! An app as a flat list of settings, which can be compared line by line.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use synod_jobs::AppRecord;
use synod_jobs::format::HasRepr;
use synod_spec::{
    App, ConfigSource, Container, ImageSource, Mesh, MeshMode, MountSource, Template,
    TemplateSegment,
};
use synod_text::format_size;

use crate::SettingDiff;
use crate::release::{Release, source_files};

/// The text that is shown in place of a variable's value.
pub const MASK: &str = "••••••";

/// Settings keyed by paths such as `service.web.env.PORT`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppSettings(BTreeMap<String, SettingValue>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct SettingValue {
    shown: String,
    /// Detects changes to masked values. Never displayed.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    digest: String,
}

impl AppSettings {
    /// Returns the settings of an applied app, with a fingerprint of each source file.
    #[must_use]
    pub fn from_record(record: &AppRecord) -> Self {
        let mut settings = Self::from_app(&record.app, &record.builds);
        for (name, service) in &record.app.services {
            for (file, hash) in record.sources.get(name).into_iter().flat_map(source_files) {
                let file = std::path::Path::new(file);
                let file = file.strip_prefix(&service.dir).unwrap_or(file).display();
                settings.add_fingerprint(format!("service.{name}.file.{file}"), hash);
            }
        }
        settings
    }

    /// Returns the settings of a release, with the versions of its configurations and secrets.
    #[must_use]
    pub fn from_release(release: &Release) -> Self {
        let Release { summary, manifest } = release;
        let mut settings = Self::from_app(&manifest.app, &manifest.builds);
        for (name, hash) in &manifest.sources {
            settings.add_fingerprint(format!("service.{name}.sources"), hash);
        }
        for (name, config) in &summary.bindings.configs {
            settings.add(&format!("config.{name}.version"), &config.version.into());
        }
        for (name, secret) in &summary.bindings.secrets {
            settings.add(&format!("secret.{name}.version"), &secret.version.into());
            settings.add(&format!("secret.{name}.previous"), &secret.previous.into());
        }
        settings
    }

    fn from_app(manifest: &App, builds: &BTreeMap<String, String>) -> Self {
        let mut settings = Self::default();
        let mut app = serde_json::to_value(manifest.to_repr()).unwrap_or_default();
        for (name, service) in &manifest.services {
            let (path, json) = (format!("service.{name}"), &mut app["services"][name]);
            if let (Some(_), Value::Object(fields)) = (&service.external, &mut *json) {
                fields.retain(|key, _| matches!(key.as_str(), "external" | "ports" | "resilience"));
            }
            ungroup(json, &["container", "resilience"]);
            json["meshed"] = Value::Null;
            if let Some(container) = &service.container {
                settings.add_container(&path, container, json);
            }
            json["resources"]["memory"] = service.resources.memory.map(format_size).into();
            let words: Vec<_> = service.run.iter().map(Template::to_string).collect();
            json["run"] = (!words.is_empty()).then(|| words.join(" ")).into();
            json["data"] = service.data.as_ref().map(Template::to_string).into();
            json["reload"] = (!service.files.is_empty()).then(|| service.reload.to_string()).into();
            json["files"] = Value::Null;
            for (file, source) in &service.files {
                settings.add(&format!("{path}.files.{file}"), &source.to_string().into());
            }
            json["env"] = Value::Null;
            for (variable, value) in &service.env {
                settings.add_masked(format!("{path}.env.{variable}"), value);
            }
            if let Some(hash) = builds.get(name) {
                settings.add_fingerprint(format!("{path}.program"), hash);
            }
        }
        manifest.mesh.iter().for_each(|mesh| settings.add_mesh(mesh));
        for name in manifest.routes.keys() {
            settings.add_route(name, app["routes"][name].take());
        }
        for (name, config) in &manifest.configs {
            app["configs"][name]["source"] = match &config.source {
                ConfigSource::File(path) => path.display().to_string().into(),
                ConfigSource::From { app, name } => format!("{app}/{name}").into(),
                // The text belongs to the configuration's version, and is compared line by line.
                ConfigSource::Value(_) => "value".into(),
            };
        }
        for (field, path) in [
            ("configs", "config"),
            ("retention", "events"),
            ("sagas", "saga"),
            ("schedules", "schedule"),
            ("secrets", "secret"),
            ("services", "service"),
            ("subscriptions", "subscription"),
        ] {
            settings.add(path, &app[field]);
        }
        settings
    }

    fn add_mesh(&mut self, mesh: &Mesh) {
        fn list(rules: &[impl ToString]) -> Value {
            format!("{:?}", Vec::from_iter(rules.iter().map(ToString::to_string))).into()
        }
        self.add("mesh", &if mesh.mode == MeshMode::Audit { "audit" } else { "true" }.into());
        for (target, rules) in &mesh.allow {
            self.add(&format!("allow.{target}"), &list(rules));
        }
        for (service, rules) in &mesh.egress {
            self.add(&format!("service.{service}.egress"), &list(rules));
        }
    }

    /// Adds the variables that a service takes from the shell of `synod up`, and from files.
    pub fn add_inherited_env(&mut self, service: &str, variables: &BTreeMap<String, String>) {
        for (name, value) in variables {
            let setting = SettingValue { shown: MASK.to_owned(), digest: digest(value) };
            self.0.insert(format!("service.{service}.variable.{name}"), setting);
        }
    }

    /// Rewrites the parts of a service's `json` whose stored form is hard to read or confidential.
    fn add_container(&mut self, path: &str, container: &Container, json: &mut Value) {
        let words = container.entrypoint.as_ref();
        json["entrypoint"] = words
            .map(|words| words.iter().map(Template::to_string).collect::<Vec<_>>().join(" "))
            .into();
        json["mounts"] = Value::Null;
        for mount in &container.mounts {
            let mode = if mount.read_only { ", read-only" } else { "" };
            json["volumes"][&mount.target] = (describe_mount(&mount.source) + mode).into();
        }
        let Some(image) = &container.image else {
            json["isolate"] = "sandbox".into();
            return;
        };
        json["image"] = image.source.to_string().into();
        json["image.digest"] = image.digest.clone().into();
        json["platform"] = image.platform.clone().into();
        if let ImageSource::Dockerfile(build) = &image.source {
            json["build.context"] = build.context.display().to_string().into();
            json["build.target"] = build.target.clone().into();
            for (name, value) in &build.args {
                self.add_masked(format!("{path}.build.args.{name}"), value);
            }
        }
    }

    fn add_masked(&mut self, path: String, value: &Template) {
        let setting =
            SettingValue { shown: mask_template(value), digest: digest(&value.to_string()) };
        self.0.insert(path, setting);
    }

    fn add_route(&mut self, name: &str, mut json: Value) {
        ungroup(&mut json, &["action", "conditions", "policies", "resilience"]);
        json["name"] = Value::Null;
        json["policy"] = json["shared"].take();
        json["rate"] = json["rates"].take();
        // A request header may hold a credential for the service.
        for verb in ["add", "set"] {
            let headers = json["request_headers"][verb].take();
            for (header, value) in headers.as_object().into_iter().flatten() {
                let setting =
                    SettingValue { shown: MASK.to_owned(), digest: digest(&value.to_string()) };
                self.0.insert(format!("route.{name}.request_headers.{verb}.{header}"), setting);
            }
        }
        self.add(&format!("route.{name}"), &json);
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
                    // In a route, `name` can be a header or a query parameter.
                    let is_in_path = |name: &str, value: &Value| {
                        name == "name" && value.is_string() && !path.starts_with("route.")
                    };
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

    /// Returns each setting's path and masked value, sorted by path.
    pub fn entries(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(path, setting)| (&**path, &*setting.shown))
    }

    /// Returns the settings under `path`, with that prefix removed.
    pub fn with_prefix(&self, path: &str) -> impl Iterator<Item = (&str, &str)> {
        let prefix = format!("{path}.");
        let from = self.0.range(prefix.clone()..);
        from.map_while(move |(path, setting)| Some((path.strip_prefix(&prefix)?, &*setting.shown)))
    }

    /// Returns the settings that differ in `after`, sorted by path.
    #[must_use]
    pub fn differences(&self, after: &Self) -> Vec<SettingDiff> {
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

/// Moves the members of `groups` up into `json`, where a manifest has them.
fn ungroup(json: &mut Value, groups: &[&str]) {
    let Value::Object(fields) = json else { return };
    for group in groups {
        if let Some(Value::Object(members)) = fields.remove(*group) {
            fields.extend(members);
        }
    }
}

fn describe_mount(source: &MountSource) -> String {
    match source {
        MountSource::Anonymous => "anonymous volume".to_owned(),
        MountSource::Bind(path) => path.display().to_string(),
        MountSource::File(name) => format!("file {name}"),
        MountSource::Tmpfs { size: None } => "tmpfs".to_owned(),
        MountSource::Tmpfs { size: Some(size) } => format!("tmpfs of {}", format_size(*size)),
        MountSource::Volume { name, shared: false } => format!("volume {name}"),
        MountSource::Volume { name, shared: true } => format!("shared volume {name}"),
    }
}

/// Formats a variable's value with its references visible and its literal text masked.
fn mask_template(value: &Template) -> String {
    let rendered = |segment: &TemplateSegment| match segment {
        TemplateSegment::Literal(_) => MASK.to_owned(),
        TemplateSegment::Env { name, default: Some(_) } => format!("${{env.{name}:-{MASK}}}"),
        reference => reference.to_string(),
    };
    value.segments.iter().map(rendered).collect()
}

fn digest(text: &str) -> String {
    synod_base::hex(&synod_crypto::sha256(text.as_bytes())[..16])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn container_settings_are_readable_and_masked() {
        let text = include_str!("../../../core/manifest/testdata/containers.toml");
        let app = synod_manifest::parse(text, "/app.toml".as_ref(), &Default::default()).unwrap();
        let settings = AppSettings::from_app(&app, &BTreeMap::new());
        for entry in [
            ("service.api.build.args.TOKEN", MASK),
            ("service.db.image", "postgres:17"),
            ("service.db.resources.memory", "1GiB"),
            ("service.db.volumes./data", "volume pgdata"),
        ] {
            assert!(settings.entries().any(|other| other == entry), "{entry:?}");
        }
        assert!(settings.entries().all(|(_, value)| !value.contains("hidden")));
    }

    #[test]
    fn route_settings_have_their_manifest_keys() {
        let text = include_str!("../../../core/manifest/testdata/gateway.toml");
        let app = synod_manifest::parse(text, "/app.toml".as_ref(), &Default::default()).unwrap();
        let settings = AppSettings::from_app(&app, &BTreeMap::new());
        for entry in [
            ("route.all.deadline", "2s"),
            ("route.all.query.name", "2"),
            ("route.all.rate.1.by", "consumer"),
            ("route.all.request_headers.set.x-a", MASK),
            ("route.text.respond.status", "503"),
            ("service.api.retry.attempts", "3"),
        ] {
            assert!(settings.entries().any(|other| other == entry), "{entry:?}");
        }
    }
}
