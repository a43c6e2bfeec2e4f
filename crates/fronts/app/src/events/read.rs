//! The routes that read events: as pages, as server-sent events, and by stream.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use futures_util::stream;
use http::header::{ACCEPT, CACHE_CONTROL, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue};
use serde::Deserialize;
use synod_api::EventParams;
use synod_events::{last_position, write_record_json};
use synod_keyspace::Error as KeyspaceError;
use synod_rest::{Problem, ProblemKind, QueryParams, WAIT_MAX, json_response, parse_wait};
use synod_store::{
    Bytes, Consistency, Error as StoreError, Position, RecordSelector, RecordsRequest, Revision,
    StoredRecord,
};

use super::list_encoder::EventListEncoder;
use super::publish::StreamPath;
use super::query::EventFilter;
use super::reader::{EventReader, PAGE_BYTES, RESPONSE_BYTES};
use crate::scope::AppScope;
use crate::state::AppApi;

const LIMIT_DEFAULT: usize = 100;
const LIMIT_MAX: usize = 1000;
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(15);

/// Returns the events after a position, as one page or as server-sent events.
pub(crate) async fn events(
    State(api): State<AppApi>,
    scope: AppScope,
    QueryParams(params): QueryParams<EventParams>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let is_stream = headers.get_all(ACCEPT).iter().any(|accepted| {
        accepted
            .to_str()
            .is_ok_and(|accepted| accepted.to_ascii_lowercase().contains("text/event-stream"))
    });
    // A reconnecting browser sends the last position that it received.
    let last = headers.get("last-event-id").and_then(|id| id.to_str().ok()).map(str::to_owned);
    let after = last.filter(|id| is_stream && !id.is_empty()).or(params.after);
    let after = match after.as_deref() {
        None | Some("start") => Position::ZERO,
        Some("end") => {
            let last = last_position(api.store(), scope.keyspace).await;
            last.map_err(|error| scope.store_problem(error))?
        }
        Some(text) => {
            let after = text.parse().map(Position::new).map_err(|_| {
                let detail = format!("after={text} is neither a position nor `start` or `end`");
                Problem::new(ProblemKind::BadQuery, detail)
            })?;
            let newest = last_position(api.store(), scope.keyspace).await;
            let newest = newest.map_err(|error| scope.store_problem(error))?;
            if after > newest {
                // A client can be ahead of the store after a restore. Accepting its position would
                // silently skip new events.
                let detail =
                    format!("position {text} does not exist yet; the newest is {}", newest.get());
                let problem = Problem::new(ProblemKind::BadQuery, detail);
                return Err(problem.with("position", newest.get()));
            }
            after
        }
    };
    let filter = match params.split {
        Some(false) => EventFilter::unsplit(params.r#type, params.tag),
        Some(true) | None => EventFilter::new(params.r#type.as_deref(), params.tag.as_deref()),
    };
    let permit = scope.wait_permit(&api)?;
    let mut reader = EventReader { api, scope, filter, after };
    if is_stream && params.limit.is_some() {
        let detail = "`limit` is not supported with server-sent events: remove it, or do not request \
             text/event-stream";
        return Err(Problem::new(ProblemKind::BadQuery, detail));
    }
    if is_stream {
        // Read once before the response starts, so that an error gets its HTTP status.
        let first = reader.next(LIMIT_DEFAULT, Duration::ZERO).await?;
        return Ok(sse_response(reader, first, permit));
    }
    let wait =
        params.wait.as_deref().map(parse_wait).transpose()?.unwrap_or_default().min(WAIT_MAX);
    let limit = params.limit.unwrap_or(LIMIT_DEFAULT).min(LIMIT_MAX);
    reader.into_body(limit, wait).await.map(json_response)
}

/// Streams events until the client disconnects or the daemon shuts down.
fn sse_response(
    reader: EventReader,
    first: Vec<Arc<StoredRecord>>,
    permit: impl Send + 'static,
) -> Response {
    let state = (reader, Some(first), permit);
    let chunks = stream::unfold(state, async |(mut reader, first, permit)| {
        let found = match first {
            Some(first) => first,
            None => match reader.next(LIMIT_DEFAULT, KEEP_ALIVE_INTERVAL).await {
                Ok(found) if !reader.api.tasks().is_cancelled() => found,
                // The client reconnects and resumes from its last id.
                _ => return None,
            },
        };
        let mut text = Vec::new();
        for event in &found {
            text.extend_from_slice(format!("id: {}\ndata: ", event.position.get()).as_bytes());
            let start = text.len();
            write_record_json(event, &mut text);
            // In JSON, line breaks occur only as whitespace, so they can be replaced.
            text[start..]
                .iter_mut()
                .filter(|byte| matches!(**byte, b'\n' | b'\r'))
                .for_each(|byte| *byte = b' ');
            text.extend_from_slice(b"\n\n");
        }
        if found.is_empty() {
            // A message without data only advances the client's resume position.
            text = format!("id: {}\n\n", reader.after.get()).into_bytes();
        }
        Some((Ok::<_, Infallible>(text), (reader, None, permit)))
    });
    let headers = [
        (CONTENT_TYPE, HeaderValue::from_static("text/event-stream")),
        (CACHE_CONTROL, HeaderValue::from_static("no-store")),
    ];
    (headers, Body::from_stream(chunks)).into_response()
}

#[derive(Deserialize)]
pub(crate) struct EventPath {
    position: u64,
}

/// Returns the event at a position.
pub(crate) async fn event(
    State(api): State<AppApi>,
    scope: AppScope,
    Path(EventPath { position }): Path<EventPath>,
) -> Result<Response, Problem> {
    let selector = RecordSelector::BackwardFrom(Position::new(position));
    let request =
        RecordsRequest { keyspace: scope.keyspace, selector, bytes_max: 1, wait: Duration::ZERO };
    let found = match api.store().records(request, Consistency::Linearizable).await {
        Err(StoreError::Rejected(KeyspaceError::FuturePosition { .. })) => None,
        found => found.map_err(|error| scope.store_problem(error))?.records.into_iter().next(),
    };
    let mut body = Vec::new();
    match found {
        Some(found) if found.position.get() == position && write_record_json(&found, &mut body) => {
            Ok(json_response(body))
        }
        _ => {
            let detail = format!("app {} has no event at position {position}", scope.app);
            Err(Problem::new(ProblemKind::EventNotFound, detail))
        }
    }
}

#[derive(Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(crate) struct StreamParams {
    /// Reads forwards, after this revision.
    after: Option<u64>,
    /// With `backwards`: reads before this revision.
    before: Option<u64>,
    /// The page size: 100 by default, at most 1000.
    limit: Option<usize>,
    /// Returns the newest event first.
    #[serde(default)]
    backwards: bool,
}

/// Returns a page of one stream.
pub(crate) async fn stream_events(
    State(api): State<AppApi>,
    scope: AppScope,
    Path(StreamPath { stream }): Path<StreamPath>,
    QueryParams(params): QueryParams<StreamParams>,
) -> Result<Response, Problem> {
    let limit = params.limit.unwrap_or(LIMIT_DEFAULT).min(LIMIT_MAX);
    let name = Bytes::from(stream);
    if params.backwards != params.before.is_some() && params.before.is_some()
        || params.backwards && params.after.is_some()
    {
        let detail =
            "`after` reads forwards; give `backwards=true` with `before` or without either";
        return Err(Problem::new(ProblemKind::BadQuery, detail));
    }
    let read = async |selector, bytes_max| {
        let (keyspace, wait) = (scope.keyspace, Duration::ZERO);
        let request = RecordsRequest { keyspace, selector, bytes_max, wait };
        let found = api.store().records(request, Consistency::Linearizable).await;
        found.map_err(|error| scope.store_problem(error))
    };
    let forwards =
        |after| RecordSelector::Stream { stream: name.clone(), after: Revision::new(after) };
    let mut selector = match params.before {
        _ if !params.backwards => Some(forwards(params.after.unwrap_or_default())),
        None => Some(RecordSelector::Last(name.clone())),
        Some(0 | 1) => None,
        Some(before) => match read(forwards(before - 2), 1).await?.records.first() {
            Some(last) if last.revision.get() < before => {
                Some(RecordSelector::BackwardFrom(last.position))
            }
            Some(_) => None,
            None => Some(RecordSelector::Last(name.clone())),
        },
    };
    let (mut found, mut bytes, mut scanned_to) = (Vec::new(), 0, Position::ZERO);
    let mut stream_revision = 0;
    while let Some(next) = selector.take() {
        let page = match read(next, PAGE_BYTES).await {
            // Retention has removed all older events.
            Err(problem) if params.backwards && problem.kind == ProblemKind::EventsGone => break,
            Err(problem) if problem.kind == ProblemKind::EventsGone => {
                return Err(stream_gap_problem());
            }
            page => page?,
        };
        let is_end = page.records.is_empty() || params.backwards && page.next == Position::ZERO;
        scanned_to = if params.backwards { scanned_to } else { page.next };
        stream_revision = page.revision.get().max(stream_revision);
        for record in page.records {
            if found.len() == limit {
                break;
            }
            bytes += record.record.body.len();
            found.push(record);
        }
        if !is_end && found.len() < limit && bytes < RESPONSE_BYTES {
            let last = found.last().map_or(0, |last: &Arc<StoredRecord>| last.revision.get());
            selector = Some(if params.backwards {
                RecordSelector::BackwardFrom(page.next)
            } else {
                forwards(last)
            });
        } else if !is_end && !params.backwards {
            // The stream may have more events after this page.
            scanned_to = found.last().map_or(Position::ZERO, |last| last.position);
        }
    }
    let newest = if params.backwards { found.first() } else { found.last() };
    let revision = newest.map_or(stream_revision, |newest| newest.revision.get());
    if let Some(after) = params.after.filter(|after| *after > revision) {
        // A client can be ahead of the store after a restore. Accepting its revision would silently
        // skip new events.
        let detail =
            format!("revision {after} does not exist yet; the stream is at revision {revision}");
        return Err(Problem::new(ProblemKind::BadQuery, detail).with("revision", revision));
    }
    let before = found.first().map_or(revision, |first| first.revision.get() - 1);
    if params.after == Some(0) && before > 0 && limit > 0 {
        return Err(stream_gap_problem());
    }
    let scanned_to = scanned_to.max(newest.map_or(Position::ZERO, |newest| newest.position)).get();
    let mut list = EventListEncoder::new();
    list.add(&found, 0, 0);
    Ok(json_response(list.finish(&format!(r#""revision":{revision},"position":{scanned_to}"#))))
}

/// Reports a gap, because a client that folds a stream into state must not miss an event.
fn stream_gap_problem() -> Problem {
    let detail = "retention has removed the next events of this stream; omit `after` to read the \
         remaining ones";
    Problem::new(ProblemKind::EventsGone, detail)
}
