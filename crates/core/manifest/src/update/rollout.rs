//! Reads the keys of `service.update` that describe a canary or blue-green rollout.

use synod_spec::{BasisPoints, Gate, Protocol, RolloutPolicy, Service};
use synod_text::format_duration;
use synod_toml::{NodeValue, TomlNode};

use super::start_first_conflict;
use crate::defaults;
use crate::percentage::read_percentage;
use crate::reader::{ManifestReader, one_or_many};
use crate::section::{ManifestSection, SectionKeys};

const GATE_KEYS: SectionKeys = SectionKeys::new(&["errors", "p99", "requests"]);
const PROMOTIONS: [(&str, bool); 2] = [("auto", false), ("manual", true)];
const STEPS_MAX: usize = 20;
const STEPS_HELP: &str = r#"write canary = ["5%", "25%"]; the last step, 100%, is implied"#;
const GATE_HELP: &str =
    r#"the margins over the stable version: gate = { errors = "1%", p99 = "+20%" }"#;

/// Reads the rollout of `service`, whose update order is already set.
pub(crate) fn read_rollout(
    reader: &ManifestReader<'_>,
    update: &ManifestSection<'_>,
    service: &Service,
) -> Option<RolloutPolicy> {
    // A profile cannot remove keys, so `canary = []` leaves the other keys valid and unused.
    if !update.contains_any(&["blue_green", "canary"]) {
        for node in ["deadline", "gate", "hold", "promote"].iter().filter_map(|key| update.get(key))
        {
            let help = r#"add canary = ["5%", "25%"] or blue_green = true, or remove this key"#;
            reader.report_help(node, "requires canary or blue_green", help);
        }
        return None;
    }
    let is_blue_green = update.flag("blue_green");
    let hold = update.duration("hold", defaults::HOLD_RANGE).unwrap_or(defaults::HOLD);
    let deadline = update
        .duration("deadline", defaults::STEP_DEADLINE_RANGE)
        .unwrap_or(hold + defaults::STEP_DEADLINE_AFTER_HOLD);
    if let Some(node) = update.get("deadline").filter(|_| deadline <= hold) {
        let message = format!("must be longer than hold, which is {}", format_duration(hold));
        reader.report_help(node, message, "allow for the start of a step's instances and for hold");
    }
    let gate = update.get("gate").and_then(|node| read_gate(reader, node, is_blue_green));
    let manual_promotion =
        update.get("promote").and_then(|node| reader.choice(node, &PROMOTIONS)).unwrap_or(false);

    let canary = update.get("canary").filter(|node| !one_or_many(node).is_empty());
    let node = if is_blue_green { update.get("blue_green") } else { canary }?;
    if is_blue_green && canary.is_some() {
        let help = "remove one; in a profile, write canary = [] or blue_green = false";
        reader.report_help(node, "cannot be combined with canary", help);
    }
    if let Some((reason, help)) = rollout_obstacle(service) {
        reader.report_help(node, format!("two versions cannot share the traffic: {reason}"), help);
    }
    let steps =
        if is_blue_green { RolloutPolicy::BLUE_GREEN.to_vec() } else { read_steps(reader, node) };
    Some(RolloutPolicy { steps, hold, deadline, gate, manual_promotion })
}

/// Returns the reason that `service` cannot have a rollout, and a hint.
fn rollout_obstacle(service: &Service) -> Option<(String, &'static str)> {
    const REMOVE: &str = "remove this key; an update then replaces the instances in turn";
    if let Some((reason, _)) = start_first_conflict(service) {
        let has_fixed_port = service.fixed_host_ports().next().is_some();
        let help =
            if has_fixed_port { "write \"auto\" for the port, or remove this key" } else { REMOVE };
        return Some((reason, help));
    }
    let (reason, help) = if service.place.per_node {
        ("a daemon has one instance on each node", REMOVE)
    } else if !takes_requests(service) {
        ("the service has no http or grpc port", REMOVE)
    } else if service.stops_first() {
        ("the service stops first", "if two instances may overlap, write order = \"start-first\"")
    } else {
        return None;
    };
    Some((reason.to_owned(), help))
}

/// Returns whether the gateway can count and distribute the requests to `service`.
pub(crate) fn takes_requests(service: &Service) -> bool {
    service.ports.iter().any(|port| matches!(port.protocol, Protocol::Grpc | Protocol::Http))
}

fn read_steps(reader: &ManifestReader<'_>, node: &TomlNode) -> Vec<BasisPoints> {
    let nodes = one_or_many(node);
    if nodes.len() > STEPS_MAX {
        reader.report(node, format!("at most {STEPS_MAX} steps, found {}", nodes.len()));
    }
    let mut steps = Vec::new();
    for node in nodes {
        let Some(step) = read_percentage(reader, node, defaults::STEP_MAX, STEPS_HELP) else {
            continue;
        };
        if let Some(previous) = steps.last().filter(|previous| **previous >= step) {
            reader.report_help(
                node,
                format!("must be above the previous step, {previous}"),
                STEPS_HELP,
            );
        }
        steps.push(step);
    }
    steps
}

fn read_gate(reader: &ManifestReader<'_>, node: &TomlNode, is_blue_green: bool) -> Option<Gate> {
    if matches!(node.value, NodeValue::Boolean(false)) {
        return None;
    }
    let section = ManifestSection::open(reader, node, &GATE_KEYS)?;
    if !section.contains_any(&["errors", "p99"]) {
        reader.report_help(node, "needs errors or p99", GATE_HELP);
    }
    if let Some(node) = section.get("p99").filter(|_| is_blue_green) {
        let message =
            "cannot be compared: with blue_green, only one version gets requests at a time";
        reader.report_help(node, message, "remove p99, or use canary");
    }
    let margin = |key, max| read_percentage(reader, section.get(key)?, max, GATE_HELP);
    Some(Gate {
        errors: margin("errors", defaults::GATE_ERRORS_MAX),
        p99: margin("p99", defaults::PERCENTAGE_MAX),
        requests: section
            .integer("requests", defaults::RATE_RANGE)
            .unwrap_or(defaults::GATE_REQUESTS),
    })
}
