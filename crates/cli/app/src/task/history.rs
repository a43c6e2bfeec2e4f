//! Formats the schedules and the runs of tasks.

use anyhow::Result;
use serde::Serialize;
use serde_json::json;
use synod_jobs::ServiceStatus;
use synod_placement::{JobState, RunOutcome, TaskRun, TaskRuns};
use synod_spec::{Kind, TaskSchedule};
use synod_term::{Table, format_time_ms, printable};

use crate::service_target::ServiceTarget;

#[derive(Serialize)]
struct TaskJson {
    #[serde(with = "synod_jobs::format")]
    schedule: Option<TaskSchedule>,
    #[serde(with = "synod_jobs::format")]
    runs: TaskRuns,
}

pub(super) async fn print(target: &ServiceTarget<'_>) -> Result<()> {
    let terminal = &target.session.terminal;
    let mut tasks = target.services().await?;
    tasks.retain(|service| service.kind == Kind::Task);
    if tasks.is_empty() && !target.service.is_empty() {
        return Err(target.conflict("is not a task"));
    }
    if target.is_json {
        let entry =
            |ServiceStatus { name, schedule, runs, .. }| (name, json!(TaskJson { schedule, runs }));
        let tasks: serde_json::Map<_, _> = tasks.into_iter().map(entry).collect();
        return target.print_json(&json!({ "app": target.app, "tasks": tasks }));
    }
    let mut table = Table::new(["TASK", "RUN", "TRIGGER", "TIME", "TOOK", "STATE", "DETAILS"]);
    for task in &tasks {
        task.runs.list.iter().for_each(|run| table.add_row(cells(&task.name, run).map(Into::into)));
    }
    if tasks.iter().all(|task| task.runs.list.is_empty()) {
        terminal.info(&format!("{target} has no runs; `synod run TASK` starts one"));
    } else {
        terminal.print(&table.render(&terminal.for_stdout(), usize::MAX).join("\n"))?;
        terminal.info("`synod task logs TASK RUN` prints the output of a run");
    }
    for task in &tasks {
        if let Some(schedule) = describe_schedule(task) {
            terminal.info(&format!("{}/{} {schedule}", target.app, task.name));
        }
    }
    Ok(())
}

fn cells(task: &str, run: &TaskRun) -> [String; 7] {
    let end = run.end.as_ref();
    let took_ms = end.zip(run.started_ms).map(|(end, start)| end.at_ms.saturating_sub(start));
    let args = (!run.args.is_empty()).then(|| format!("arguments: {}", run.args.join(" ")));
    let details: Vec<_> = end.and_then(|end| end.reason.clone()).into_iter().chain(args).collect();
    [
        task.to_owned(),
        run.number.to_string(),
        if run.scheduled_ms.is_some() { "schedule" } else { "manual" }.to_owned(),
        format_time_ms(run.started_ms.unwrap_or(run.created_ms)),
        took_ms.map_or("-".to_owned(), |ms| format!("{:.1}s", ms as f64 / 1000.0)),
        state(run),
        printable(&details.join("; "), false).to_string(),
    ]
}

fn state(run: &TaskRun) -> String {
    match &run.end {
        Some(end) => end.outcome.to_string(),
        None if !run.should_run() => "stopping".to_owned(),
        None if run.started_ms.is_some() => "running".to_owned(),
        None => "waiting".to_owned(),
    }
}

pub(super) fn describe_run(run: &TaskRun) -> String {
    let verb = match run.end.as_ref().map(|end| end.outcome) {
        None => "is ",
        Some(RunOutcome::Cancelled | RunOutcome::Skipped) => "was ",
        Some(RunOutcome::Failed | RunOutcome::Succeeded) => "",
        Some(RunOutcome::Unknown) => "has the outcome ",
    };
    let summary = format!("{verb}{}", state(run));
    match run.end.as_ref().and_then(|end| end.reason.as_ref()).filter(|it| !it.ends_with(&summary))
    {
        Some(reason) => format!("run {} {summary}: {}", run.number, printable(reason, false)),
        None => format!("run {} {summary}", run.number),
    }
}

fn describe_schedule(task: &ServiceStatus) -> Option<String> {
    let TaskSchedule { cron, zone, .. } = task.schedule.as_ref()?;
    let Some(cron) = cron else { return Some("starts only with `synod run`".to_owned()) };
    if task.desired != JobState::Run {
        return Some(format!("is stopped, which suspends its schedule \"{cron}\""));
    }
    let next = task.runs.next_ms.map(|ms| format!(", next at {} local time", format_time_ms(ms)));
    Some(format!("is scheduled for \"{cron}\" ({zone}){}", next.unwrap_or_default()))
}

/// Describes a scheduled task and its last run, to follow the task's name.
pub(crate) fn describe_task(task: &ServiceStatus) -> Option<String> {
    let last = task.runs.list.last().map(|run| format!("; {}", describe_run(run)));
    Some(describe_schedule(task)? + &last.unwrap_or_default())
}
