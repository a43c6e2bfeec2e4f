//! Published ports, host names and networks.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use super::service::ServiceWriter;
use super::{ServiceSelection, keys, label};
use crate::long_syntax::{PORT_RANGE_MAX, port_range};
use crate::node::ComposeNode;
use crate::toml::{self, literal};

impl ServiceWriter<'_> {
    pub(super) fn write_network(&mut self) {
        let label = label(self.project, "services", self.name);
        if label != self.name {
            let problem = format!("Synod's commands call it {label}");
            self.list(self.node, &problem, "containers can use both names");
        }
        self.copy_text("hostname", "hostname");
        self.write_hosts();
        match self.text("network_mode") {
            None | Some("bridge" | "default") => {
                self.check_networks();
                self.write_aliases(&label);
                self.write_ports();
            }
            Some(mode @ ("host" | "none")) => self.set("network", literal(mode)),
            Some(mode) => {
                let problem = format!("`network_mode: {mode}` is not supported");
                self.refuse(self.node, &problem, "reach the other service by its name");
            }
        }
    }

    fn check_networks(&mut self) {
        for (_, attachment) in self.node.get_entries("networks") {
            self.check_keys(self.name, attachment, keys::ATTACHMENT);
        }
        for name in networks(self.node) {
            let network = self.definition("networks", name, self.node, keys::NETWORK);
            if let Some(driver) = network.and_then(|network| network.get("driver"))
                && !matches!(driver.text(), Some("" | "bridge" | "overlay"))
            {
                self.refuse(
                    driver,
                    "the network's `driver` is not supported",
                    "use `network_mode: host`",
                );
            }
        }
    }

    fn write_aliases(&mut self, label: &str) {
        let mut names = vec![self.name];
        names.extend(["container_name", "hostname"].into_iter().filter_map(|key| self.text(key)));
        names.extend(
            self.node
                .get_entries("networks")
                .iter()
                .flat_map(|(_, node)| node.get_texts("aliases")),
        );
        let links = self.project.services().iter().flat_map(|(_, node)| node.get_texts("links"));
        names.extend(links.filter_map(|link| link.strip_prefix(self.name)?.strip_prefix(':')));
        let mut aliases: BTreeSet<String> =
            names.into_iter().map(str::to_ascii_lowercase).collect();
        aliases.retain(|alias| !["", "localhost", label].contains(&alias.as_str()));
        self.set("aliases", toml::list(aliases.iter().map(|alias| literal(alias))));
    }

    fn write_hosts(&mut self) {
        let mut names = BTreeSet::new();
        for item in self.node.get_items("extra_hosts") {
            let Some((name, address)) = item.text().and_then(|text| text.split_once('=')) else {
                continue;
            };
            self.record_copy(item);
            if names.insert(name) {
                let address = if address == "host-gateway" { "host" } else { address };
                self.set(&format!("hosts.{}", toml::key(name)), literal(address));
            } else {
                self.list(
                    item,
                    &format!("`extra_hosts` repeats {name}"),
                    "the first address is used",
                );
            }
        }
    }

    fn write_ports(&mut self) {
        let mut ports: BTreeMap<u16, Vec<String>> = BTreeMap::new();
        for port in self.node.get_items("ports") {
            self.check_keys(self.name, port, keys::PORT);
            self.record_copy(port);
            if let Some(target) = self.port_target(port) {
                ports.entry(target).or_default().extend(self.host_address(port));
            }
        }
        for (target, addresses) in ports {
            let publish =
                toml::list(addresses.into_iter()).map(|list| format!(", publish = {list}"));
            let table =
                format!("{{ port = {target}, proto = \"tcp\"{} }}", publish.unwrap_or_default());
            self.set(&format!("ports.tcp-{target}"), table);
        }
    }

    fn port_target(&mut self, port: &ComposeNode) -> Option<u16> {
        let reason = match port.get_text("target")?.parse() {
            _ if port.get_text("protocol") != Some("tcp") => "it is not TCP".to_owned(),
            _ if self.is_task() => "the service is a task".to_owned(),
            Ok(target) => return Some(target),
            Err(_) => format!("its range has over {PORT_RANGE_MAX} ports"),
        };
        let problem = format!("an item of `ports` is not published, because {reason}");
        self.list(port, &problem, "use `network_mode: host` if you need it");
        None
    }

    fn host_address(&mut self, port: &ComposeNode) -> Option<String> {
        let Some(published) = port.get_text("published").filter(|text| !["", "0"].contains(text))
        else {
            self.list(
                port,
                "an item of `ports` gets no random host port",
                "name a host port to reach it from this machine",
            );
            return None;
        };
        let ip = port.get_text("host_ip").map(str::parse).transpose().ok();
        let Some((range, ip)) = port_range(published).zip(ip) else {
            self.refuse(
                port,
                "an item of `ports` is not valid",
                "correct `published` or `host_ip`",
            );
            return None;
        };
        let first = *range.start();
        if range.len() > 1 {
            self.list(
                port,
                &format!("only {first} of the host ports is published"),
                "it serves all replicas",
            );
        }
        Some(ip.map_or(first.to_string(), |ip| literal(&SocketAddr::new(ip, first).to_string())))
    }
}

/// Returns two services that share no network, if there are any.
pub(super) fn separated_services<'a>(
    selection: &ServiceSelection<'a>,
) -> Option<(&'a str, &'a str)> {
    let attached = selection.services.iter().filter(|(_, node)| node.get("network_mode").is_none());
    let groups: BTreeMap<_, _> =
        attached.map(|(name, node)| (networks(node), name.as_str())).collect();
    groups.iter().find_map(|(own, first)| {
        let (_, second) = groups.iter().find(|(other, _)| own.is_disjoint(other))?;
        Some((*first, *second))
    })
}

fn networks(service: &ComposeNode) -> BTreeSet<&str> {
    match service.get_entries("networks") {
        [] => ["default"].into(),
        entries => entries.iter().map(|(name, _)| name.as_str()).collect(),
    }
}
