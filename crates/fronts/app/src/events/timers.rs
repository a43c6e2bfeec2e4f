//! The routes that list and cancel delayed events.

use axum::extract::State;
use axum::response::Response;
use http::StatusCode;
use synod_api::{CancelTimerParams, TimerParams};
use synod_events::{cancel_delayed, list_delayed};
use synod_rest::{Problem, ProblemKind, QueryParams, json_response};

use crate::scope::AppScope;
use crate::state::AppApi;

const LIMIT_DEFAULT: usize = 100;
const LIMIT_MAX: usize = 1000;

/// Lists delayed events, earliest first.
pub(crate) async fn list(
    State(api): State<AppApi>,
    scope: AppScope,
    QueryParams(TimerParams { after, limit }): QueryParams<TimerParams>,
) -> Result<Response, Problem> {
    let after = after.as_deref().map(|text| {
        from_hex(text).ok_or_else(|| {
            let detail =
                format!("invalid cursor after={text}: pass the `next` of the previous page");
            Problem::new(ProblemKind::BadQuery, detail)
        })
    });
    let limit = limit.unwrap_or(LIMIT_DEFAULT).clamp(1, LIMIT_MAX);
    let page =
        list_delayed(api.store(), scope.keyspace, after.transpose()?.as_deref(), limit).await;
    let page = page.map_err(|error| scope.store_problem(error))?;
    let mut body = br#"{"events":["#.to_vec();
    body.extend_from_slice(&page.events.join(&b',')[..]);
    body.push(b']');
    if let Some(next) = page.next {
        body.extend_from_slice(format!(r#","next":"{}""#, synod_base::hex(&next)).as_bytes());
    }
    body.push(b'}');
    Ok(json_response(body))
}

/// Cancels a delayed event.
pub(crate) async fn delete(
    State(api): State<AppApi>,
    scope: AppScope,
    QueryParams(CancelTimerParams { source, id }): QueryParams<CancelTimerParams>,
) -> Result<StatusCode, Problem> {
    let cancelled = cancel_delayed(api.store(), scope.keyspace, &source, &id).await;
    if cancelled.map_err(|error| scope.store_problem(error))? {
        return Ok(StatusCode::NO_CONTENT);
    }
    let detail = format!(
        "no event with source {source:?} and id {id:?} is scheduled; it may already have been \
         published"
    );
    Err(Problem::new(ProblemKind::TimerNotFound, detail))
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    let digits = |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok();
    text.as_bytes().chunks(2).map(|pair| digits(pair).filter(|_| pair.len() == 2)).collect()
}
