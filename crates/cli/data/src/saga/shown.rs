//! Sagas as people see them.

use std::time::Duration;

use anyhow::{Context, Result};
use serde::Deserialize;
use serde_json::value::RawValue;
use synod_agent::log::{LogLine, LogQuery, LogReader};
use synod_cli_session::Session;
use synod_cli_session::log_lines::shown;
use synod_correlate::printable;
use synod_term::{Cell, Table, Terminal, Tone, moment_ms};

use super::json::compact;

/// So much is shown of what services printed.
const LINES_MAX: usize = 30;
/// What is printed so soon after the end still belongs to it.
const LINES_AFTER_MS: u64 = 1000;

/// What the API says of a saga.
#[derive(Debug, Deserialize)]
pub(super) struct Saga {
    pub(super) id: String,
    pub(super) state: String,
    why: Option<String>,
    begun_ms: u64,
    deadline_ms: Option<u64>,
    #[serde(default)]
    pub(super) restored: bool,
    pub(super) ended_ms: Option<u64>,
    input: Box<RawValue>,
    steps: Vec<Step>,
}

#[derive(Debug, Deserialize)]
struct Step {
    name: String,
    state: String,
    action: String,
    attempts: u32,
    begun_ms: Option<u64>,
    since_ms: u64,
    next_ms: Option<u64>,
    answer: Option<Box<RawValue>>,
    reason: Option<String>,
}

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

pub(super) fn table(sagas: Vec<Saga>, terminal: &Terminal) -> String {
    let mut table = Table::new(["SAGA", "STATE", "SINCE", "TOOK", "STEP", "WHY"]);
    for saga in sagas {
        // Of one that has ended, the step that kept it from being done.
        let is_present = |step: &&Step| match saga.ended_ms {
            Some(_) => matches!(&*step.state, "refused" | "unknown"),
            None => !is_over(&step.state),
        };
        let present = saga.steps.iter().find(is_present);
        let took = saga.ended_ms.map(|ended_ms| took(saga.begun_ms, ended_ms));
        table.row([
            Cell::whole(saga.id),
            toned(&saga.state),
            moment_ms(saga.begun_ms).into(),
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

impl Saga {
    /// Returns the name of the step that was skipped most recently.
    pub(super) fn last_skipped(&self) -> Option<&str> {
        let skipped = self.steps.iter().filter(|step| step.state == "skipped");
        skipped.max_by_key(|step| step.since_ms).map(|step| &*step.name)
    }

    pub(super) fn read(json: &RawValue) -> Result<Self> {
        serde_json::from_str(json.get()).context("the saga is not understood")
    }

    /// All of it, with what services printed that names it.
    pub(super) async fn told(&self, session: &Session, app: &str) -> Result<String> {
        let terminal = &session.terminal;
        let painted = terminal.for_data();
        let mut head = Table::new(["", ""]);
        let mut row = |name: &str, value: Cell| head.row([name.into(), value]);
        row("saga", Cell::whole(&*self.id));
        let why = self.why.as_ref().map_or_else(String::new, |why| format!(": {why}"));
        row("state", format!("{}{why}", self.state).into());
        let ended =
            self.ended_ms.map(|ended_ms| format!(", took {}", took(self.begun_ms, ended_ms)));
        row("began", (moment_ms(self.begun_ms) + &ended.unwrap_or_default()).into());
        if let Some(deadline_ms) = self.deadline_ms {
            let after = took(self.begun_ms, deadline_ms);
            row("deadline", format!("{}, after {after}", moment_ms(deadline_ms)).into());
        }
        row("input", printable(&compact(&self.input), false).into());
        let width = painted.data_width();
        let mut lines = head.lines(&painted, width).split_off(1);
        lines.push(String::new());
        lines.extend(self.steps(&painted).lines(&painted, width));
        let printed = self.printed(session, app).await?;
        if !printed.is_empty() {
            lines.push(String::new());
            lines.extend(printed);
        }
        Ok(lines.join("\n"))
    }

    fn steps(&self, terminal: &Terminal) -> Table<6> {
        let mut table = Table::new(["STEP", "STATE", "SINCE", "ASKED", "WHAT", "ANSWER"]);
        for step in &self.steps {
            let mut said = step.reason.clone().unwrap_or_default();
            if let Some(next_ms) = step.next_ms {
                said += &format!("; again at {}", moment_ms(next_ms));
            }
            if said.is_empty() {
                said = step.answer.as_deref().map_or_else(String::new, compact);
            }
            table.row([
                Cell::whole(&*step.name),
                toned(&step.state),
                step.begun_ms.map_or_else(String::new, |_| moment_ms(step.since_ms)).into(),
                step.attempts.to_string().into(),
                (&*step.action).into(),
                printable(&said, terminal.is_colored()).into(),
            ]);
        }
        table
    }

    /// Lines of services that name the saga.
    async fn printed(&self, session: &Session, app: &str) -> Result<Vec<String>> {
        let reader = LogReader::new(session.data_dir.path());
        let query = LogQuery { since_ms: Some(self.begun_ms), ..LogQuery::new(app) };
        let mut lines = reader.query(query).context("the logs cannot be read")?;
        let end_ms = self.ended_ms.map_or(u64::MAX, |ended_ms| ended_ms + LINES_AFTER_MS);
        let mut found = Vec::new();
        while let Some(line) = lines.next().await.context("the logs cannot be read")? {
            if line.at_us / 1000 > end_ms || found.len() >= LINES_MAX {
                break;
            }
            if names(&line, &self.id) {
                found.extend(shown(&line, &session.terminal.for_data()));
            }
        }
        Ok(found)
    }
}

/// Whether a line is about a saga.
fn names(line: &LogLine, id: &str) -> bool {
    line.text.contains(id)
        || line.fields.values().any(|value| value.as_str().is_some_and(|text| text.contains(id)))
}
