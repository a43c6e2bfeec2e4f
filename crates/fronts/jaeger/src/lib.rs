//! The part of Jaeger's query API that Grafana's data source uses, so that dashboards made for Jaeger show what Synod
//! keeps.
//!
//! Jaeger documents this API as internal and has kept it for years. Parameters that it knows and this front does not
//! are passed over, as Jaeger does.
//!
//! | request | answer |
//! |---|---|
//! | `GET /api/services` | the names of services that have spans; the data source's health check asks for them |
//! | `GET /api/services/{service}/operations` | the names of its spans |
//! | `GET /api/traces?service=&operation=&tags=&minDuration=&maxDuration=&start=&end=&limit=` | whole traces |
//! | `GET /api/traces/{trace}` | one |
//! | `GET /api/dependencies?endTs=&lookback=` | which services call which |

mod answer;
mod dependencies;
mod duration;
mod question;
mod refusal;
mod trace;

use std::sync::Arc;

use axum::Router;
use axum::extract::{Path, Query, State};
use axum::routing::get;
use synod_telemetry::{QueryError, Telemetry, TraceId, TracePage};
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;

use answer::Answer;
use dependencies::Dependency;
use refusal::Refusal;
use trace::Trace;

/// Panels of a dashboard all ask at once, and whole traces are large.
const QUESTIONS_MAX: usize = 2;

/// Traces of one answer have so many spans together, but for the last one.
const SPANS_MAX: usize = 20_000;

#[derive(Clone)]
struct Desk {
    telemetry: Telemetry,
    turns: Arc<Semaphore>,
}

/// The routes. Who may ask is checked by whoever serves them.
pub fn router(telemetry: Telemetry) -> Router {
    Router::new()
        .route("/api/services", get(services))
        .route("/api/services/{service}/operations", get(operations))
        .route("/api/traces", get(search))
        .route("/api/traces/{trace}", get(show))
        .route("/api/dependencies", get(dependencies))
        .with_state(Desk { telemetry, turns: Arc::new(Semaphore::new(QUESTIONS_MAX)) })
}

async fn services(State(desk): State<Desk>) -> Result<Answer<String>, Refusal> {
    desk.ask(Telemetry::services).await.map(Answer::list)
}

async fn operations(
    State(desk): State<Desk>,
    Path(service): Path<String>,
) -> Result<Answer<String>, Refusal> {
    desk.ask(move |telemetry| telemetry.operations(&service)).await.map(Answer::list)
}

async fn search(
    State(desk): State<Desk>,
    Query(parameters): Query<Vec<(String, String)>>,
) -> Result<Answer<Trace>, Refusal> {
    let query = question::read(parameters)?;
    let find = move |telemetry: &Telemetry| {
        let TracePage { mut traces, searched_since_us, .. } = telemetry.traces(&query)?;
        if query.limit > 0 {
            // A page may have more, and no other one follows here.
            traces.truncate(query.limit);
        }
        let (mut found, mut spans) = (Vec::new(), 0);
        let mut left = traces.len();
        for summary in traces {
            if spans >= SPANS_MAX {
                break;
            }
            left -= 1;
            if let Some(trace) = telemetry.trace(summary.trace_id)? {
                spans += trace.spans.len();
                found.push(Trace::from(trace));
            }
        }
        let mut answer = Answer::of(found);
        if left > 0 {
            answer.warn(format!("{left} older traces are left out: there are too many spans"));
        }
        if searched_since_us.is_some() {
            answer.warn("time was up before all was searched; ask for a shorter time".to_owned());
        }
        Ok(answer)
    };
    desk.ask(find).await
}

async fn show(
    State(desk): State<Desk>,
    Path(trace): Path<String>,
) -> Result<Answer<Trace>, Refusal> {
    // Jaeger leaves out the zeros with which an id begins.
    let id: TraceId = format!("{trace:0>32}").parse().map_err(Refusal::id)?;
    let found = desk.ask(move |telemetry| telemetry.trace(id)).await?;
    let trace = found.ok_or_else(|| Refusal::not_found(id))?;
    Ok(Answer::of(vec![Trace::from(trace)]))
}

async fn dependencies(
    State(desk): State<Desk>,
    Query(parameters): Query<Vec<(String, String)>>,
) -> Result<Answer<Dependency>, Refusal> {
    let query = dependencies::read(&parameters)?;
    desk.ask(move |telemetry| dependencies::find(telemetry, &query)).await.map(Answer::of)
}

impl Desk {
    /// Asks on a thread that may wait for the disk, when it is this question's turn.
    async fn ask<T: Send + 'static>(
        &self,
        question: impl FnOnce(&Telemetry) -> Result<T, QueryError> + Send + 'static,
    ) -> Result<T, Refusal> {
        let turn = Arc::clone(&self.turns).acquire_owned().await.expect("it is never closed");
        let telemetry = self.telemetry.clone();
        let asked = spawn_blocking(move || {
            // Also when nobody waits for the answer any more.
            let _turn = turn;
            question(&telemetry)
        });
        match asked.await {
            Ok(answer) => answer.map_err(|error| Refusal::failed(&error)),
            Err(error) => Err(Refusal::failed(&error)),
        }
    }
}
