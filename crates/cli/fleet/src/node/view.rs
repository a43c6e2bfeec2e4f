//! Formats nodes as text.

use synod_fleet::{NodeInstance, NodeSummary};
use synod_nodes::Scheduling;
use synod_term::{Table, Terminal, format_time_ms};
use synod_text::format_size;

pub(super) fn table(nodes: &[NodeSummary], terminal: &Terminal) -> String {
    let mut table =
        Table::new(["NODE", "ROLE", "STATE", "ADDRESS", "INSTANCES", "VERSION", "LABELS"]);
    for node in nodes {
        let row = [
            node.record.name.clone(),
            node.record.role.as_str().to_owned(),
            node.state().to_owned(),
            node.record.address.host.clone(),
            node.instances.len().to_string(),
            or_dash(node.version.clone(), ""),
            labels(node),
        ];
        table.add_row(row.map(Into::into));
    }
    table.render(&terminal.for_stdout(), terminal.stdout_width()).join("\n")
}

pub(super) fn details(node: &NodeSummary) -> String {
    const NEXT_LINE: &str = "\n              ";
    let record = &node.record;
    let reserved = |used, total: Option<u64>, show: fn(u64) -> String| {
        or_dash(total.map(|total| format!("{} of {} reserved", show(used), show(total))), "")
    };
    let cores = |millis| (millis as f64 / 1000.0).to_string();
    let rows = [
        ("node", record.name.clone()),
        ("role", record.role.as_str().to_owned()),
        ("state", node.state().to_owned()),
        ("api", record.address.api()),
        ("tunnel", record.address.tunnel()),
        ("joined", format_time_ms(record.joined_ms)),
        ("version", or_dash(node.version.clone(), "")),
        ("architecture", or_dash(node.architecture.clone(), "")),
        ("labels", labels(node)),
        ("cpu", reserved(node.reserved_cpu_millis, node.cpu_millis, cores)),
        ("memory", reserved(node.reserved_memory_bytes, node.memory_bytes, format_size)),
        ("instances", or_dash(node.instances.iter().map(instance), NEXT_LINE)),
        ("data", or_dash(node.data.iter().map(ToString::to_string), NEXT_LINE)),
    ];
    rows.map(|(name, value)| format!("{name:14}{value}")).join("\n")
}

pub(super) fn labels(node: &NodeSummary) -> String {
    or_dash(node.record.labels.iter().map(|(key, value)| format!("{key}={value}")), ",")
}

pub(super) fn instance(NodeInstance { app, id, blocked_by, .. }: &NodeInstance) -> String {
    match blocked_by.is_empty() {
        true => format!("{app}/{id}"),
        false => format!("{app}/{id} (its replacement waits: {})", blocked_by.join("; ")),
    }
}

pub(super) fn scheduling(node: &NodeSummary) -> String {
    let mut lines = vec![format!("node {} is {}", node.record.name, node.state())];
    if node.record.scheduling == Scheduling::Draining {
        let staying = node.instances.iter().filter(|instance| instance.stays).map(instance);
        lines
            .extend(staying.map(|name| format!("{name} stays, because it needs the node's files")));
        lines.extend(node.data.iter().map(|slot| format!("the data of {slot} stays")));
        if node.record.is_gateway() {
            lines.push(
                "the node remains a gateway; remove it from your load balancer before you stop it"
                    .into(),
            );
        }
    }
    lines.join("\n")
}

pub(super) fn removal(node: &NodeSummary) -> String {
    let mut lines = vec![format!("removed node {}", node.record.name)];
    for slot in &node.data {
        lines.push(format!("{slot} waits for `synod data import` or `synod data release`"));
    }
    lines.join("\n")
}

fn or_dash(parts: impl IntoIterator<Item = String>, separator: &str) -> String {
    let text = Vec::from_iter(parts).join(separator);
    if text.is_empty() { "-".to_owned() } else { text }
}
