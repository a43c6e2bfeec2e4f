//! Volumes, bind mounts, secrets and configs.

use std::collections::BTreeSet;

use super::service::ServiceWriter;
use super::{keys, label, replicas};
use crate::node::ComposeNode;
use crate::toml::{self, literal};
use crate::{path, units};

impl ServiceWriter<'_> {
    pub(super) fn write_mounts(&mut self) {
        let (mut mounts, mut files) = (Vec::new(), BTreeSet::new());
        for key in ["volumes", "tmpfs", "secrets", "configs"] {
            for item in self.node.get_items(key) {
                self.check_keys(self.name, item, keys::MOUNT);
                self.record_copy(item);
                mounts.extend(match key {
                    "tmpfs" => self.tmpfs(item),
                    "volumes" => self.volume(item),
                    _ => self.file(key, item, &mut files),
                });
            }
        }
        for source in files {
            self.set(&format!("files.{}", toml::key(&source)), literal(&source));
        }
        if !mounts.is_empty() {
            self.set("volumes", format!("[\n  {},\n]", mounts.join(",\n  ")));
        }
    }

    fn volume(&mut self, item: &ComposeNode) -> Option<String> {
        let source = match (item.get_text("type"), item.get_text("source")) {
            (Some("bind"), Some(source)) => {
                if item.get_bool("bind.create_host_path") == Some(false) {
                    self.require_file(item, source);
                }
                if path::name(source) == "docker.sock" {
                    self.refuse(
                        item,
                        "it mounts Docker's socket",
                        "Docker does not know Synod's containers",
                    );
                }
                bind_source(source)
            }
            (Some("tmpfs"), _) => tmpfs_source(item.get_text("tmpfs.size")),
            (Some("volume"), None | Some("")) => String::new(),
            (Some("volume"), Some(name)) => self.named_volume(item, name)?,
            _ => {
                self.refuse(
                    item,
                    "the volume's `type` is not supported",
                    "use volume, bind or tmpfs",
                );
                return None;
            }
        };
        Some(mount(&source, item.get_text("target")?, item.get_bool("read_only")))
    }

    fn named_volume(&mut self, item: &ComposeNode, name: &str) -> Option<String> {
        let driver = self.definition("volumes", name, item, keys::VOLUME)?.get("driver");
        if let Some(driver) = driver.filter(|driver| !matches!(driver.text(), Some("" | "local"))) {
            self.refuse(
                driver,
                "the volume's `driver` is not supported",
                "mount it on this machine, and bind it",
            );
        }
        // Counts the services of all profiles, so that selecting one changes no other service.
        let uses = self.project.services().iter().map(|(_, service)| {
            let mounts = service.get_items("volumes").iter();
            let mounts = mounts.filter(|mount| {
                mount.get_text("type") == Some("volume") && mount.get_text("source") == Some(name)
            });
            mounts.count() * usize::from(replicas(service))
        });
        let shared = if uses.sum::<usize>() > 1 { "shared = true, " } else { "" };
        Some(format!("volume = \"{}\", {shared}", label(self.project, "volumes", name)))
    }

    fn tmpfs(&mut self, item: &ComposeNode) -> Option<String> {
        let (target, options) = item.text()?.split_once(':').unwrap_or((item.text()?, ""));
        let mut size = None;
        for option in options.split(',').filter(|option| !["", "rw"].contains(option)) {
            match option.strip_prefix("size=") {
                Some(text) => size = Some(text),
                None => self.list(item, "options of `tmpfs` are ignored", "only `size` applies"),
            }
        }
        Some(mount(&tmpfs_source(size), target, None))
    }

    /// Mounts a secret or a config, and adds its source to `files` unless it is a file already.
    fn file(
        &mut self,
        section: &str,
        item: &ComposeNode,
        files: &mut BTreeSet<String>,
    ) -> Option<String> {
        let (name, target) = (item.get_text("source")?, item.get_text("target")?);
        let definition = self.definition(section, name, item, keys::FILE)?;
        self.record_copy(definition);
        if let Some(file) = definition.get_text("file") {
            self.require_file(definition, file);
            return Some(mount(&bind_source(file), target, Some(true)));
        }
        let source = match (definition.get_text("content"), definition.get_text("environment")) {
            (Some(content), _) => Some(self.add_config(name, content)),
            (_, variable) => variable.and_then(|name| self.selection.variables.secret(name)),
        };
        let Some(source) = source else {
            self.refuse(
                definition,
                &format!("`{name}` has no value"),
                "give it a `file`, or set its variable in the shell",
            );
            return None;
        };
        let table = mount(&format!("file = \"{source}\", "), target, None);
        files.insert(source);
        Some(table)
    }

    fn add_config(&mut self, name: &str, content: &str) -> String {
        let header = format!("config.{}", label(self.project, "configs", name));
        let table = (header.clone(), format!("value = {}\n", literal(content)));
        if !self.output.tables.contains(&table) {
            self.output.tables.push(table);
        }
        header
    }

    fn require_file(&mut self, node: &ComposeNode, file: &str) {
        if !self.project.host.files.exists(file) {
            self.refuse(node, &format!("{file} does not exist"), "create it, or correct the path");
        }
    }
}

/// Returns an item of `volumes`. `source` is its first keys, each followed by a comma.
fn mount(source: &str, target: &str, read_only: Option<bool>) -> String {
    let read_only = if read_only == Some(true) { ", read_only = true" } else { "" };
    format!("{{ {source}target = {}{read_only} }}", literal(target))
}

fn bind_source(source: &str) -> String {
    format!("bind = {}, ", literal(source))
}

/// Passes an invalid size on, for the manifest's parser to report.
fn tmpfs_source(size: Option<&str>) -> String {
    let size = size.filter(|text| *text != "0");
    let size = size.map(|text| units::parse_size(text).map_or_else(|| literal(text), toml::size));
    format!("tmpfs = {}, ", size.as_deref().unwrap_or("true"))
}
