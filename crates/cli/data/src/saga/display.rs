//! Formats sagas for the terminal.

use std::time::Duration;

use anyhow::{Context, Result};
use synod_cli_session::CliSession;
use synod_cli_session::log_lines::format_line;
use synod_correlate::printable;
use synod_logs::{LogLine, LogQuery};
use synod_sagas::{SagaView, StepProgress, StepView};
use synod_term::{Table, TableCell, Terminal, Tone, format_time_ms};

use super::json::compact;

/// The maximum number of log lines shown for a saga.
const LOG_LINES_MAX: usize = 30;
/// Log lines written up to this long after a saga has finished are still shown.
const LOG_GRACE_MS: u64 = 1000;

fn state_cell(state: &str) -> TableCell {
    match state {
        "stuck" | "refused" | "unknown" => TableCell::styled(state, Tone::Error),
        "done" => TableCell::styled(state, Tone::Success),
        "running" | "undoing" => TableCell::styled(state, Tone::Warning),
        _ => state.into(),
    }
}

fn format_elapsed(from_ms: u64, to_ms: u64) -> String {
    humantime::format_duration(Duration::from_millis(to_ms.saturating_sub(from_ms))).to_string()
}

pub(super) fn table(sagas: Vec<SagaView>, terminal: &Terminal) -> String {
    let mut table = Table::new(["SAGA", "STATE", "SINCE", "TOOK", "STEP", "REASON"]);
    for saga in sagas {
        // For a finished saga, show the step that made it fail.
        let is_current = |step: &&StepView| match saga.ended_ms {
            Some(_) => matches!(&*step.state, "refused" | "unknown"),
            None => !is_finished(&step.state),
        };
        let current = saga.steps.iter().find(is_current);
        let duration = saga.ended_ms.map(|ended_ms| format_elapsed(saga.started_ms, ended_ms));
        table.add_row([
            TableCell::untruncated(saga.id),
            state_cell(&saga.state),
            format_time_ms(saga.started_ms).into(),
            duration.unwrap_or_default().into(),
            current.map_or("", |step| &*step.name).into(),
            saga.why.unwrap_or_default().into(),
        ]);
    }
    let stdout = terminal.for_stdout();
    table.render(&stdout, stdout.stdout_width()).join("\n")
}

fn is_finished(state: &str) -> bool {
    matches!(state, "done" | "refused" | "skipped" | "undone" | "unknown")
}

/// Returns the name of the step that was skipped most recently.
pub(super) fn last_skipped(saga: &SagaView) -> Option<&str> {
    let skipped = saga.steps.iter().filter(|step| step.state == "skipped");
    skipped.max_by_key(|step| step.since_ms).map(|step| &*step.name)
}

/// Formats a saga's summary, its steps, and the log lines that mention it.
pub(super) async fn details(saga: &SagaView, session: &CliSession, app: &str) -> Result<String> {
    let terminal = &session.terminal;
    let stdout = terminal.for_stdout();
    let mut header = Table::new(["", ""]);
    let mut row = |name: &str, value: TableCell| header.add_row([name.into(), value]);
    row("saga", TableCell::untruncated(&*saga.id));
    let reason = saga.why.as_ref().map_or_else(String::new, |reason| format!(": {reason}"));
    row("state", format!("{}{reason}", saga.state).into());
    let duration = saga
        .ended_ms
        .map(|ended_ms| format!(", took {}", format_elapsed(saga.started_ms, ended_ms)));
    row("started", (format_time_ms(saga.started_ms) + &duration.unwrap_or_default()).into());
    if let Some(deadline_ms) = saga.deadline_ms {
        let after = format_elapsed(saga.started_ms, deadline_ms);
        row("deadline", format!("{}, after {after}", format_time_ms(deadline_ms)).into());
    }
    if let Some(id) = &saga.trace_id {
        row("trace", TableCell::untruncated(&**id));
    }
    for step in &saga.steps {
        if let Some(id) = &step.trace_id {
            row(&format!("trace of {}", step.name), TableCell::untruncated(&**id));
        }
    }
    row("input", printable(&compact(&saga.input), false).into());
    let width = stdout.stdout_width();
    let mut lines = header.render(&stdout, width).split_off(1);
    lines.push(String::new());
    lines.extend(step_table(saga, &stdout).render(&stdout, width));
    let logs = related_logs(saga, session, app).await?;
    if !logs.is_empty() {
        lines.push(String::new());
        lines.extend(logs);
    }
    Ok(lines.join("\n"))
}

fn step_table(saga: &SagaView, terminal: &Terminal) -> Table<6> {
    let mut table = Table::new(["STEP", "STATE", "SINCE", "ATTEMPTS", "ACTION", "RESPONSE"]);
    for step in &saga.steps {
        let mut detail = step.reason.clone().unwrap_or_default();
        if let Some(next_ms) = step.next_ms {
            detail += &format!("; next attempt at {}", format_time_ms(next_ms));
        }
        if detail.is_empty() {
            detail = step.response.as_deref().map_or_else(String::new, compact);
        }
        let StepProgress { state, attempts, undo_attempts } = StepProgress::new(saga, step);
        let undos =
            if undo_attempts > 0 { format!(", undo {undo_attempts}") } else { String::new() };
        table.add_row([
            TableCell::untruncated(&*step.name),
            state_cell(&state),
            step.started_ms.map_or_else(String::new, |_| format_time_ms(step.since_ms)).into(),
            format!("{attempts}{undos}").into(),
            step.current_action().into(),
            printable(&detail, terminal.is_colored()).into(),
        ]);
    }
    table
}

/// Returns the log lines that mention the saga.
async fn related_logs(saga: &SagaView, session: &CliSession, app: &str) -> Result<Vec<String>> {
    let reader = session.log_reader();
    let query = LogQuery { since_ms: Some(saga.started_ms), ..LogQuery::new(app) };
    let mut lines = reader.query(query).context("failed to read the logs")?;
    let end_ms = saga.ended_ms.map_or(u64::MAX, |ended_ms| ended_ms + LOG_GRACE_MS);
    let mut found = Vec::new();
    while let Some(line) = lines.next().await.context("failed to read the logs")? {
        if line.at_us / 1000 > end_ms || found.len() >= LOG_LINES_MAX {
            break;
        }
        if mentions_saga(&line, &saga.id) {
            found.extend(format_line(&line, &session.terminal.for_stdout()));
        }
    }
    Ok(found)
}

fn mentions_saga(line: &LogLine, id: &str) -> bool {
    line.text.contains(id)
        || line.fields.values().any(|value| value.as_str().is_some_and(|text| text.contains(id)))
}
