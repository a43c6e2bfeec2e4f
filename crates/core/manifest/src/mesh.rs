//! Reads `mesh`, `[allow]` and the services' `egress`.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use synod_spec::{AllowRule, EgressRule, Mesh, MeshMode, NetworkMode, Protocol};
use synod_toml::{NodeValue, TomlEntry, TomlNode};

use crate::http_syntax::parse_method;
use crate::name::is_name;
use crate::outline::{ManifestOutline, OutlineService, check_declared};
use crate::reader::ManifestReader;
use crate::section::open_map;

const RULE_HELP: &str =
    "write CALLER [:PORT] [METHODS PATH], such as \"order\" or \"saga.checkout POST /charges\"";
const CALLER_HELP: &str =
    "a caller is SERVICE, APP/SERVICE, route.NAME, saga.NAME, subscription.NAME or node.NAME";
const EGRESS_HELP: &str = "write HOST[:PORT], such as \"api.example.org:443\", \"*.example.org\", \
    \"10.0.0.0/8\" or \"localhost:5432\"";

/// A message and a hint.
type RuleError = (String, String);

/// Reads the key `mesh`. Returns `None` if it is false or invalid.
pub(crate) fn read_mode(reader: &ManifestReader<'_>, node: &TomlNode) -> Option<MeshMode> {
    if let NodeValue::Boolean(is_on) = node.value {
        return is_on.then_some(MeshMode::Enforce);
    }
    match node.as_str().and_then(|_| reader.string(node)).as_deref() {
        Some("audit") => return Some(MeshMode::Audit),
        _ => reader.report(node, "must be true, false or \"audit\""),
    }
    None
}

/// Validates the rules also with `mesh = false`, so that a profile can turn the mesh on or off.
pub(crate) fn read_mesh(
    reader: &ManifestReader<'_>,
    outline: &ManifestOutline<'_>,
    root: &TomlNode,
    mode: Option<MeshMode>,
) -> Option<Mesh> {
    let check_enabled = |entry: &TomlEntry| {
        if root.get("mesh").is_none() {
            let help = "add mesh = true below the app's name, or mesh = false if a profile sets it";
            let (span, path) = (&entry.key_span, &entry.node.path);
            reader.report_at(span, path, "has no effect without mesh", Some(help.to_owned()));
        }
    };
    let mut mesh = Mesh::default();
    if let Some(entry) = root.entry("allow") {
        check_enabled(entry);
        mesh.allow = AllowReader { reader, outline, root }.read(&entry.node);
    }
    for service in root.get("service").map(TomlNode::entries).unwrap_or_default() {
        if let Some(entry) = service.node.entry("egress") {
            check_enabled(entry);
            let rules = read_list(reader, &entry.node, |text| match parse_egress(text)? {
                rule if rule.host != "localhost" && outline.services.contains_key(&*rule.host) => {
                    let help = "egress lists outside hosts; add the service to needs instead";
                    Err((format!("{:?} is a service of this app", rule.host), help.to_owned()))
                }
                rule => Ok(rule),
            });
            mesh.egress.insert(service.key.clone(), rules);
        }
        if mode.is_some() {
            check_isolation(reader, outline, service);
        }
    }
    Some(Mesh { mode: mode?, ..mesh })
}

fn check_isolation(reader: &ManifestReader<'_>, outline: &ManifestOutline<'_>, entry: &TomlEntry) {
    let help = "a service on the host's network could bypass every rule; remove this key";
    let is_on_host = outline.services[entry.key.as_str()].network == NetworkMode::Host;
    let network = entry.node.get("network").filter(|_| is_on_host);
    let isolate = entry.node.get("isolate").filter(|node| node.as_str() == Some("none"));
    for node in network.into_iter().chain(isolate) {
        reader.report_help(node, "cannot be combined with mesh", help);
    }
}

fn read_list<T>(
    reader: &ManifestReader<'_>,
    node: &TomlNode,
    parse: impl Fn(&str) -> Result<T, RuleError>,
) -> Vec<T> {
    let rules = reader.list(node).unwrap_or_default().iter().filter_map(|node| {
        let rule = parse(&reader.string(node)?);
        rule.map_err(|(message, help)| reader.report_help(node, message, help)).ok()
    });
    rules.collect()
}

struct AllowReader<'a> {
    reader: &'a ManifestReader<'a>,
    outline: &'a ManifestOutline<'a>,
    root: &'a TomlNode,
}

impl AllowReader<'_> {
    fn read(&self, node: &TomlNode) -> BTreeMap<String, Vec<AllowRule>> {
        let mut allow = BTreeMap::new();
        for entry in open_map(self.reader, node).unwrap_or_default() {
            match &entry.node.value {
                NodeValue::Table(routes) if entry.key == "route" => {
                    for route in routes {
                        allow.extend(self.read_target(format!("route.{}", route.key), route));
                    }
                }
                _ => allow.extend(self.read_target(entry.key.clone(), entry)),
            }
        }
        allow
    }

    fn read_target(&self, target: String, entry: &TomlEntry) -> Option<(String, Vec<AllowRule>)> {
        let service = self.outline.services.get(target.as_str());
        let known = match target.strip_prefix("route.") {
            Some(route) => self.check_name("route", route),
            None => service.map(drop).ok_or_else(|| self.unknown_service(&target)),
        };
        if let Err((message, help)) = known {
            self.reader.report_at(&entry.key_span, &entry.node.path, message, Some(help));
            return None;
        }
        Some((target, read_list(self.reader, &entry.node, |text| self.parse_rule(text, service))))
    }

    /// `service` is `None` for a route.
    fn parse_rule(
        &self,
        text: &str,
        service: Option<&OutlineService<'_>>,
    ) -> Result<AllowRule, RuleError> {
        let invalid = |message: String| (message, RULE_HELP.to_owned());
        let mut words = text.split_whitespace().peekable();
        let caller = words.next().ok_or_else(|| invalid("the rule is empty".into()))?;
        if let Some((caller, port)) = caller.split_once(':') {
            return Err(invalid(format!("a space must precede the port: \"{caller} :{port}\"")));
        }
        self.check_caller(caller)?;
        let mut rule = AllowRule { caller: caller.to_owned(), ..AllowRule::default() };
        let Some(service) = service else {
            let help = "the route's own path and methods select its requests".to_owned();
            let error = ("a rule for a route names only the caller".to_owned(), help);
            return words.next().map_or(Ok(rule), |_| Err(error));
        };
        if let Some(port) = words.next_if(|word| word.starts_with(':')) {
            rule.port = Some(resolve_port(service, &port[1..])?);
        }
        match *words.collect::<Vec<_>>() {
            [] => return Ok(rule),
            [methods, path] => {
                let methods = methods.split(',').filter(|_| methods != "*").map(parse_rule_method);
                let not_methods = |_| invalid(format!("{text:?} has no list of methods, or *"));
                rule.methods = methods.collect::<Result<_, _>>().map_err(not_methods)?;
                rule.path = Some(parse_path(path)?);
            }
            _ => return Err(invalid(format!("{text:?} is not a rule"))),
        }
        let mut ports = service.ports.iter().map(|declared| &declared.port);
        if !ports.any(|port| {
            port.protocol != Protocol::Tcp && rule.port.iter().all(|name| *name == port.name)
        }) {
            let help = "remove the method and the path, or declare the port as http or grpc";
            return Err(("methods and paths need an http or grpc port".into(), help.into()));
        }
        Ok(rule)
    }

    fn check_caller(&self, caller: &str) -> Result<(), RuleError> {
        let invalid = || Err((format!("{caller:?} is not a caller"), CALLER_HELP.to_owned()));
        if let Some((app, service)) = caller.split_once('/') {
            let is_valid = is_name(app) && (service == "*" || is_name(service));
            return if is_valid { Ok(()) } else { invalid() };
        }
        let is_node = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
        match caller.split_once('.') {
            None if self.root.get("external").is_some_and(|it| it.get(caller).is_some()) => Err((
                format!("service {caller:?} is external, and so has no identity"),
                "a process outside the mesh calls as node.NAME, or through a route".to_owned(),
            )),
            None if caller == "*" || self.outline.services.contains_key(caller) => Ok(()),
            None if is_name(caller) => Err(self.unknown_service(caller)),
            Some(("node" | "route" | "saga" | "subscription", "*")) => Ok(()),
            Some(("node", name)) if !name.is_empty() && name.bytes().all(is_node) => Ok(()),
            Some((kind @ ("route" | "saga" | "subscription"), name)) => self.check_name(kind, name),
            _ => invalid(),
        }
    }

    fn unknown_service(&self, name: &str) -> RuleError {
        let (message, help) = self.outline.unknown_service(name);
        let is_declared =
            |kind: &&str| self.root.get(kind).is_some_and(|it| it.get(name).is_some());
        let kind = ["route", "saga", "subscription"].into_iter().find(is_declared);
        (message, kind.map_or(help, |kind| format!("write {kind}.{name} for the {kind}")))
    }

    fn check_name(&self, kind: &str, name: &str) -> Result<(), RuleError> {
        let entries = self.root.get(kind).map(TomlNode::entries).unwrap_or_default();
        check_declared(kind, name, entries.iter().map(|entry| entry.key.as_str()))?;
        if kind == "route" && self.outline.attached_routes.contains(name) {
            let help = "its calls keep their callers; write rules for the route's services";
            return Err((format!("route {name:?} has `for`, and so no identity"), help.into()));
        }
        Ok(())
    }
}

/// Returns the name of a declared port, or the number of an undeclared one.
fn resolve_port(service: &OutlineService<'_>, text: &str) -> Result<String, RuleError> {
    let Ok(number @ 1..) = text.parse::<u16>() else { return Ok(service.port(text)?.name.clone()) };
    let declared = service.ports.iter().find(|declared| declared.port.number == Some(number));
    Ok(declared.map_or_else(|| number.to_string(), |declared| declared.port.name.clone()))
}

/// Refuses what other tools write for several methods, which would match no request.
fn parse_rule_method(text: &str) -> Result<String, String> {
    let method = parse_method(text)?;
    if method.contains('|') || matches!(&*method, "ALL" | "ANY") { Err(method) } else { Ok(method) }
}

fn parse_path(path: &str) -> Result<String, RuleError> {
    let is_literal = |segment: &str| {
        let is_plain =
            |byte: u8| byte.is_ascii_alphanumeric() || b"-._~!$&'()+,=:@".contains(&byte);
        segment.bytes().all(is_plain) && !matches!(segment, "." | "..") && !segment.starts_with(':')
    };
    let mut segments = path.strip_suffix("/**").unwrap_or(path).split('/');
    if path.starts_with('/')
        && !path.contains("//")
        && segments.all(|it| it == "*" || is_literal(it))
    {
        return Ok(path.to_owned());
    }
    let help = "a path starts with /, and has no query or escapes; * is one whole segment, and a \
        final /** is any number";
    Err((format!("{path:?} is not a path pattern"), help.to_owned()))
}

fn parse_egress(text: &str) -> Result<EgressRule, RuleError> {
    let invalid = |problem: &str| (format!("{text:?} {problem}"), EGRESS_HELP.to_owned());
    let (host, port) = text.split_once(':').map_or((text, None), |(host, port)| (host, Some(port)));
    let port = port.map(|port| port.parse().ok().filter(|port| *port > 0));
    let port = port.map(|port| port.ok_or_else(|| invalid("is not a host and a port")));
    let rule = EgressRule { host: host.to_ascii_lowercase(), port: port.transpose()? };
    let is_label = |label: &str| {
        !label.is_empty()
            && label.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it))
    };
    let name = host.strip_prefix("*.").unwrap_or(host);
    let is_numeric = name.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    match rule.network().map(|(address, _)| address) {
        Some(address) if address.is_loopback() => Err(invalid("must be written as localhost")),
        Some(address) if Ipv4Addr::is_link_local(&address) => {
            Err(invalid("is link-local, which no container can reach"))
        }
        Some(_) => Ok(rule),
        None if host == "*" || !is_numeric && name.split('.').all(is_label) => Ok(rule),
        None => Err(invalid("is not a host name, an IPv4 address or a range")),
    }
}
