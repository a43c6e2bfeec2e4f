//! Rewrites the short forms of a file to their long forms, and resolves its paths.

use std::net::IpAddr;
use std::ops::RangeInclusive;

use crate::node::{ComposeError, ComposeNode, NodeValue};
use crate::{ComposeHost, merge, path};

/// A longer range of ports stays one item, whose `target` is the range.
pub(crate) const PORT_RANGE_MAX: usize = 128;

pub(crate) struct SyntaxExpander<'a> {
    pub(crate) host: ComposeHost<'a>,
    /// The directory that the file's paths are relative to.
    pub(crate) dir: &'a str,
    pub(crate) errors: &'a mut Vec<ComposeError>,
}

impl SyntaxExpander<'_> {
    pub(crate) fn expand_file(&mut self, root: &mut ComposeNode) {
        for (section, definitions) in root.entries_mut() {
            for (_, definition) in definitions.entries_mut() {
                match section.as_str() {
                    "configs" | "secrets" => self.resolve_path(definition, "file"),
                    "services" => self.expand_keys(definition),
                    _ => {}
                }
            }
        }
    }

    fn expand_keys(&mut self, map: &mut ComposeNode) {
        for (key, node) in map.entries_mut() {
            node.value = match key.as_str() {
                _ if matches!(node.value, NodeValue::Null) => continue,
                "annotations" | "args" | "environment" | "labels" | "sysctls" => {
                    self.map(key, node)
                }
                "build" => self.build(node),
                "configs" | "dns" | "dns_search" | "env_file" | "extra_hosts" | "ports"
                | "secrets" | "tmpfs" | "volumes" => self.list(key, node),
                "depends_on" | "networks" => self.map(key, node),
                _ => continue,
            };
        }
    }

    fn build(&mut self, node: &ComposeNode) -> NodeValue {
        let mut build = long_form(node, "context");
        if !build.get_text("context").is_some_and(is_remote) {
            self.resolve_path(&mut build, "context");
        }
        self.expand_keys(&mut build);
        build.value
    }

    /// Converts a list of `NAME` and `NAME=value` to a map.
    fn map(&mut self, key: &str, node: &ComposeNode) -> NodeValue {
        if matches!(node.value, NodeValue::Map(_)) {
            return node.value.clone();
        }
        let mut map = node.with_fields(&[]);
        for item in node.items() {
            let Some(text) = item.interpolated() else {
                self.errors.push(item.error(format!("an item of `{key}` must be a string")));
                continue;
            };
            match text.split_assignment() {
                Some((name, value)) => map.set(name, item.with_value(NodeValue::Text(value))),
                None if key == "depends_on" => {
                    map.set(text.as_str(), item.with_fields(&[("condition", "service_started")]));
                }
                None => map.set(text.as_str(), item.with_value(NodeValue::Null)),
            }
        }
        map.value
    }

    fn list(&mut self, key: &str, node: &ComposeNode) -> NodeValue {
        let mut items = Vec::new();
        for item in node.items() {
            let one = |item: Option<ComposeNode>| item.map(|item| vec![item]);
            let (expanded, syntax) = match key {
                "configs" => (one(file_mount(item, "/")), "the name of a config"),
                "env_file" => (one(self.env_file(item)), "a path"),
                "extra_hosts" => (extra_hosts(item), "NAME=ADDRESS"),
                "ports" => (ports(item), "[[ADDRESS:]HOST_PORT:]PORT[/PROTOCOL]"),
                "secrets" => (one(file_mount(item, "/run/secrets")), "the name of a secret"),
                "volumes" => (one(self.volume(item)), "[SOURCE:]TARGET[:OPTIONS]"),
                _ => (item.text().map(|_| vec![item.clone()]), "a string"),
            };
            let Some(expanded) = expanded else {
                let found = item.text().map_or("item".to_owned(), |text| format!("{text:?}"));
                self.errors.push(item.error(format!("invalid {found} in `{key}`; write {syntax}")));
                continue;
            };
            items.extend(expanded);
        }
        merge::deduplicate(&mut items, key);
        NodeValue::List(items)
    }

    fn env_file(&self, item: &ComposeNode) -> Option<ComposeNode> {
        let mut file = long_form(item, "path");
        self.resolve_path(&mut file, "path");
        file.get_text("path").is_some().then_some(file)
    }

    fn volume(&self, item: &ComposeNode) -> Option<ComposeNode> {
        let mut volume = match item.text() {
            Some(text) => short_volume(item, text)?,
            None => item.clone(),
        };
        volume.set_default("type", volume_type(item.get_text("source").unwrap_or_default()));
        if volume.get_text("type") == Some("bind") {
            volume.get_text("source")?;
            self.resolve_path(&mut volume, "source");
        }
        let target = volume.entry_mut("target")?;
        *target = target.with_text(&path::join("/", target.text()?));
        Some(volume)
    }

    fn resolve_path(&self, map: &mut ComposeNode, key: &str) {
        if let Some(node) = map.entry_mut(key)
            && let Some(text) = node.text()
        {
            *node = node.with_text(&self.host.resolve_path(self.dir, text));
        }
    }
}

/// Returns whether a build context or an included file is a URL.
pub(crate) fn is_remote(path: &str) -> bool {
    path.contains("://") || path.starts_with("git@") || path.starts_with("github.com/")
}

/// Converts a scalar to a map with the single key `key`.
pub(crate) fn long_form(node: &ComposeNode, key: &str) -> ComposeNode {
    node.text().map_or_else(|| node.clone(), |text| node.with_fields(&[(key, text)]))
}

fn volume_type(source: &str) -> &'static str {
    if source.starts_with(['.', '/', '~']) { "bind" } else { "volume" }
}

fn short_volume(item: &ComposeNode, text: &str) -> Option<ComposeNode> {
    let parts: Vec<&str> = text.split(':').collect();
    let (source, target, options) = match parts[..] {
        _ if parts.contains(&"") => return None,
        [target] => ("", target, ""),
        [source, target] => (source, target, ""),
        [source, target, options] => (source, target, options),
        _ => return None,
    };
    let mut volume =
        item.with_fields(&[("type", volume_type(source)), ("source", source), ("target", target)]);
    for option in options.split(',') {
        match option {
            "nocopy" => volume.set("volume", item.with_fields(&[("nocopy", "true")])),
            "ro" => volume.set_default("read_only", "true"),
            "rshared" | "rslave" | "shared" | "slave" => {
                volume.set("bind", item.with_fields(&[("propagation", option)]));
            }
            // The others are defaults, SELinux labels, and cache modes for macOS.
            _ => {}
        }
    }
    Some(volume)
}

/// Expands a service's use of a secret or config, which is mounted in `dir` by default.
fn file_mount(item: &ComposeNode, dir: &str) -> Option<ComposeNode> {
    let mut mount = long_form(item, "source");
    let target = path::join(dir, mount.get_text("target").unwrap_or(mount.get_text("source")?));
    mount.set("target", item.with_text(&target));
    Some(mount)
}

/// Returns items of the form `NAME=ADDRESS`.
fn extra_hosts(item: &ComposeNode) -> Option<Vec<ComposeNode>> {
    let host = |node: &ComposeNode, name: &str, address: &str| {
        node.with_text(&format!("{name}={}", address.trim_matches(['[', ']'])))
    };
    if let Some(text) = item.text() {
        let (name, address) = text.split_once(['=', ':'])?;
        return Some(vec![host(item, name, address)]);
    }
    let hosts = item.entries().iter().flat_map(|(name, addresses)| {
        addresses.items().iter().map(move |node| Some(host(node, name, node.text()?)))
    });
    hosts.collect()
}

fn ports(item: &ComposeNode) -> Option<Vec<ComposeNode>> {
    let Some(text) = item.text() else {
        let mut port = item.clone();
        port.set_default("protocol", "tcp");
        return port_range(item.get_text("target")?).map(|_| vec![port]);
    };
    let text = text.to_ascii_lowercase();
    let (mapping, protocol) = text.split_once('/').unwrap_or((&text, "tcp"));
    let (host, target) = mapping.rsplit_once(':').unwrap_or(("", mapping));
    let (address, published) = host.rsplit_once(':').unwrap_or(("", host));
    let address = address.trim_matches(['[', ']']);
    if !address.is_empty() {
        address.parse::<IpAddr>().ok()?;
    }
    let port = |published: &str, target: &str| {
        let host = [("host_ip", address), ("published", published)];
        item.with_fields(&[host, [("target", target), ("protocol", protocol)]].concat())
    };
    let targets = port_range(target)?;
    let host_ports = if published.is_empty() { None } else { Some(port_range(published)?) };
    match host_ports {
        _ if !(2..=PORT_RANGE_MAX).contains(&targets.len()) => Some(vec![port(published, target)]),
        None => Some(targets.map(|target| port("", &target.to_string())).collect()),
        Some(host_ports) => (host_ports.len() == targets.len()).then(|| {
            let pairs = host_ports.zip(targets);
            pairs.map(|(host, target)| port(&host.to_string(), &target.to_string())).collect()
        }),
    }
}

pub(crate) fn port_range(text: &str) -> Option<RangeInclusive<u16>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    Some(first.parse().ok()?..=last.parse().ok()?).filter(|range| !range.is_empty())
}
