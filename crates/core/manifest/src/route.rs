//! Reads `[route.<name>]`.

mod action;
mod attached;
mod checks;
mod targets;

use std::collections::BTreeMap;
use std::time::Duration;

use synod_spec::{ROUTE_TIMEOUT, Route, RouteConditions, RouteTls, StickyKey};
use synod_toml::{TomlEntry, TomlNode};

use crate::defaults;
use crate::http_syntax::{is_token, parse_method, parse_readable_header, read_headers};
use crate::name::{check_name, is_host};
use crate::outline::ManifestOutline;
use crate::path::{read_exact_path, read_route_path};
use crate::policy::{merge_policies, read_policies};
use crate::reader::ManifestReader;
use crate::section::{ManifestSection, SectionKeys, open_map};
pub(crate) use action::ACTION_KEYS;
pub(crate) use checks::check_conflicts;
use targets::{RELAYABLE, ROUTABLE, TargetPorts, read_targets};

const ROUTE_KEYS: SectionKeys = SectionKeys::new(&[
    "aggregate",
    "allow",
    "auth",
    "balance",
    "breaker",
    "compress",
    "concurrency",
    "cors",
    "deadline",
    "deny",
    "exact",
    "for",
    "headers",
    "host",
    "max_body",
    "methods",
    "path",
    "policy",
    "query",
    "rate",
    "redirect",
    "request_headers",
    "respond",
    "response_headers",
    "retry",
    "rewrite",
    "sticky",
    "strip",
    "tcp",
    "timeout",
    "tls",
    "to",
]);
const TLS_KEYS: SectionKeys = SectionKeys::new(&["cert", "key"]);
const TLS_HELP: &str = r#"write "auto", "local" or { cert = "secret.NAME", key = "secret.NAME" }"#;

/// Reads a route. `app` is the app's name, if that is valid.
pub(crate) fn read_route(
    reader: &ManifestReader<'_>,
    outline: &ManifestOutline<'_>,
    entry: &TomlEntry,
    app: Option<&str>,
) -> Option<Route> {
    let problem_count = reader.problem_count();
    let name_is_valid = check_name(reader, entry, "route");
    let (merged, shared) = merge_policies(reader, outline, &entry.node).unzip();
    let node = merged.as_ref().unwrap_or(&entry.node);
    let section = ManifestSection::open(reader, node, &ROUTE_KEYS)?;
    let attached_to = match section.get("for") {
        Some(_) => Some(attached::read_attachment(reader, outline, node, &entry.key)?),
        None => None,
    };
    let host = match section.get("host") {
        Some(node) => read_host(reader, node),
        None if attached_to.is_some() => Some(String::new()),
        None => app.map(defaults::route_host),
    };
    let conditions = read_conditions(reader, &section);
    let read_path = if conditions.exact { read_exact_path } else { read_route_path };
    let path = section
        .parsed("path", |path| read_path(path).map_err(|reason| format!("{path:?} {reason}")));
    let protocols: &[_] = if section.get("tcp").is_some() { &RELAYABLE } else { &ROUTABLE };
    let (ports, default_timeout) = match &attached_to {
        // Calls between services have no time limit unless the route states one.
        Some(port) => (attached::target_ports(outline, port), Duration::ZERO),
        None => (TargetPorts { protocols, preferred: None }, ROUTE_TIMEOUT),
    };
    let to = section.get("to").and_then(|node| read_targets(reader, outline, node, ports));
    let mut route = Route {
        name: entry.key.clone(),
        path: path.unwrap_or_else(|| defaults::ROUTE_PATH.to_owned()),
        to: to.unwrap_or_default(),
        timeout: section
            .duration("timeout", defaults::ROUTE_TIMEOUT_RANGE)
            .unwrap_or(default_timeout),
        conditions,
        rewrite: action::read_rewrite(reader, &section),
        sticky: section.parsed("sticky", parse_sticky),
        tls: section.get("tls").and_then(|node| read_tls(reader, outline, node)),
        policies: read_policies(reader, outline, &section, shared.unwrap_or_default()),
        action: action::read_action(reader, outline, &section)?,
        host: host?,
        attached_to,
    };
    attached::complete_targets(reader, outline, &mut route, node);
    // A default in place of an invalid value would cause follow-up errors.
    if !name_is_valid || reader.problem_count() > problem_count {
        return None;
    }
    checks::check_route(reader, &route, &entry.node, node, outline.is_meshed);
    Some(route)
}

fn read_host(reader: &ManifestReader<'_>, node: &TomlNode) -> Option<String> {
    // Host names are case-insensitive (RFC 4343 §3).
    let host = reader.string(node)?.to_ascii_lowercase();
    if is_host(&host) {
        return Some(host);
    }
    let help = "a host name without scheme and port; \"*.example.org\" matches all subdomains";
    reader.report_help(node, format!("{host:?} is not a host name"), help);
    None
}

fn read_conditions(reader: &ManifestReader<'_>, section: &ManifestSection<'_>) -> RouteConditions {
    let mut query = BTreeMap::new();
    for entry in section.get("query").and_then(|node| open_map(reader, node)).unwrap_or_default() {
        if entry.key.is_empty() {
            reader.report_key(entry, "a query parameter needs a name");
        }
        query.extend(reader.string(&entry.node).map(|value| (entry.key.clone(), value)));
    }
    RouteConditions {
        exact: section.flag("exact"),
        methods: section.nonempty_strings("methods", parse_method).unwrap_or_default(),
        headers: read_headers(reader, section.get("headers"), parse_readable_header),
        query,
    }
}

fn parse_sticky(text: &str) -> Result<StickyKey, String> {
    match text.split_once(':') {
        None if text == "address" => Ok(StickyKey::Address),
        None if text == "consumer" => Ok(StickyKey::Consumer),
        Some(("cookie", name)) if is_token(name) => Ok(StickyKey::Cookie(name.to_owned())),
        Some(("header", name)) => parse_readable_header(name).map(StickyKey::Header),
        _ => Err(format!(
            r#"must be "address", "consumer", "cookie:NAME" or "header:NAME", found {text:?}"#
        )),
    }
}

fn read_tls(
    reader: &ManifestReader<'_>,
    outline: &ManifestOutline<'_>,
    node: &TomlNode,
) -> Option<RouteTls> {
    if node.is_table() {
        let section = ManifestSection::open(reader, node, &TLS_KEYS)?;
        let [cert, key] = ["cert", "key"]
            .map(|key| outline.read_pem_secret(reader, section.require(key, TLS_HELP)?));
        return Some(RouteTls::Secrets { cert: cert?, key: key? });
    }
    match node.as_str().and_then(|_| reader.string(node)).as_deref() {
        Some("auto") => Some(RouteTls::Acme),
        Some("local") => Some(RouteTls::Local),
        _ => {
            reader.report_help(node, "is not a source of certificates", TLS_HELP);
            None
        }
    }
}
