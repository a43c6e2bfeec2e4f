//! Reads a task's `schedule`, `timezone`, `overlap` and `history`.

use std::collections::BTreeMap;

use synod_spec::{Kind, RunOverlap, Service, TaskSchedule};
use synod_toml::{NodeValue, TomlEntry};

use crate::container::writes_volume;
use crate::defaults;
use crate::need::DependencyEdge;
use crate::reader::ManifestReader;
use crate::schedule::{read_cron, read_zone};
use crate::section::ManifestSection;

const OVERLAPS: [(&str, RunOverlap); 3] =
    [("all", RunOverlap::All), ("replace", RunOverlap::Replace), ("skip", RunOverlap::Skip)];

/// Reads the schedule from a service's table.
pub(crate) fn read_task_schedule(
    reader: &ManifestReader<'_>,
    section: &ManifestSection<'_>,
    kind: Kind,
) -> Option<TaskSchedule> {
    let Some(node) = section.get("schedule") else {
        for node in ["history", "overlap", "timezone"].iter().filter_map(|key| section.get(key)) {
            let help = r#"add schedule = "0 3 * * *" or schedule = "manual", or remove this key"#;
            reader.report_help(node, "requires schedule", help);
        }
        return None;
    };
    let zone = section.get("timezone").and_then(|node| read_zone(reader, node, "timezone"));
    let overlap = section.get("overlap").and_then(|node| reader.choice(node, &OVERLAPS));
    let history = section.integer("history", defaults::RUN_HISTORY_RANGE);
    if matches!(node.value, NodeValue::Boolean(false)) {
        return None;
    }
    if kind != Kind::Task {
        let help = "add kind = \"task\"; to call a running service at set times, use \
                    [schedule.NAME] and [subscription.NAME]";
        reader.report_help(node, "only a task has a schedule", help);
        return None;
    }
    let is_manual = reader.string(node)? == "manual";
    Some(TaskSchedule {
        cron: if is_manual { None } else { Some(read_cron(reader, node, "schedule")?) },
        zone: zone.unwrap_or_else(|| defaults::ZONE.to_owned()),
        overlap: overlap.unwrap_or(RunOverlap::Skip),
        history: history.unwrap_or(TaskSchedule::DEFAULT_HISTORY),
    })
}

/// Reports scheduled tasks that could never run, and services that would wait for one.
pub(crate) fn check_scheduled_tasks(
    reader: &ManifestReader<'_>,
    entries: &[TomlEntry],
    services: &BTreeMap<String, Service>,
    edges: &[DependencyEdge<'_>],
) {
    let scheduled = |name: &str| services.get(name).filter(|service| service.schedule.is_some());
    for edge in edges.iter().filter(|edge| scheduled(&edge.to).is_some()) {
        let message =
            format!("{:?} has a schedule, so it does not run when the app starts", edge.to);
        reader.report_help(edge.node, message, "remove this need, or the task's schedule");
    }
    for entry in entries {
        let Some((task, node)) = scheduled(&entry.key).zip(entry.node.get("schedule")) else {
            continue;
        };
        if task.instances > 1 {
            reader.report_help(node, "each run has one instance", "remove instances");
        }
        let is_owner = |other: &&Service| other.kind == Kind::Service && shares_data(task, other);
        if let Some(owner) = services.values().find(is_owner) {
            let message = format!("service {:?} owns this task's data while it runs", owner.name);
            let help = "give the task a directory of its own, or mount the volume read-only";
            reader.report_help(node, message, help);
        }
    }
}

fn shares_data(task: &Service, service: &Service) -> bool {
    let excludes = |a: &Service, b| a.exclusive_volumes().any(|volume| writes_volume(b, volume));
    let shares_directory = task.data_dir(0).is_some_and(|own| {
        service.directories().any(|other| own.starts_with(&other) || other.starts_with(&own))
    });
    shares_directory || excludes(task, service) || excludes(service, task)
}
