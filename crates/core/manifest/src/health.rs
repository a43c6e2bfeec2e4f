//! `service.health`: the probes.

use synod_spec::{Health, Kind, Probe, ProbeAction, ProbeRole, Protocol};
use synod_text::did_you_mean;
use synod_toml::{NodeValue, TomlNode};

use crate::defaults;
use crate::outline::{Isolation, OutlineService};
use crate::path::is_request_path;
use crate::reader::ManifestReader;
use crate::section::{ManifestSection, SectionKeys};

pub(crate) const HEALTH_KEYS: SectionKeys =
    SectionKeys { supported: &["live", "ready", "start"], planned: &[] };
pub(crate) const PROBE_KEYS: SectionKeys =
    SectionKeys { supported: &["check", "every", "fails", "grace", "timeout"], planned: &[] };
/// A start probe has no `fails`: it only has to pass once within its grace period.
pub(crate) const START_PROBE_KEYS: SectionKeys =
    SectionKeys { supported: &["check", "every", "grace", "timeout"], planned: &[] };

/// Reads the probes of a service.
pub(crate) fn read_health(
    reader: &ManifestReader<'_>,
    node: &TomlNode,
    service: &OutlineService<'_>,
) -> Option<Health> {
    if service.kind == Kind::Task {
        let help = "a task is done when it exits; remove health";
        reader.report_help(node, "a task cannot have health probes", help);
        return None;
    }
    let section = ManifestSection::open(reader, node, &HEALTH_KEYS)?;
    let default = defaults::health(service);
    let read = |role: ProbeRole, default: Option<Probe>| match section.get(&role.to_string()) {
        Some(node) => read_probe(reader, node, service, role),
        None => Some(default),
    };
    let ready = read(ProbeRole::Ready, default.ready);
    let live = read(ProbeRole::Live, default.live);
    let start = read(ProbeRole::Start, default.start);
    Some(Health { ready: ready?, live: live?, start: start? })
}

/// Reads a probe. Returns `None` if it is invalid, and `Some(None)` if it is disabled.
fn read_probe(
    reader: &ManifestReader<'_>,
    node: &TomlNode,
    service: &OutlineService<'_>,
    role: ProbeRole,
) -> Option<Option<Probe>> {
    if is_image_check(node) {
        if role != ProbeRole::Ready || service.isolation != Isolation::Image {
            reader.report_help(
                node,
                "\"image\" applies only to the ready probe of an image",
                CHECK_HELP,
            );
        }
        return Some(None);
    }
    if let NodeValue::Array(_) | NodeValue::String(_) = node.value {
        if node.as_str().is_some() && reader.string(node)? == "none" {
            return Some(None);
        }
        let action = read_check(reader, node, service, role)?;
        return Some(Some(Probe::with_defaults(role, action)));
    }
    let keys = if role == ProbeRole::Start { &START_PROBE_KEYS } else { &PROBE_KEYS };
    if !matches!(node.value, NodeValue::Table(_)) {
        let message = format!("must be a check or a table, found {}", node.kind());
        reader.report_help(node, message, CHECK_HELP);
        return None;
    }
    let section = ManifestSection::open(reader, node, keys)?;
    let action = section
        .require("check", CHECK_HELP)
        .and_then(|node| read_check(reader, node, service, role));
    let duration = |key, range| section.get(key).map(|node| reader.duration(node, range));
    let every = section.get("every").filter(|node| !is_auto(node));
    let every = every.map(|node| reader.duration(node, defaults::PROBE_EVERY_RANGE));
    let timeout = duration("timeout", defaults::PROBE_TIMEOUT_RANGE);
    let grace = duration("grace", defaults::PROBE_GRACE_RANGE);
    let fails = match role {
        ProbeRole::Start => None,
        ProbeRole::Live | ProbeRole::Ready => section.get("fails"),
    };
    let fails = fails.map(|node| reader.integer(node, defaults::PROBE_FAILS_RANGE));
    let mut probe = Probe::with_defaults(role, action?);
    let is_default = every == Some(Some(probe.interval));
    probe.interval_is_explicit = is_default && role != ProbeRole::Start;
    probe.interval = every.unwrap_or(Some(probe.interval))?;
    probe.timeout = timeout.unwrap_or(Some(probe.timeout))?;
    probe.grace = grace.unwrap_or(Some(probe.grace))?;
    probe.failure_threshold = fails.unwrap_or(Some(probe.failure_threshold))?;
    Some(Some(probe))
}

/// Returns whether the probe is the image's health check, with no default if the image has none.
pub(crate) fn is_image_check(node: &TomlNode) -> bool {
    node.as_str() == Some("image")
}

/// Returns whether the value is `"auto"`. [`expand`](crate::expand) writes that for the default
/// interval, which is not a single duration.
fn is_auto(node: &TomlNode) -> bool {
    matches!(&node.value, NodeValue::String(text) if text == "auto")
}

fn read_check(
    reader: &ManifestReader<'_>,
    node: &TomlNode,
    service: &OutlineService<'_>,
    role: ProbeRole,
) -> Option<ProbeAction> {
    if let Some(words) = node.as_array() {
        return read_exec_args(reader, node, words);
    }
    let text = reader.string(node)?;
    let (check_kind, argument) = match text.split_once(':') {
        Some((check_kind, argument)) => (check_kind, Some(argument)),
        None => (text.as_str(), None),
    };
    match (check_kind, argument) {
        ("http", Some(argument)) => read_http(reader, node, service, argument),
        ("log", Some(pattern)) => read_log(reader, node, role, pattern),
        ("tcp", port) => {
            let port = find_port(reader, node, service, port)?;
            Some(ProbeAction::Tcp { port })
        }
        ("exec", Some(command)) => read_exec(reader, node, command),
        ("grpc", argument) => read_grpc(reader, node, service, argument),
        ("exec" | "http" | "log", None) => {
            let message = format!("{check_kind:?} needs an argument after a colon");
            reader.report_help(node, message, CHECK_HELP);
            None
        }
        _ => {
            let suggestion =
                did_you_mean(check_kind, ["exec", "grpc", "http", "log", "none", "tcp"]);
            reader.report_help(node, format!("unknown check {text:?}{suggestion}"), CHECK_HELP);
            None
        }
    }
}

const CHECK_HELP: &str = "checks are \"http:/path\", \"http:PORT/path\", \"tcp\", \"tcp:PORT\", \
    \"grpc\", \"grpc:PORT\", \"grpc:PORT/SERVICE\", \"exec:COMMAND\", \"log:REGEX\", and \"none\" alone for no probe; PORT is the name of a port";

fn read_exec(reader: &ManifestReader<'_>, node: &TomlNode, command: &str) -> Option<ProbeAction> {
    if command.trim().is_empty() {
        reader.report_help(node, "the command is empty", CHECK_HELP);
        return None;
    }
    Some(ProbeAction::Exec { command: command.to_owned() })
}

fn read_exec_args(
    reader: &ManifestReader<'_>,
    node: &TomlNode,
    words: &[TomlNode],
) -> Option<ProbeAction> {
    let args: Vec<_> = words.iter().map(|word| reader.string(word)).collect::<Option<_>>()?;
    if args.first().is_none_or(String::is_empty) {
        reader.report(node, "the program is empty");
        return None;
    }
    Some(ProbeAction::ExecArgs { args })
}

fn read_grpc(
    reader: &ManifestReader<'_>,
    node: &TomlNode,
    service: &OutlineService<'_>,
    argument: Option<&str>,
) -> Option<ProbeAction> {
    let (port, grpc_service) = argument
        .unwrap_or_default()
        .split_once('/')
        .unwrap_or_else(|| (argument.unwrap_or_default(), ""));
    let port = match port {
        "" => match service.first_port(&[Protocol::Grpc]) {
            Some(port) => port.name.clone(),
            None => {
                let help = format!("give [service.{}] a port with proto = \"grpc\"", service.name);
                reader.report_help(node, "there is no grpc port to probe", help);
                return None;
            }
        },
        port => find_port(reader, node, service, Some(port))?,
    };
    if service.port(&port).is_ok_and(|port| port.protocol == Protocol::Http) {
        let help = format!("write \"http:{port}/path\", or proto = \"grpc\" for the port");
        reader.report_help(node, format!("port {port:?} does not speak grpc"), help);
        return None;
    }
    Some(ProbeAction::Grpc { port, service: grpc_service.to_owned() })
}

fn read_http(
    reader: &ManifestReader<'_>,
    node: &TomlNode,
    service: &OutlineService<'_>,
    argument: &str,
) -> Option<ProbeAction> {
    let Some(slash) = argument.find('/') else {
        reader.report_help(node, "an http check needs a path", CHECK_HELP);
        return None;
    };
    let (port, path) = argument.split_at(slash);
    if path.starts_with("//") {
        let help = "omit the host; the probe connects to the instance: \"http:/healthz\"";
        reader.report_help(node, "an http check takes a path, not an address", help);
        return None;
    }
    if !is_request_path(path) {
        let help = "a path must be visible ASCII without #; encode other characters as %XX";
        reader.report_help(node, format!("{path:?} is not a path"), help);
        return None;
    }
    if port.is_empty() {
        let Some(port) = service.first_port(&[Protocol::Http]) else {
            let help = format!("give [service.{}] a port that speaks http", service.name);
            reader.report_help(node, "there is no http port to probe", help);
            return None;
        };
        return Some(ProbeAction::Http { port: port.name.clone(), path: path.to_owned() });
    }
    let port = find_port(reader, node, service, Some(port))?;
    let speaks_http = service.port(&port).is_ok_and(|port| port.protocol == Protocol::Http);
    if !speaks_http {
        let help = format!("write \"tcp:{port}\", or proto = \"http\" for the port");
        reader.report_help(node, format!("port {port:?} does not speak http"), help);
        return None;
    }
    Some(ProbeAction::Http { port, path: path.to_owned() })
}

fn read_log(
    reader: &ManifestReader<'_>,
    node: &TomlNode,
    role: ProbeRole,
    pattern: &str,
) -> Option<ProbeAction> {
    if role == ProbeRole::Live {
        let help = "use a log check for ready or start";
        reader.report_help(node, "a log line does not show that the service is still alive", help);
        return None;
    }
    if pattern.is_empty() {
        reader.report_help(node, "the pattern is empty", CHECK_HELP);
        return None;
    }
    if let Err(error) = regex_lite::Regex::new(pattern) {
        let message = format!("{pattern:?} is not a regular expression: {error}");
        reader.report(node, message);
        return None;
    }
    Some(ProbeAction::Log { pattern: pattern.to_owned() })
}

/// Resolves a port name, which defaults to the service's first port.
fn find_port(
    reader: &ManifestReader<'_>,
    node: &TomlNode,
    service: &OutlineService<'_>,
    name: Option<&str>,
) -> Option<String> {
    let found = match name {
        Some(name) => service.port(name).map(|port| port.name.clone()),
        None => service.ports.first().map(|first| first.port.name.clone()).ok_or_else(|| {
            let help = format!("give [service.{}] a port, or use a log check", service.name);
            ("there is no port to probe".to_owned(), help)
        }),
    };
    found.map_err(|(message, help)| reader.report_help(node, message, help)).ok()
}
