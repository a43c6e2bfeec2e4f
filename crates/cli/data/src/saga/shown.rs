//! Sagas as people see them.

use std::time::Duration;

use anyhow::{Context, Result};
use synod_cli_session::Session;
use synod_cli_session::log_lines::shown;
use synod_correlate::printable;
use synod_logs::{LogLine, LogQuery, LogReader};
use synod_sagas::{SagaView, StepView};
use synod_term::{Cell, Table, Terminal, Tone, moment_ms};

use super::json::compact;

/// So much is shown of what services printed.
const LINES_MAX: usize = 30;
/// What is printed so soon after the end still belongs to it.
const LINES_AFTER_MS: u64 = 1000;

fn toned(state: &str) -> Cell {
    match state {
        "stuck" | "refused" | "unknown" => Cell::toned(state, Tone::Bad),
        "done" => Cell::toned(state, Tone::Good),
        "running" | "undoing" => Cell::toned(state, Tone::Busy),
        _ => state.into(),
    }
}

/// How long something took.
fn took(from_ms: u64, to_ms: u64) -> String {
    humantime::format_duration(Duration::from_millis(to_ms.saturating_sub(from_ms))).to_string()
}

pub(super) fn table(sagas: Vec<SagaView>, terminal: &Terminal) -> String {
    let mut table = Table::new(["SAGA", "STATE", "SINCE", "TOOK", "STEP", "WHY"]);
    for saga in sagas {
        // Of one that has ended, the step that kept it from being done.
        let is_present = |step: &&StepView| match saga.ended_ms {
            Some(_) => matches!(&*step.state, "refused" | "unknown"),
            None => !is_over(&step.state),
        };
        let present = saga.steps.iter().find(is_present);
        let took = saga.ended_ms.map(|ended_ms| took(saga.started_ms, ended_ms));
        table.row([
            Cell::whole(saga.id),
            toned(&saga.state),
            moment_ms(saga.started_ms).into(),
            took.unwrap_or_default().into(),
            present.map_or("", |step| &*step.name).into(),
            saga.why.unwrap_or_default().into(),
        ]);
    }
    let painted = terminal.for_data();
    table.lines(&painted, painted.data_width()).join("\n")
}

fn is_over(state: &str) -> bool {
    matches!(state, "done" | "refused" | "skipped" | "undone" | "unknown")
}

/// Returns the name of the step that was skipped most recently.
pub(super) fn last_skipped(saga: &SagaView) -> Option<&str> {
    let skipped = saga.steps.iter().filter(|step| step.state == "skipped");
    skipped.max_by_key(|step| step.since_ms).map(|step| &*step.name)
}

/// All of it, with what services printed that names it.
pub(super) async fn details(saga: &SagaView, session: &Session, app: &str) -> Result<String> {
    let terminal = &session.terminal;
    let painted = terminal.for_data();
    let mut head = Table::new(["", ""]);
    let mut row = |name: &str, value: Cell| head.row([name.into(), value]);
    row("saga", Cell::whole(&*saga.id));
    let why = saga.why.as_ref().map_or_else(String::new, |why| format!(": {why}"));
    row("state", format!("{}{why}", saga.state).into());
    let ended = saga.ended_ms.map(|ended_ms| format!(", took {}", took(saga.started_ms, ended_ms)));
    row("began", (moment_ms(saga.started_ms) + &ended.unwrap_or_default()).into());
    if let Some(deadline_ms) = saga.deadline_ms {
        let after = took(saga.started_ms, deadline_ms);
        row("deadline", format!("{}, after {after}", moment_ms(deadline_ms)).into());
    }
    row("input", printable(&compact(&saga.input), false).into());
    let width = painted.data_width();
    let mut lines = head.lines(&painted, width).split_off(1);
    lines.push(String::new());
    lines.extend(steps(saga, &painted).lines(&painted, width));
    let printed = printed(saga, session, app).await?;
    if !printed.is_empty() {
        lines.push(String::new());
        lines.extend(printed);
    }
    Ok(lines.join("\n"))
}

fn steps(saga: &SagaView, terminal: &Terminal) -> Table<6> {
    let mut table = Table::new(["STEP", "STATE", "SINCE", "ASKED", "WHAT", "ANSWER"]);
    for step in &saga.steps {
        let mut said = step.reason.clone().unwrap_or_default();
        if let Some(next_ms) = step.next_ms {
            said += &format!("; again at {}", moment_ms(next_ms));
        }
        if said.is_empty() {
            said = step.response.as_deref().map_or_else(String::new, compact);
        }
        table.row([
            Cell::whole(&*step.name),
            toned(&step.state),
            step.started_ms.map_or_else(String::new, |_| moment_ms(step.since_ms)).into(),
            step.attempts.to_string().into(),
            (&*step.action).into(),
            printable(&said, terminal.is_colored()).into(),
        ]);
    }
    table
}

/// Lines of services that name the saga.
async fn printed(saga: &SagaView, session: &Session, app: &str) -> Result<Vec<String>> {
    let reader = LogReader::new(session.data_dir.path());
    let query = LogQuery { since_ms: Some(saga.started_ms), ..LogQuery::new(app) };
    let mut lines = reader.query(query).context("the logs cannot be read")?;
    let end_ms = saga.ended_ms.map_or(u64::MAX, |ended_ms| ended_ms + LINES_AFTER_MS);
    let mut found = Vec::new();
    while let Some(line) = lines.next().await.context("the logs cannot be read")? {
        if line.at_us / 1000 > end_ms || found.len() >= LINES_MAX {
            break;
        }
        if names(&line, &saga.id) {
            found.extend(shown(&line, &session.terminal.for_data()));
        }
    }
    Ok(found)
}

/// Whether a line is about a saga.
fn names(line: &LogLine, id: &str) -> bool {
    line.text.contains(id)
        || line.fields.values().any(|value| value.as_str().is_some_and(|text| text.contains(id)))
}
