//! Renders the keys of rollouts, autoscaling and scheduled tasks.

use std::fmt::Write as _;

use synod_spec::{Autoscale, RolloutPolicy, RunOverlap, Service, TaskSchedule};
use synod_text::format_duration;

use super::{array, inline_table, quote_literal};

pub(super) fn format_update(service: &Service) -> String {
    let order = if service.stops_first() { "stop-first" } else { "start-first" };
    let mut fields = vec![format!("order = \"{order}\"")];
    fields.extend(service.update_parallel.map(|count| format!("parallel = {count}")));
    fields.extend(service.rollout.iter().flat_map(rollout_fields));
    inline_table(fields)
}

fn rollout_fields(policy: &RolloutPolicy) -> Vec<String> {
    let mut fields = vec![
        if policy.is_blue_green() {
            "blue_green = true".to_owned()
        } else {
            format!("canary = {}", array(policy.steps.iter().map(|step| format!("\"{step}\""))))
        },
        format!("hold = \"{}\"", format_duration(policy.hold)),
        format!("deadline = \"{}\"", format_duration(policy.deadline)),
        format!("promote = \"{}\"", if policy.manual_promotion { "manual" } else { "auto" }),
    ];
    if let Some(gate) = policy.gate {
        let limits = [
            gate.errors.map(|margin| format!("errors = \"{margin}\"")),
            gate.p99.map(|margin| format!("p99 = \"+{margin}\"")),
            Some(format!("requests = {}", gate.requests)),
        ];
        fields.push(format!("gate = {}", inline_table(limits.into_iter().flatten())));
    }
    fields
}

pub(super) fn format_autoscale(autoscale: &Autoscale) -> String {
    let mut fields = vec![format!("min = {}", autoscale.min), format!("max = {}", autoscale.max)];
    fields.extend(autoscale.cpu.map(|cpu| format!("cpu = \"{cpu}\"")));
    fields.extend(autoscale.requests_per_hour.map(|rate| match (rate % 3600, rate % 60) {
        (0, _) => format!("requests = \"{}/s\"", rate / 3600),
        (_, 0) => format!("requests = \"{}/m\"", rate / 60),
        _ => format!("requests = \"{rate}/h\""),
    }));
    fields.extend(autoscale.lag.map(|lag| format!("lag = {lag}")));
    fields.push(format!("window = \"{}\"", format_duration(autoscale.window)));
    inline_table(fields)
}

pub(super) fn write_task_schedule(out: &mut String, schedule: &TaskSchedule) -> std::fmt::Result {
    writeln!(out, "schedule = {}", quote_literal(schedule.cron.as_deref().unwrap_or("manual")))?;
    writeln!(out, "timezone = {}", quote_literal(&schedule.zone))?;
    let overlap = match schedule.overlap {
        RunOverlap::All => "all",
        RunOverlap::Replace => "replace",
        RunOverlap::Skip => "skip",
    };
    writeln!(out, "overlap = \"{overlap}\"\nhistory = {}", schedule.history)
}
