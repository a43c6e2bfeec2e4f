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

mod dependencies;
mod duration;
mod error;
mod params;
mod response;
mod trace;

use std::sync::Arc;

use axum::Router;
use axum::extract::{Path, Query, State};
use axum::routing::get;
use synod_telemetry::{QueryError, Telemetry, TraceId, TracePage};
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;

use dependencies::Dependency;
use error::JaegerError;
use response::JaegerResponse;
use trace::JaegerTrace;

/// Panels of a dashboard all ask at once, and whole traces are large.
const CONCURRENT_QUERIES_MAX: usize = 2;

/// Traces of one answer have so many spans together, but for the last one.
const SPANS_MAX: usize = 20_000;

#[derive(Clone)]
struct JaegerState {
    telemetry: Telemetry,
    permits: Arc<Semaphore>,
}

/// The routes. Who may ask is checked by whoever serves them.
pub fn router(telemetry: Telemetry) -> Router {
    Router::new()
        .route("/api/services", get(services))
        .route("/api/services/{service}/operations", get(operations))
        .route("/api/traces", get(search))
        .route("/api/traces/{trace}", get(show))
        .route("/api/dependencies", get(dependencies))
        .with_state(JaegerState {
            telemetry,
            permits: Arc::new(Semaphore::new(CONCURRENT_QUERIES_MAX)),
        })
}

async fn services(State(state): State<JaegerState>) -> Result<JaegerResponse<String>, JaegerError> {
    state.query(Telemetry::services).await.map(JaegerResponse::list)
}

async fn operations(
    State(state): State<JaegerState>,
    Path(service): Path<String>,
) -> Result<JaegerResponse<String>, JaegerError> {
    state.query(move |telemetry| telemetry.operations(&service)).await.map(JaegerResponse::list)
}

async fn search(
    State(state): State<JaegerState>,
    Query(parameters): Query<Vec<(String, String)>>,
) -> Result<JaegerResponse<JaegerTrace>, JaegerError> {
    let query = params::parse_query(parameters)?;
    let find = move |telemetry: &Telemetry| {
        let TracePage { mut traces, searched_since_us, .. } = telemetry.traces(&query)?;
        if query.limit > 0 {
            // A page may have more, and no other one follows here.
            traces.truncate(query.limit);
        }
        let (mut found, mut spans) = (Vec::new(), 0);
        let mut remaining = traces.len();
        for summary in traces {
            if spans >= SPANS_MAX {
                break;
            }
            remaining -= 1;
            if let Some(trace) = telemetry.trace(summary.trace_id)? {
                spans += trace.spans.len();
                found.push(JaegerTrace::from(trace));
            }
        }
        let mut response = JaegerResponse::new(found);
        if remaining > 0 {
            response
                .warn(format!("{remaining} older traces are left out: there are too many spans"));
        }
        if searched_since_us.is_some() {
            response.warn("time was up before all was searched; ask for a shorter time".to_owned());
        }
        Ok(response)
    };
    state.query(find).await
}

async fn show(
    State(state): State<JaegerState>,
    Path(trace): Path<String>,
) -> Result<JaegerResponse<JaegerTrace>, JaegerError> {
    // Jaeger leaves out the zeros with which an id begins.
    let id: TraceId = format!("{trace:0>32}").parse().map_err(JaegerError::invalid_id)?;
    let found = state.query(move |telemetry| telemetry.trace(id)).await?;
    let trace = found.ok_or_else(|| JaegerError::not_found(id))?;
    Ok(JaegerResponse::new(vec![JaegerTrace::from(trace)]))
}

async fn dependencies(
    State(state): State<JaegerState>,
    Query(parameters): Query<Vec<(String, String)>>,
) -> Result<JaegerResponse<Dependency>, JaegerError> {
    let query = dependencies::parse_query(&parameters)?;
    state
        .query(move |telemetry| dependencies::find(telemetry, &query))
        .await
        .map(JaegerResponse::new)
}

impl JaegerState {
    /// Asks on a thread that may wait for the disk, when it is this question's turn.
    async fn query<T: Send + 'static>(
        &self,
        query: impl FnOnce(&Telemetry) -> Result<T, QueryError> + Send + 'static,
    ) -> Result<T, JaegerError> {
        let permit = Arc::clone(&self.permits).acquire_owned().await.expect("it is never closed");
        let telemetry = self.telemetry.clone();
        let task = spawn_blocking(move || {
            // Also when nobody waits for the answer any more.
            let _permit = permit;
            query(&telemetry)
        });
        match task.await {
            Ok(response) => response.map_err(|error| JaegerError::internal(&error)),
            Err(error) => Err(JaegerError::internal(&error)),
        }
    }
}
