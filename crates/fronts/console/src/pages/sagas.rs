//! The saga list, with stuck sagas first, and the page of one saga with its steps' responses and
//! logs.

use askama::Template;
use serde::Deserialize;
use serde_json::value::RawValue;
use synod_correlate::{details, lines_between, mentions, plain_text};
use synod_logs::LogQuery;
use synod_sagas::{SagaError, SagaFilter};
use synod_sys::clock::now_us;
use synod_text::truncate;

use crate::console::Console;
use crate::display::{DisplayUnit, LocalTime, Quantity, StatusLabel};
use crate::error::PageError;
use crate::frame::{PageFrame, PageResult, render};
use crate::link::PageUrl;
use crate::mask;
use crate::window::{MINUTE_US, SECOND_US};

const PAGE_SIZE: usize = 50;
const STATES: [&str; 5] = ["stuck", "running", "done", "undone", "given-up"];
/// Maximum log lines shown per step.
const LINES_MAX: usize = 6;

#[derive(Template)]
#[template(path = "sagas.html")]
struct SagasPage {
    frame: PageFrame,
    names: Vec<String>,
    sagas: Vec<SagaDetails>,
}

#[derive(Template)]
#[template(path = "saga.html")]
struct SagaPage {
    frame: PageFrame,
    saga: SagaDetails,
    /// For each step, its service's log lines that mention the saga.
    lines: Vec<Vec<(LocalTime, String)>>,
}

/// The displayed fields of a saga's JSON view.
#[derive(Deserialize)]
struct SagaDetails {
    id: String,
    state: String,
    subject: Option<String>,
    #[serde(rename = "why")]
    reason: Option<String>,
    #[serde(rename = "begun_ms")]
    started_ms: u64,
    deadline_ms: Option<u64>,
    #[serde(default)]
    restored: bool,
    ended_ms: Option<u64>,
    input: Box<RawValue>,
    steps: Vec<StepDetails>,
}

/// One step of a saga. `since_ms` is the time of its last state change, and so the end of a
/// finished step. `next_ms` is the time of its next attempt.
#[derive(Deserialize)]
struct StepDetails {
    name: String,
    state: String,
    action: String,
    undo_action: Option<String>,
    saga: Option<String>,
    attempts: u32,
    #[serde(rename = "begun_ms")]
    started_ms: Option<u64>,
    since_ms: u64,
    next_ms: Option<u64>,
    #[serde(rename = "answer")]
    response: Option<Box<RawValue>>,
    reason: Option<String>,
}

pub(super) async fn list(console: Console, frame: PageFrame) -> PageResult {
    frame.require_running_app()?;
    let names = console.jobs.app(&frame.app).await?.sagas.into_keys().collect();
    let mut sagas = Vec::new();
    if let Some(keyspace) = console.keyspace(&frame.app).await? {
        let filter = SagaFilter {
            state: frame.owned_param("state"),
            saga: frame.owned_param("saga"),
            limit: PAGE_SIZE,
        };
        for saga in console.deps.sagas.list(keyspace, &filter).await? {
            sagas.push(serde_json::from_str(saga.get())?);
        }
    }
    render(&SagasPage { frame, names, sagas })
}

pub(super) async fn show(console: Console, mut frame: PageFrame) -> PageResult {
    frame.require_running_app()?;
    let keyspace = console
        .keyspace(&frame.app)
        .await?
        .ok_or_else(|| PageError::not_found("This app has no sagas."))?;
    let saga: SagaDetails =
        match console.deps.sagas.show(keyspace, frame.param_or_empty("id")).await {
            Err(error @ (SagaError::NotFound { .. } | SagaError::Expired { .. })) => {
                return Err(PageError::not_found(error.to_string()));
            }
            result => serde_json::from_str(result?.get())?,
        };
    frame.is_live = saga.ended_ms.is_none();
    let mut lines = Vec::new();
    for step in &saga.steps {
        lines.push(step_logs(&console, &frame, &saga, step).await?);
    }
    render(&SagaPage { frame, saga, lines })
}

/// Returns the last log lines that mention the saga, from the step's final minute.
async fn step_logs(
    console: &Console,
    frame: &PageFrame,
    saga: &SagaDetails,
    step: &StepDetails,
) -> Result<Vec<(LocalTime, String)>, PageError> {
    let (Some(service), Some(start_ms)) = (step.service(), step.started_ms) else {
        return Ok(Vec::new());
    };
    let until_us = step.end_ms() * 1000 + SECOND_US / 10;
    let time = (start_ms * 1000).max(until_us.saturating_sub(MINUTE_US))..=until_us;
    let query = LogQuery { services: vec![service.to_owned()], ..LogQuery::new(&*frame.app) };
    let lines = lines_between(&console.logs, query, time, &|line| mentions(line, &saga.id)).await?;
    let last = lines[lines.len().saturating_sub(LINES_MAX)..].iter();
    let text =
        |line: &synod_logs::LogLine| format!("{}{}", line.text, details::fields(&line.fields));
    Ok(last.map(|line| (LocalTime(line.at_us), plain_text(&truncate(&text(line), 400)))).collect())
}

impl SagasPage {
    fn states(&self) -> [&'static str; 5] {
        STATES
    }
}

impl SagaPage {
    fn action(&self, name: &str) -> PageUrl {
        self.frame.action(name).with("saga", &self.saga.id)
    }

    fn logs(&self, step: &StepDetails) -> Option<PageUrl> {
        let link = self.frame.link("/logs").with("service", step.service()?);
        Some(link.with("since", step.started_ms?))
    }

    /// Returns the offset and width of a step's bar, in percent of the saga's duration.
    fn bar(&self, step: &StepDetails) -> Option<(u64, u64)> {
        let length_ms = self.saga.end_ms().saturating_sub(self.saga.started_ms).max(1);
        let percent =
            |at_ms: u64| (at_ms.saturating_sub(self.saga.started_ms) * 100 / length_ms).min(100);
        let left = percent(step.started_ms?);
        Some((left, percent(step.end_ms()).saturating_sub(left)))
    }
}

impl SagaDetails {
    fn badge(&self) -> StatusLabel {
        StatusLabel::new(&self.state)
    }

    fn started(&self) -> LocalTime {
        LocalTime::from_ms(self.started_ms)
    }

    fn deadline(&self) -> Option<LocalTime> {
        self.deadline_ms.filter(|_| self.ended_ms.is_none()).map(LocalTime::from_ms)
    }

    fn end_ms(&self) -> u64 {
        self.ended_ms.unwrap_or(now_us() / 1000)
    }

    fn duration(&self) -> Quantity {
        Quantity::micros(self.end_ms().saturating_sub(self.started_ms) * 1000)
    }

    fn input_text(&self) -> String {
        mask::pretty(self.input.get().as_bytes())
    }
}

impl StepDetails {
    fn badge(&self) -> StatusLabel {
        StatusLabel::new(if self.is_failing() { "failing" } else { &self.state })
    }

    fn is_open(&self) -> bool {
        matches!(&*self.state, "ready" | "running" | "undoing")
    }

    fn is_failing(&self) -> bool {
        self.is_open() && self.reason.is_some()
    }

    /// Returns whether the step was retried. An undo also counts as an attempt.
    fn was_retried(&self) -> bool {
        self.attempts > 1 + u32::from(self.state.starts_with("undo"))
    }

    fn awaits_approval(&self) -> bool {
        self.is_open() && self.action.starts_with("approval: ")
    }

    fn service(&self) -> Option<&str> {
        Some(
            self.undo_action
                .as_ref()
                .unwrap_or(&self.action)
                .strip_prefix("call ")?
                .split_once(':')?
                .0,
        )
    }

    fn end_ms(&self) -> u64 {
        if self.is_open() { now_us() / 1000 } else { self.since_ms }
    }

    fn duration(&self) -> Quantity {
        Quantity(
            self.started_ms.map(|start_ms| self.end_ms().saturating_sub(start_ms) as f64 * 1e3),
            DisplayUnit::Micros,
        )
    }

    fn started(&self) -> Option<LocalTime> {
        self.started_ms.map(LocalTime::from_ms)
    }

    fn next_attempt(&self) -> Option<LocalTime> {
        self.next_ms.filter(|_| self.is_open()).map(LocalTime::from_ms)
    }

    fn response_text(&self) -> Option<String> {
        self.response
            .as_ref()
            .map(|response| truncate(&mask::compact(response.get().as_bytes()), 2000))
    }
}
