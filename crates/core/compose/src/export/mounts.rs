//! Exports a service's volumes, and the files of its configurations and secrets.

use serde_json::{Value, json};
use synod_spec::{
    ConfigSource, DATA_PATH, FILES_PATH, FileSource, Mount, MountSource, SecretSource,
};

use super::variables::variable_name;
use super::{ServiceExporter, escape};

impl ServiceExporter<'_> {
    pub(super) fn export_mounts(&mut self) {
        let service = self.service;
        service.mounts().iter().for_each(|mount| self.mount(mount));
        for name in service.files.keys() {
            self.mount_file(name, &format!("{FILES_PATH}/{name}"));
        }
        if service.data.is_some() {
            let name = format!("{}.data", service.name);
            let source = MountSource::Volume { name, shared: false };
            self.mount(&Mount { source, target: DATA_PATH.into(), read_only: false });
            self.omit("data", "becomes an empty volume that root owns; copy the files into it");
        }
    }

    fn mount(&mut self, Mount { source, target, read_only }: &Mount) {
        let mut mount = match source {
            MountSource::Anonymous => json!({"type": "volume"}),
            MountSource::Bind(path) => json!({"type": "bind", "source": self.path(path)}),
            MountSource::File(name) => return self.mount_file(name, target),
            MountSource::Tmpfs { size: None } => json!({"type": "tmpfs"}),
            MountSource::Tmpfs { size } => json!({"type": "tmpfs", "tmpfs": {"size": size}}),
            MountSource::Volume { name, .. } => {
                self.project.document["volumes"][name] = json!({});
                json!({"type": "volume", "source": name})
            }
        };
        mount["target"] = escape(target).into();
        if *read_only {
            mount["read_only"] = true.into();
        }
        self.push("volumes", mount);
    }

    fn mount_file(&mut self, file: &str, target: &str) {
        let (kind, name, definition) = match self.service.files.get(file) {
            Some(FileSource::Config(name)) => ("config", name, self.config(name)),
            Some(FileSource::Secret { name, previous: false }) => {
                ("secret", name, self.secret(name))
            }
            _ => return self.omit("files", &format!("{file} needs Synod's rotation of secrets")),
        };
        let definition = definition.unwrap_or_else(|| {
            let variable = variable_name(&format!("{kind}_{name}"));
            let (remedy, definition) = if self.options.for_swarm {
                (format!("run `docker {kind} create {name} FILE`"), json!({"external": true}))
            } else {
                (format!("set the variable {variable}"), json!({"environment": variable}))
            };
            self.project.omissions.insert(format!("{kind}.{name}: has no value; {remedy}"));
            definition
        });
        let section = format!("{kind}s");
        self.project.document[&section][name] = definition;
        self.push(&section, json!({"source": name, "target": escape(target)}));
    }

    fn config(&self, name: &str) -> Option<Value> {
        let config = self.app.configs.get(name)?;
        match &config.source {
            ConfigSource::File(path) if config.active.is_empty() => {
                Some(json!({"file": self.path(path)}))
            }
            _ if self.options.for_swarm => None,
            _ => Some(json!({"content": escape(&(self.options.config_value)(name, "")?)})),
        }
    }

    fn secret(&self, name: &str) -> Option<Value> {
        match self.app.secrets.get(name)? {
            SecretSource::File(path) => Some(json!({"file": self.path(path)})),
            SecretSource::Env(name) if !self.options.for_swarm => {
                Some(json!({"environment": name}))
            }
            _ => None,
        }
    }
}
