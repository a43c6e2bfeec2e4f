//! Reads `service.needs`, and detects dependency cycles.

use std::collections::{BTreeMap, BTreeSet};

use synod_spec::{Kind, Need, NeedCondition, RestartWhen};
use synod_text::did_you_mean;
use synod_toml::TomlNode;

use crate::outline::ManifestOutline;
use crate::reader::ManifestReader;
use crate::reference::ServiceScope;

/// A dependency of service `from` on service `to`.
pub(crate) struct DependencyEdge<'a> {
    pub(crate) from: &'a str,
    pub(crate) to: String,
    pub(crate) node: &'a TomlNode,
}

/// Reads the list of needs and adds its edges.
pub(crate) fn read_needs<'a>(
    scope: ServiceScope<'a>,
    node: &'a TomlNode,
    edges: &mut Vec<DependencyEdge<'a>>,
) -> Option<Vec<Need>> {
    let items = scope.reader.list(node)?;
    let mut needs = Vec::<Need>::new();
    for item in items {
        let Some(need) = read_need(scope.reader, scope.outline, item) else { continue };
        if needs.iter().any(|other| other.service == need.service) {
            scope.reader.report(item, format!("{:?} is listed twice", need.service));
            continue;
        }
        edges.push(DependencyEdge {
            from: scope.service.name,
            to: need.service.clone(),
            node: item,
        });
        needs.push(need);
    }
    // Fail if any item was skipped. Its error has already been reported.
    (needs.len() == items.len()).then_some(needs)
}

fn read_need(
    reader: &ManifestReader<'_>,
    outline: &ManifestOutline<'_>,
    node: &TomlNode,
) -> Option<Need> {
    let text = reader.string(node)?;
    let (name, condition) = match text.split_once(':') {
        Some((name, condition)) => (name, Some(condition)),
        None => (text.as_str(), None),
    };
    let Some(service) = outline.services.get(name) else {
        let (message, help) = outline.unknown_service(name);
        reader.report_help(node, message, help);
        return None;
    };
    let condition = match (condition, service.kind) {
        (None, Kind::Service) => NeedCondition::Ready,
        (None, Kind::Task) => NeedCondition::Done,
        (Some("started"), _) => NeedCondition::Started,
        (Some("ready"), Kind::Service) => NeedCondition::Ready,
        (Some("done"), Kind::Task) => NeedCondition::Done,
        (Some("done"), _) if service.restart_when != RestartWhen::Always => NeedCondition::Done,
        (Some("ready"), Kind::Task) => {
            let help = format!("write \"{name}:done\" to wait until it finishes");
            reader.report_help(node, format!("{name:?} is a task, which is never ready"), help);
            return None;
        }
        (Some("done"), Kind::Service) => {
            let message = format!("{name:?} is a service, which is never done");
            let help = format!("write \"{name}:ready\", or kind = \"task\" in [service.{name}]");
            reader.report_help(node, message, help);
            return None;
        }
        (Some(other), _) => {
            let suggestion = did_you_mean(other, ["done", "ready", "started"]);
            let message = format!("unknown condition {other:?}{suggestion}");
            reader.report_help(node, message, "the conditions are: done, ready, started");
            return None;
        }
    };
    Some(Need { service: name.to_owned(), condition })
}

/// Reports each edge that closes a dependency cycle.
pub(crate) fn check_cycles(reader: &ManifestReader<'_>, edges: &[DependencyEdge<'_>]) {
    let mut needs: BTreeMap<&str, Vec<&DependencyEdge<'_>>> = BTreeMap::new();
    for edge in edges {
        needs.entry(edge.from).or_default().push(edge);
    }
    let mut finished: BTreeSet<&str> = BTreeSet::new();
    for start in needs.keys() {
        // Depth-first search with an explicit stack, since a chain may be as long as the manifest.
        let mut path: Vec<(&str, usize)> = vec![(start, 0)];
        while let Some((service, next)) = path.last_mut() {
            let service = *service;
            let edge = needs.get(service).and_then(|edges| edges.get(*next)).copied();
            *next += 1;
            let Some(edge) = edge.filter(|_| !finished.contains(service)) else {
                finished.insert(service);
                path.pop();
                continue;
            };
            match path.iter().position(|(on_path, _)| *on_path == edge.to) {
                Some(index) => report_cycle(reader, &path[index..], edge),
                None => path.push((edge.to.as_str(), 0)),
            }
        }
    }
}

fn report_cycle(reader: &ManifestReader<'_>, cycle: &[(&str, usize)], edge: &DependencyEdge<'_>) {
    let names = cycle.iter().map(|(name, _)| *name).chain([edge.to.as_str()]);
    let path: Vec<_> = names.collect();
    let message = match cycle {
        [_] => format!("{:?} depends on itself", edge.to),
        _ => format!("dependency cycle: {}", path.join(" -> ")),
    };
    reader.report_help(edge.node, message, "remove one of these needs");
}
