//! Finds contradictions within a route and between routes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use synod_policy::AggregatePlan;
use synod_spec::{
    Auth, RateKey, Redirect, Rewrite, Route, RouteAction, RouteConditions, RouteTls, StickyKey,
};
use synod_toml::{TomlEntry, TomlNode};

use crate::reader::{ManifestReader, labeled_list, one_or_many};
use crate::resilience::RESILIENCE_KEYS;

const TCP_KEYS: [&str; 5] = ["allow", "deny", "policy", "tcp", "to"];

/// Checks a route whose values are all valid. `merged` is `own` with the route's policies.
pub(super) fn check_route(
    reader: &ManifestReader<'_>,
    route: &Route,
    own: &TomlNode,
    merged: &TomlNode,
    is_meshed: bool,
) {
    let reject = |action: &str, keys: &[&str]| {
        for entry in keys.iter().filter_map(|key| own.entry(key)) {
            reader.report_key(entry, format!("has no effect in a route with {action}; remove it"));
        }
    };
    match &route.action {
        RouteAction::Aggregate(parts) => {
            reject("aggregate", &["rewrite", "sticky", "strip"]);
            if let Err(error) = AggregatePlan::new(&route.path, parts) {
                let part = error.part.as_deref().unwrap_or_default();
                reader.report(nearest(own, &["aggregate", part, "call"]), error.to_string());
            }
        }
        RouteAction::Forward => {}
        RouteAction::Redirect(redirect) => {
            reject("redirect", &["request_headers", "sticky"]);
            reject("redirect", &RESILIENCE_KEYS);
            check_redirect(reader, redirect, &route.rewrite, own);
        }
        RouteAction::Respond(_) => {
            reject("respond", &["request_headers", "rewrite", "sticky", "strip"]);
            reject("respond", &RESILIENCE_KEYS);
        }
        RouteAction::Tcp { .. } => return check_tcp(reader, route, merged),
    }
    check_consumer_uses(reader, route, merged, is_meshed);
    if route.tls == Some(RouteTls::Acme) && !is_public_name(&route.host) {
        let message = format!("\"auto\" needs one public host name, found {:?}", route.host);
        let help = r#"set host, or write "local" or { cert = "secret.NAME", key = "secret.NAME" }"#;
        reader.report_help(nearest(own, &["tls"]), message, help);
    } else if route.tls.is_some() && is_localhost(&route.host) {
        let message =
            format!("has no effect, because HTTPS listeners do not serve {:?}", route.host);
        let help = r#"set host to "127.0.0.1", or to a name such as "shop.test""#;
        reader.report_help(nearest(own, &["tls"]), message, help);
    }
}

/// Returns the node at `path`, or its nearest ancestor.
fn nearest<'n>(node: &'n TomlNode, path: &[&str]) -> &'n TomlNode {
    let child = path.split_first().and_then(|(key, rest)| Some(nearest(node.get(key)?, rest)));
    child.unwrap_or(node)
}

fn is_localhost(host: &str) -> bool {
    host == "localhost" || host.ends_with(".localhost")
}

fn is_public_name(host: &str) -> bool {
    !is_localhost(host) && !host.starts_with('*') && host.parse::<IpAddr>().is_err()
}

fn check_redirect(
    reader: &ManifestReader<'_>,
    redirect: &Redirect,
    rewrite: &Rewrite,
    node: &TomlNode,
) {
    if rewrite.host.is_some() {
        let message = "has no effect in a route with redirect; write redirect.host";
        reader.report(nearest(node, &["rewrite", "host"]), message);
    }
    if matches!(redirect, Redirect { scheme: None, host: None, port: None, .. })
        && *rewrite == Rewrite::default()
    {
        let help = "set its scheme, host or port, or change the path with rewrite";
        reader.report_help(nearest(node, &["redirect"]), "leads back to the same URL", help);
    }
}

fn check_tcp(reader: &ManifestReader<'_>, route: &Route, node: &TomlNode) {
    for entry in node.entries().iter().filter(|entry| !TCP_KEYS.contains(&entry.key.as_str())) {
        let message = format!("applies only to HTTP, and route {:?} relays tcp", route.name);
        let help = labeled_list("the keys of a tcp route are", TCP_KEYS);
        reader.report_at(&entry.key_span, &entry.node.path, message, Some(help));
    }
    if route.to.len() > 1 {
        reader.report(nearest(node, &["to"]), "a tcp route has only one target");
    }
}

fn check_consumer_uses(
    reader: &ManifestReader<'_>,
    route: &Route,
    node: &TomlNode,
    is_meshed: bool,
) {
    let (problem, help) = match route.attached_to {
        Some(_) if is_meshed => return,
        Some(_) => {
            ("knows its callers only in the mesh", "set mesh = true, or write \"header:NAME\"")
        }
        None if route.policies.auth.as_ref().is_some_and(names_consumer) => return,
        None => (
            "has no auth that names a consumer",
            "add auth (forward needs headers), or write \"address\"",
        ),
    };
    let rates = node.get("rate").map(one_or_many).unwrap_or_default().iter();
    let rates = rates.zip(&route.policies.rates).filter(|(_, rate)| rate.by == RateKey::Consumer);
    let sticky = node.get("sticky").filter(|_| route.sticky == Some(StickyKey::Consumer));
    for node in rates.filter_map(|(node, _)| node.get("by")).chain(sticky) {
        reader.report_help(node, format!("route {:?} {problem}", route.name), help);
    }
}

fn names_consumer(Auth { jwt, keys, basic, client_ca, forward }: &Auth) -> bool {
    jwt.is_some()
        || keys.is_some()
        || !basic.is_empty()
        || client_ca.is_some()
        || forward.as_ref().is_some_and(|forward| !forward.headers.is_empty())
}

/// Reports routes that match the same requests, publish the same port, or disagree about TLS.
pub(crate) fn check_conflicts(reader: &ManifestReader<'_>, routes: &[(&TomlEntry, Route)]) {
    check_tls(reader, routes);
    let (mut matches, mut ports) = (BTreeMap::new(), BTreeMap::new());
    for (entry, route) in routes {
        let Route { name, host, path, conditions, .. } = route;
        if let RouteAction::Tcp { port } = route.action {
            if let Some(first) = ports.insert(port, name) {
                let message = format!("route {first:?} already publishes port {port}");
                reader.report(nearest(&entry.node, &["tcp"]), message);
            }
            continue;
        }
        let RouteConditions { exact, methods, headers, query } = conditions;
        let methods: BTreeSet<_> = methods.iter().collect();
        let attached = route.attached_to.as_ref().map(|it| (&it.service, &it.port));
        let key = (host, attached, segments(route), exact, methods, headers, query);
        let first = *matches.entry(key).or_insert(name);
        if first == name {
            continue;
        }
        if let Some((service, port)) = attached {
            let message = format!("route {first:?} already matches {service}:{port}{path}");
            let help = "give one of them another path or condition, or merge them";
            reader.report_help(nearest(&entry.node, &["for"]), message, help);
        } else {
            let message = format!("route {first:?} already matches {host}{path}");
            let node = entry.node.get("path").or(entry.node.get("host")).unwrap_or(&entry.node);
            reader.report_help(node, message, "give one of them another host, path or condition");
        }
    }
}

/// Returns the segments of the route's path, with `None` for a capture.
fn segments(route: &Route) -> Vec<Option<&str>> {
    let has_captures = matches!(route.action, RouteAction::Aggregate(_));
    let is_capture = |segment: &str| has_captures && segment.starts_with('{');
    route.path.split('/').map(|segment| (!is_capture(segment)).then_some(segment)).collect()
}

fn check_tls(reader: &ManifestReader<'_>, routes: &[(&TomlEntry, Route)]) {
    let mut hosts: BTreeMap<&str, &Route> = BTreeMap::new();
    for (entry, route) in routes.iter().filter(|(_, route)| route.tls.is_some()) {
        let first = hosts.entry(&route.host).or_insert(route);
        if first.tls != route.tls {
            let message = format!("route {:?} sets another tls for {}", first.name, route.host);
            let help = "a host has one certificate; set tls in only one of its routes";
            reader.report_help(nearest(&entry.node, &["tls"]), message, help);
        }
    }
    for (entry, route) in routes {
        let needs_tls = route.policies.auth.as_ref().is_some_and(|auth| auth.client_ca.is_some());
        if needs_tls && !hosts.contains_key(route.host.as_str()) {
            let message = format!("client_ca needs tls, and no route sets it for {}", route.host);
            reader.report(nearest(&entry.node, &["auth", "client_ca"]), message);
        }
    }
}
