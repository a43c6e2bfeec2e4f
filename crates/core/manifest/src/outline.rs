//! The first pass over a manifest, which collects the names that it declares.
//!
//! References may point forward, so all names must be known before any is resolved.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use synod_spec::{Kind, NetworkMode, Port, Protocol, RestartWhen, SecretSource};
use synod_text::did_you_mean;
use synod_toml::{TomlEntry, TomlNode};

use crate::port::{OutlinePort, read_ports};
use crate::reader::{ManifestReader, labeled_list};

/// The names that a manifest declares.
#[derive(Default)]
pub(crate) struct ManifestOutline<'a> {
    pub(crate) services: BTreeMap<&'a str, OutlineService<'a>>,
    pub(crate) routes: BTreeSet<&'a str>,
    /// Those of `routes` that have `for`.
    pub(crate) attached_routes: BTreeSet<&'a str>,
    pub(crate) sagas: BTreeSet<&'a str>,
    pub(crate) configs: BTreeSet<&'a str>,
    pub(crate) secrets: BTreeMap<String, SecretSource>,
    /// The tables of the shared policies.
    pub(crate) policies: BTreeMap<&'a str, TomlNode>,
    pub(crate) is_meshed: bool,
}

/// The parts of a service that references can use.
pub(crate) struct OutlineService<'a> {
    pub(crate) name: &'a str,
    pub(crate) kind: Kind,
    pub(crate) isolation: Isolation,
    pub(crate) network: NetworkMode,
    pub(crate) restart_when: RestartWhen,
    pub(crate) has_files: bool,
    /// In manifest order. Includes invalid ports, so that a reference to one causes no second
    /// error.
    pub(crate) ports: Vec<OutlinePort<'a>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Isolation {
    Image,
    Process,
    Sandbox,
}

impl<'a> ManifestOutline<'a> {
    /// Reads the names, kinds and ports. The caller adds configurations, secrets and policies.
    pub(crate) fn read(
        reader: &ManifestReader<'_>,
        services: &'a [TomlEntry],
        routes: &'a [TomlEntry],
        sagas: &'a [TomlEntry],
        is_meshed: bool,
    ) -> Self {
        let outline = |entry: &'a TomlEntry| {
            (entry.key.as_str(), OutlineService::read(reader, entry, is_meshed))
        };
        let attached = routes.iter().filter(|entry| entry.node.get("for").is_some());
        Self {
            services: services.iter().map(outline).collect(),
            routes: routes.iter().map(|entry| entry.key.as_str()).collect(),
            attached_routes: attached.map(|entry| entry.key.as_str()).collect(),
            sagas: sagas.iter().map(|entry| entry.key.as_str()).collect(),
            is_meshed,
            ..Self::default()
        }
    }

    /// Reads `"secret.NAME"`, and returns the name.
    pub(crate) fn read_secret(
        &self,
        reader: &ManifestReader<'_>,
        node: &TomlNode,
    ) -> Option<String> {
        let is_reference = node.as_str().is_some_and(|text| text.starts_with("${secret."));
        let text = if is_reference { String::new() } else { reader.string(node)? };
        let Some(name) = text.strip_prefix("secret.") else {
            let help = "declare [secret.NAME], and write \"secret.NAME\" here";
            reader.report_help(node, "must name a secret", help);
            return None;
        };
        check_declared("secret", name, self.secrets.keys().map(String::as_str))
            .map_err(|(message, help)| reader.report_help(node, message, help))
            .ok()?;
        Some(name.to_owned())
    }

    /// Reads the name of a secret that holds a certificate or its key.
    pub(crate) fn read_pem_secret(
        &self,
        reader: &ManifestReader<'_>,
        node: &TomlNode,
    ) -> Option<String> {
        let name = self.read_secret(reader, node)?;
        if let Some(SecretSource::Generate { .. }) = self.secrets.get(&name) {
            let help = format!("write file = \"PATH\" in [secret.{name}]");
            reader.report_help(node, "needs PEM text, but the secret is random", help);
        }
        Some(name)
    }

    /// Returns the error message and hint for an unknown service.
    pub(crate) fn unknown_service(&self, name: &str) -> (String, String) {
        let suggestion = did_you_mean(name, self.services.keys().copied());
        let message = format!("there is no service {name:?}{suggestion}");
        (message, labeled_list("the services are", self.services.keys()))
    }
}

impl<'a> OutlineService<'a> {
    fn read(reader: &ManifestReader<'_>, entry: &'a TomlEntry, is_meshed: bool) -> Self {
        let node = &entry.node;
        let isolation = match read_isolation(reader, node) {
            // Plain processes share loopback, and could bypass every rule.
            Isolation::Process if is_meshed => Isolation::Sandbox,
            isolation => isolation,
        };
        let network = node.get("network").and_then(|node| reader.choice(node, &NETWORKS));
        let when = node.get("restart").and_then(|node| node.get("when"));
        Self {
            name: &entry.key,
            kind: node.get("kind").map_or(Kind::Service, |node| read_kind(reader, node)),
            isolation,
            network: network.unwrap_or(match isolation {
                Isolation::Image => NetworkMode::Private,
                Isolation::Sandbox if is_meshed => NetworkMode::Private,
                Isolation::Process | Isolation::Sandbox => NetworkMode::Host,
            }),
            restart_when: when.and_then(|node| reader.choice(node, &RESTARTS)).unwrap_or_default(),
            has_files: node.get("files").is_some_and(|node| !node.entries().is_empty()),
            ports: node.get("ports").map(|node| read_ports(reader, node)).unwrap_or_default(),
        }
    }

    /// Returns the named port, or an error message and hint.
    pub(crate) fn port(&self, name: &str) -> Result<&Port, (String, String)> {
        let names = || self.ports.iter().map(|declared| declared.port.name.as_str());
        match self.ports.iter().find(|declared| declared.port.name == name) {
            Some(declared) => Ok(&declared.port),
            None => {
                let suggestion = did_you_mean(name, names());
                let message = format!("service {:?} has no port {name:?}{suggestion}", self.name);
                Err((message, labeled_list("its ports are", names())))
            }
        }
    }

    /// Returns the first port that uses one of `protocols`.
    pub(crate) fn first_port(&self, protocols: &[Protocol]) -> Option<&Port> {
        let mut ports = self.ports.iter().map(|declared| &declared.port);
        ports.find(|port| protocols.contains(&port.protocol))
    }
}

/// Fails with a message and a hint if `name` is not among `declared`.
pub(crate) fn check_declared<'n>(
    noun: &str,
    name: &str,
    declared: impl Iterator<Item = &'n str> + Clone,
) -> Result<(), (String, String)> {
    if declared.clone().any(|other| other == name) {
        return Ok(());
    }
    let message = format!("there is no {noun} {name:?}{}", did_you_mean(name, declared.clone()));
    Err((message, labeled_list(&format!("the {noun}s are"), declared)))
}

const NETWORKS: [(&str, NetworkMode); 3] =
    [("host", NetworkMode::Host), ("none", NetworkMode::None), ("private", NetworkMode::Private)];
const RESTARTS: [(&str, RestartWhen); 3] = [
    ("always", RestartWhen::Always),
    ("never", RestartWhen::Never),
    ("on-failure", RestartWhen::OnFailure),
];

fn read_isolation(reader: &ManifestReader<'_>, service: &TomlNode) -> Isolation {
    if service.get("image").is_some() || service.get("build").is_some_and(is_image_build) {
        return Isolation::Image;
    }
    let Some(node) = service.get("isolate") else { return Isolation::Process };
    let choices = [("none", Isolation::Process), ("sandbox", Isolation::Sandbox)];
    reader.choice(node, &choices).unwrap_or(Isolation::Sandbox)
}

/// Returns whether a `build` describes an image instead of a command.
pub(crate) fn is_image_build(build: &TomlNode) -> bool {
    ["context", "dockerfile", "inline"].iter().any(|key| build.get(key).is_some())
}

fn read_kind(reader: &ManifestReader<'_>, node: &TomlNode) -> Kind {
    let Some(text) = reader.string(node) else { return Kind::Service };
    match text.as_str() {
        "daemon" | "service" => return Kind::Service,
        "task" => return Kind::Task,
        other => {
            let suggestion = did_you_mean(other, ["daemon", "service", "task"]);
            reader.report_help(node, format!("unknown kind {other:?}{suggestion}"), KIND_HELP);
        }
    }
    Kind::Service
}

const KIND_HELP: &str =
    "\"service\" runs until stopped, \"task\" runs to completion, \"daemon\" runs on each node";

/// Reports ports with the same fixed number, which would conflict in one network namespace.
pub(crate) fn check_fixed_ports(reader: &ManifestReader<'_>, outline: &ManifestOutline<'_>) {
    let mut ports: Vec<_> = outline
        .services
        .values()
        .flat_map(|service| service.ports.iter().map(move |declared| (service, declared)))
        .collect();
    ports.sort_by_key(|(_, declared)| declared.node.span.start);
    let mut port_owners: BTreeMap<_, (&str, &str)> = BTreeMap::new();
    for (service, declared) in ports {
        let Some(number) = declared.port.number else { continue };
        let namespace = (service.network != NetworkMode::Host).then_some(service.name);
        if let Some((first_service, first_port)) = port_owners.get(&(namespace, number)) {
            let message = format!(
                "port {number} is already used by port {first_port:?} of service \
                 {first_service:?}"
            );
            let help = "give one of them another number or \"auto\"";
            reader.report_help(declared.node, message, help);
        }
        port_owners.entry((namespace, number)).or_insert((service.name, &declared.port.name));
    }
}

/// Reports published addresses that overlap each other or a fixed port on the host.
pub(crate) fn check_published_ports(reader: &ManifestReader<'_>, outline: &ManifestOutline<'_>) {
    let ports = || {
        outline
            .services
            .values()
            .flat_map(|service| service.ports.iter().map(move |declared| (service, declared)))
    };
    let mut published: Vec<(SocketAddr, &str)> = Vec::new();
    for (service, declared) in ports() {
        for &address in &declared.port.publish {
            let listener = ports().find(|(other, declared)| {
                other.network == NetworkMode::Host && declared.port.number == Some(address.port())
            });
            let publisher = published.iter().find(|(other, _)| overlap(address, *other));
            let owner = listener.map(|(other, _)| other.name).or(publisher.map(|(_, name)| *name));
            if let Some(owner) = owner {
                let message = format!("cannot publish {address}: service {owner:?} uses that port");
                let node = declared.node.get("publish").unwrap_or(declared.node);
                reader.report_help(node, message, "publish another port");
            }
            published.push((address, service.name));
        }
    }
}

fn overlap(a: SocketAddr, b: SocketAddr) -> bool {
    let has_wildcard = a.ip().is_unspecified() || b.ip().is_unspecified();
    a == b || a.port() == b.port() && a.is_ipv4() == b.is_ipv4() && has_wildcard
}
