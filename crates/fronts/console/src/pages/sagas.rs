//! Sagas as rows of steps, the stuck ones first; and one saga with what its services answered and printed.

use askama::Template;
use serde::Deserialize;
use serde_json::value::RawValue;
use synod_correlate::{details, lines_between, mentions, plain_text};
use synod_logs::LogQuery;
use synod_sagas::{SagaError, SagaFilter};
use synod_sys::clock::now_us;
use synod_text::truncate;

use crate::console::Console;
use crate::figure::{At, Figure, Stand, Unit};
use crate::frame::{Frame, Page, render};
use crate::link::Link;
use crate::mask;
use crate::trouble::Trouble;
use crate::window::{MINUTE_US, SECOND_US};

const LISTED: usize = 50;
const STATES: [&str; 5] = ["stuck", "running", "done", "undone", "given-up"];
/// Lines that are shown of a step.
const LINES_MAX: usize = 6;

#[derive(Template)]
#[template(path = "sagas.html")]
struct Sagas {
    frame: Frame,
    names: Vec<String>,
    sagas: Vec<Saga>,
}

#[derive(Template)]
#[template(path = "saga.html")]
struct OneSaga {
    frame: Frame,
    saga: Saga,
    /// For each step, what its service printed about the saga.
    lines: Vec<Vec<(At, String)>>,
}

/// What is shown of [`synod_sagas::View`].
#[derive(Deserialize)]
struct Saga {
    id: String,
    state: String,
    subject: Option<String>,
    why: Option<String>,
    begun_ms: u64,
    deadline_ms: Option<u64>,
    #[serde(default)]
    restored: bool,
    ended_ms: Option<u64>,
    input: Box<RawValue>,
    steps: Vec<Step>,
}

#[derive(Deserialize)]
struct Step {
    name: String,
    state: String,
    action: String,
    saga: Option<String>,
    attempts: u32,
    begun_ms: Option<u64>,
    since_ms: u64,
    next_ms: Option<u64>,
    answer: Option<Box<RawValue>>,
    reason: Option<String>,
}

pub(super) async fn list(console: Console, frame: Frame) -> Page {
    frame.needs_app()?;
    let names = console.jobs.app(&frame.app).await?.sagas.into_keys().collect();
    let mut sagas = Vec::new();
    if let Some(keyspace) = console.keyspace(&frame.app).await? {
        let which =
            SagaFilter { state: frame.owned("state"), saga: frame.owned("saga"), limit: LISTED };
        for saga in console.parts.sagas.list(keyspace, &which).await? {
            sagas.push(serde_json::from_str(saga.get())?);
        }
    }
    render(&Sagas { frame, names, sagas })
}

pub(super) async fn show(console: Console, mut frame: Frame) -> Page {
    frame.needs_app()?;
    let keyspace = console
        .keyspace(&frame.app)
        .await?
        .ok_or_else(|| Trouble::not_found("This app has no sagas."))?;
    let saga: Saga = match console.parts.sagas.show(keyspace, frame.text("id")).await {
        Err(error @ (SagaError::NotFound { .. } | SagaError::Expired { .. })) => {
            return Err(Trouble::not_found(error.to_string()));
        }
        shown => serde_json::from_str(shown?.get())?,
    };
    frame.is_live = saga.ended_ms.is_none();
    let mut lines = Vec::new();
    for step in &saga.steps {
        lines.push(printed(&console, &frame, &saga, step).await?);
    }
    render(&OneSaga { frame, saga, lines })
}

/// The last lines that name the saga, from the last minute in which a step went on.
async fn printed(
    console: &Console,
    frame: &Frame,
    saga: &Saga,
    step: &Step,
) -> Result<Vec<(At, String)>, Trouble> {
    let (Some(service), Some(begun_ms)) = (step.service(), step.begun_ms) else {
        return Ok(Vec::new());
    };
    let until_us = step.end_ms() * 1000 + SECOND_US / 10;
    let time = (begun_ms * 1000).max(until_us.saturating_sub(MINUTE_US))..=until_us;
    let query = LogQuery { services: vec![service.to_owned()], ..LogQuery::new(&*frame.app) };
    let lines = lines_between(&console.logs, query, time, &|line| mentions(line, &saga.id)).await?;
    let last = lines[lines.len().saturating_sub(LINES_MAX)..].iter();
    let text =
        |line: &synod_logs::LogLine| format!("{}{}", line.text, details::fields(&line.fields));
    Ok(last.map(|line| (At(line.at_us), plain_text(&truncate(&text(line), 400)))).collect())
}

impl Sagas {
    fn states(&self) -> [&'static str; 5] {
        STATES
    }
}

impl OneSaga {
    fn action(&self, name: &str) -> Link {
        self.frame.action(name).with("saga", &self.saga.id)
    }

    fn logs(&self, step: &Step) -> Option<Link> {
        let link = self.frame.link("/logs").with("service", step.service()?);
        Some(link.with("since", step.begun_ms?))
    }

    /// Where a step's bar lies in the saga's time, in percent.
    fn bar(&self, step: &Step) -> Option<(u64, u64)> {
        let length_ms = self.saga.end_ms().saturating_sub(self.saga.begun_ms).max(1);
        let percent =
            |at_ms: u64| (at_ms.saturating_sub(self.saga.begun_ms) * 100 / length_ms).min(100);
        let left = percent(step.begun_ms?);
        Some((left, percent(step.end_ms()).saturating_sub(left)))
    }
}

impl Saga {
    fn stand(&self) -> Stand {
        Stand::of(&self.state)
    }

    fn began(&self) -> At {
        At::ms(self.begun_ms)
    }

    fn deadline(&self) -> Option<At> {
        self.deadline_ms.filter(|_| self.ended_ms.is_none()).map(At::ms)
    }

    fn end_ms(&self) -> u64 {
        self.ended_ms.unwrap_or(now_us() / 1000)
    }

    fn took(&self) -> Figure {
        Figure::took(self.end_ms().saturating_sub(self.begun_ms) * 1000)
    }

    fn shown_input(&self) -> String {
        mask::shown(self.input.get().as_bytes())
    }
}

impl Step {
    fn stand(&self) -> Stand {
        Stand::of(if self.is_failing() { "failing" } else { &self.state })
    }

    fn is_open(&self) -> bool {
        matches!(&*self.state, "ready" | "running" | "undoing")
    }

    fn is_failing(&self) -> bool {
        self.is_open() && self.reason.is_some()
    }

    /// To undo it is an attempt, too.
    fn was_repeated(&self) -> bool {
        self.attempts > 1 + u32::from(self.state.starts_with("undo"))
    }

    fn asks_a_person(&self) -> bool {
        self.is_open() && self.action.starts_with("approval: ")
    }

    fn service(&self) -> Option<&str> {
        Some(self.action.strip_prefix("call ")?.split_once(':')?.0)
    }

    fn end_ms(&self) -> u64 {
        if self.is_open() { now_us() / 1000 } else { self.since_ms }
    }

    fn took(&self) -> Figure {
        Figure(
            self.begun_ms.map(|begun_ms| self.end_ms().saturating_sub(begun_ms) as f64 * 1e3),
            Unit::Micros,
        )
    }

    fn began(&self) -> Option<At> {
        self.begun_ms.map(At::ms)
    }

    fn next(&self) -> Option<At> {
        self.next_ms.filter(|_| self.is_open()).map(At::ms)
    }

    fn shown_answer(&self) -> Option<String> {
        self.answer.as_ref().map(|answer| truncate(&mask::in_a_line(answer.get().as_bytes()), 2000))
    }
}
