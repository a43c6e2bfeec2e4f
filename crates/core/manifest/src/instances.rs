//! Reads `service.instances`, and checks it and `singleton` against the rest of the app.

use std::collections::BTreeMap;

use synod_spec::{Autoscale, Kind, Service, Subscription};
use synod_toml::{NodeValue, TomlEntry, TomlNode};

use crate::defaults;
use crate::percentage::read_percentage;
use crate::policy::parse_limit;
use crate::reader::ManifestReader;
use crate::section::{ManifestSection, SectionKeys};
use crate::update::takes_requests;

const AUTOSCALE_KEYS: SectionKeys =
    SectionKeys::new(&["cpu", "lag", "max", "min", "requests", "window"]);
const TARGET_HELP: &str =
    r#"the load that one instance should carry: cpu = "60%", requests = "200/s" or lag = 1000"#;

/// Returns the initial number of instances, and the autoscaling if `node` is a table.
pub(crate) fn read_instances(
    reader: &ManifestReader<'_>,
    node: &TomlNode,
) -> (Option<u32>, Option<Autoscale>) {
    if !matches!(node.value, NodeValue::Table(_)) {
        return (reader.integer(node, defaults::INSTANCES_RANGE), None);
    }
    let autoscale = read_autoscale(reader, node);
    (autoscale.map(|autoscale| autoscale.min), autoscale)
}

fn read_autoscale(reader: &ManifestReader<'_>, node: &TomlNode) -> Option<Autoscale> {
    let section = ManifestSection::open(reader, node, &AUTOSCALE_KEYS)?;
    if !section.contains_any(&["cpu", "lag", "requests"]) {
        reader.report_help(node, "needs cpu, requests or lag", TARGET_HELP);
    }
    let min = section.integer("min", defaults::INSTANCES_RANGE).unwrap_or(defaults::INSTANCES);
    Some(Autoscale {
        cpu: section
            .get("cpu")
            .and_then(|node| read_percentage(reader, node, defaults::PERCENTAGE_MAX, TARGET_HELP)),
        requests_per_hour: section.parsed("requests", parse_hourly_rate),
        lag: section.integer("lag", defaults::RATE_RANGE).map(u64::from),
        window: section
            .duration("window", defaults::SCALING_WINDOW_RANGE)
            .unwrap_or(defaults::SCALING_WINDOW),
        min,
        max: reader.integer(
            section.require("max", "the largest number of instances: max = 10")?,
            min..=defaults::INSTANCES_RANGE.into_inner().1,
        )?,
    })
}

fn parse_hourly_rate(text: &str) -> Result<u64, String> {
    let (count, period) = parse_limit(text)?;
    u64::try_from(u128::from(count) * 3_600_000 / period.as_millis())
        .ok()
        .filter(|rate| (1..=250_000 * 3600).contains(rate))
        .ok_or_else(|| format!("must be \"1/h\" to \"250000/s\", found {text:?}"))
}

/// Reports autoscaling of a service that cannot scale, or by a load that it cannot have.
pub(crate) fn check_autoscaling(
    reader: &ManifestReader<'_>,
    entries: &[TomlEntry],
    services: &BTreeMap<String, Service>,
    subscriptions: &BTreeMap<String, Subscription>,
) {
    for entry in entries {
        // `instances` of a daemon has already been reported.
        let service = services
            .get(&entry.key)
            .filter(|service| service.autoscale.is_some() && !service.place.per_node);
        let Some((service, node)) = service.zip(entry.node.get("instances")) else { continue };
        if let Some(reason) = service.scaling_obstacle() {
            let message = format!("the service cannot scale automatically: {reason}");
            reader.report_help(node, message, "write a number: instances = 1");
        }
        if let Some(node) = node.get("requests").filter(|_| !takes_requests(service)) {
            reader.report_help(
                node,
                "the service has no http or grpc port",
                "scale by cpu instead",
            );
        }
        let mut handlers =
            subscriptions.values().filter_map(|subscription| subscription.to.as_ref());
        if let Some(node) = node.get("lag")
            && !handlers.any(|to| to.service == service.name)
        {
            let help = format!(
                "add a [subscription.NAME] with to = \"{}:/PATH\", or remove lag",
                service.name
            );
            reader.report_help(node, "no subscription delivers to this service", help);
        }
    }
}

/// Reports a service that cannot be a singleton.
pub(crate) fn check_singleton(reader: &ManifestReader<'_>, node: &TomlNode, service: &Service) {
    let (message, help) = if service.kind == Kind::Task {
        ("a task cannot be a singleton", "remove singleton; overlap controls concurrent runs")
    } else if service.place.per_node {
        ("a daemon has one instance on each node", "remove singleton or kind")
    } else if service.instances > 1 {
        ("a singleton has only one instance", "remove singleton, or write instances = 1")
    } else {
        return;
    };
    reader.report_help(node, message, help);
}
