//! Sagas: begun, waited for, shown and decided about.

use std::time::Duration;

use axum::extract::{Path, State};
use axum::response::Response;
use http::{HeaderMap, StatusCode};
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;
use synod_api::{SagaDecision, SagaDecisionDetails, SagaList, SagaListParams, SagaWaitParams};
use synod_rest::{
    Body, Json, Params, Problem, ProblemKind, RawBody, WAIT_MAX, is_name, json_response,
    parse_wait, routes,
};
use synod_sagas::{
    DecisionRequest, DefinitionSource, RestoredDecision, RestoredReport, SagaFilter, StartRequest,
};
use synod_store::{Op, Put};
use tokio::sync::OwnedSemaphorePermit;

use crate::events::idempotency_key;
use crate::state::AppApi;
use crate::whose::Whose;

const LIMIT_DEFAULT: usize = 50;
const LIMIT_MAX: usize = 1000;

routes! {
    #[cfg(feature = "schema")]
    AppApi;
    "sagas" {
        /// List sagas
        ///
        /// Stuck sagas come first, then running ones, then the newest that have ended.
        list_sagas: get "/sagas" => list;
        /// Start a saga that the request defines
        start_inline_saga: post "/sagas" => begin_given,
            body::<synod_rest::openapi::shapes::InlineSaga>(), idempotent(), saga();
        /// Show a saga
        show_saga: get "/sagas/{saga}" => show, saga();
        /// Start a saga of the manifest
        ///
        /// The body is the saga's input.
        start_saga: post "/sagas/{saga}" => begin_named, body::<Value>(), idempotent(), saga();
        /// Approve, refuse, retry or skip a step, or undo or give up a saga
        decide_saga: post "/sagas/{saga}/{decision}" => decide,
            in_path::<SagaDecision>("decision"), saga();
        /// Retry, undo or give up all sagas that wait after a restore
        decide_restored_sagas: post "/restored-sagas/{decision}" => decide_restored,
            in_path::<RestoredDecision>("decision");
    }
}

#[derive(Deserialize)]
struct InPath {
    saga: String,
}

fn wait_of(params: &SagaWaitParams) -> Result<Duration, Problem> {
    let wait = params.wait.as_deref().map(parse_wait).transpose()?;
    Ok(wait.unwrap_or_default().min(WAIT_MAX))
}

/// Begins a saga of the manifest. The body is its input.
async fn begin_named(
    State(api): State<AppApi>,
    whose: Whose,
    Path(InPath { saga }): Path<InPath>,
    Params(patience): Params<SagaWaitParams>,
    headers: HeaderMap,
    RawBody(body): RawBody,
) -> Result<Response, Problem> {
    begin(&api, &whose, DefinitionSource::Named(saga), input(&body)?, &patience, &headers).await
}

/// What a saga is given; nothing is null.
fn input(body: &[u8]) -> Result<Box<RawValue>, Problem> {
    if body.trim_ascii().is_empty() {
        return Ok(RawValue::NULL.to_owned());
    }
    serde_json::from_slice(body).map_err(|error| {
        let detail = format!("the body is what the saga is given, as JSON: {error}");
        Problem::new(ProblemKind::MalformedBody, detail)
    })
}

/// Begins a saga that comes whole: an object with the keys of `[saga.NAME]`, `name` and `input`.
async fn begin_given(
    State(api): State<AppApi>,
    whose: Whose,
    Params(patience): Params<SagaWaitParams>,
    headers: HeaderMap,
    RawBody(body): RawBody,
) -> Result<Response, Problem> {
    #[derive(Deserialize)]
    struct Given {
        name: Option<String>,
        input: Option<Box<RawValue>>,
    }
    let malformed = |error: serde_json::Error| {
        let detail = format!(
            r#"the body is a saga, as {{"name":"checkout","steps":[…],"input":…}}: {error}"#
        );
        Problem::new(ProblemKind::MalformedBody, detail)
    };
    // The input is kept as it was written.
    let Given { name, input } = serde_json::from_slice(&body).map_err(malformed)?;
    let mut saga: Value = serde_json::from_slice(&body).map_err(malformed)?;
    for key in ["name", "input"] {
        saga.as_object_mut().and_then(|saga| saga.remove(key));
    }
    let name = name.unwrap_or_else(|| "saga".to_owned());
    if !is_name(&name) {
        let detail =
            format!("{name:?} is no saga name: use lower-case letters, digits and hyphens");
        return Err(Problem::new(ProblemKind::InvalidBody, detail));
    }
    let input = input.unwrap_or_else(|| RawValue::NULL.to_owned());
    begin(&api, &whose, DefinitionSource::Inline { name, saga }, input, &patience, &headers).await
}

async fn begin(
    api: &AppApi,
    whose: &Whose,
    what: DefinitionSource,
    input: Box<RawValue>,
    patience: &SagaWaitParams,
    headers: &HeaderMap,
) -> Result<Response, Problem> {
    let (wait, key) = (wait_of(patience)?, idempotency_key(headers)?);
    // Who can't wait begins nothing.
    let _permit = begin_wait(api, whose, wait)?;
    let room = [Op::Put(Put::new(whose.keyspace, "", input.get()))];
    let admitted = api.keyspaces().admit(whose.keyspace, &room).await;
    admitted.map_err(|error| whose.refused(error))?;
    let begin = StartRequest { source: what, key, input };
    let id = api.sagas().start(&whose.app, whose.keyspace, begin).await?;
    answer(api, whose, &id, wait).await.map_err(|_| {
        let detail = format!("saga {id} has begun, and how it stands can't be read now: ask later");
        Problem::new(ProblemKind::OutcomeUnknown, detail)
    })
}

fn begin_wait(
    api: &AppApi,
    whose: &Whose,
    wait: Duration,
) -> Result<Option<OwnedSemaphorePermit>, Problem> {
    if wait.is_zero() { Ok(None) } else { whose.begin_wait(api) }
}

async fn show(
    State(api): State<AppApi>,
    whose: Whose,
    Path(InPath { saga }): Path<InPath>,
    Params(patience): Params<SagaWaitParams>,
) -> Result<Response, Problem> {
    let wait = wait_of(&patience)?;
    let _permit = begin_wait(&api, &whose, wait)?;
    answer(&api, &whose, &saga, wait).await
}

/// How a saga stands, as soon as it has ended or `wait` is over: 200 when it has ended, else 202.
async fn answer(
    api: &AppApi,
    whose: &Whose,
    id: &str,
    wait: Duration,
) -> Result<Response, Problem> {
    #[derive(Deserialize)]
    struct Outline {
        ended_ms: Option<u64>,
    }
    let view = tokio::select! {
        view = api.sagas().wait(whose.keyspace, id, wait) => view?,
        () = api.tasks().cancelled() => api.sagas().show(whose.keyspace, id).await?,
    };
    let has_ended =
        serde_json::from_str::<Outline>(view.get()).is_ok_and(|one| one.ended_ms.is_some());
    let mut response = json_response(view.get().as_bytes().to_vec());
    if !has_ended {
        *response.status_mut() = StatusCode::ACCEPTED;
    }
    Ok(response)
}

/// How a saga can stand.
const STATES: [&str; 5] = ["done", "given-up", "running", "stuck", "undone"];

async fn list(
    State(api): State<AppApi>,
    whose: Whose,
    Params(SagaListParams { state, saga, limit }): Params<SagaListParams>,
) -> Result<Json<SagaList>, Problem> {
    if let Some(state) = state.as_deref().filter(|state| !STATES.contains(state)) {
        let detail = format!("a saga is never {state:?}, but {}", STATES.join(", "));
        return Err(Problem::new(ProblemKind::BadQuery, detail));
    }
    let limit = limit.unwrap_or(LIMIT_DEFAULT).clamp(1, LIMIT_MAX);
    let sagas = api.sagas().list(whose.keyspace, &SagaFilter { state, saga, limit }).await?;
    Ok(Json(SagaList { sagas }))
}

#[derive(Deserialize)]
struct Deciding {
    saga: String,
    decision: SagaDecision,
}

async fn decide(
    State(api): State<AppApi>,
    whose: Whose,
    Path(Deciding { saga, decision }): Path<Deciding>,
    Body(details): Body<SagaDecisionDetails>,
) -> Result<Response, Problem> {
    let SagaDecisionDetails { step, response: given, input, reason, renew } = details;
    let extra = match decision {
        SagaDecision::Approve => input.is_some() || reason.is_some(),
        SagaDecision::Refuse => input.is_some() || given.is_some(),
        SagaDecision::Retry => given.is_some() || reason.is_some(),
        SagaDecision::Skip => input.is_some() || given.is_some() || reason.is_some(),
        SagaDecision::GiveUp | SagaDecision::Undo => {
            step.is_some() || input.is_some() || given.is_some() || reason.is_some()
        }
    };
    if extra || (renew && !matches!(decision, SagaDecision::Retry)) {
        let detail = "approve takes `step` and `answer`, refuse `step` and `reason`, retry `step`, `input` and \
             `renew`, skip `step`, and the others take nothing";
        return Err(Problem::new(ProblemKind::InvalidBody, detail));
    }
    let decision = match decision {
        SagaDecision::Approve => DecisionRequest::Approve { step, response: given },
        SagaDecision::GiveUp => DecisionRequest::GiveUp,
        SagaDecision::Refuse => DecisionRequest::Refuse { step, reason },
        SagaDecision::Retry => DecisionRequest::Retry { step, input },
        SagaDecision::Skip => DecisionRequest::Skip { step },
        SagaDecision::Undo => DecisionRequest::Undo,
    };
    if renew {
        api.sagas().renew(&whose.app, whose.keyspace, &saga).await?;
    }
    api.sagas().decide(whose.keyspace, &saga, &decision).await?;
    answer(&api, &whose, &saga, Duration::ZERO).await
}

#[derive(Deserialize)]
struct RestoredPath {
    decision: RestoredDecision,
}

async fn decide_restored(
    State(api): State<AppApi>,
    whose: Whose,
    Path(RestoredPath { decision }): Path<RestoredPath>,
) -> Result<Json<RestoredReport>, Problem> {
    Ok(Json(api.sagas().decide_restored(whose.keyspace, decision).await?))
}
