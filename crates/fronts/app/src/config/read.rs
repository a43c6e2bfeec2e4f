//! Reads one configuration: at once, by long poll, or as server-sent events.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::stream;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, ETAG, VARY};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use serde::Deserialize;
use synod_rest::{Problem, QueryParams, WAIT_MAX, parse_wait};
use tokio::sync::OwnedSemaphorePermit;

use super::headers::{has_etag, prefers};
use crate::config_feed::ConfigFeed;
use crate::config_feed::rendered::{RenderedConfig, Representation};
use crate::scope::TokenIdentity;
use crate::state::AppApi;

const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(15);
const VERSION_HEADER: HeaderName = HeaderName::from_static("x-synod-config-version");

#[derive(Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct ConfigReadParams {
    /// Overrides `Accept`. `raw` is the configuration's own format.
    format: Option<ResponseFormat>,
    /// The time to wait for a document that `If-None-Match` does not match, with its unit: `30s`.
    wait: Option<String>,
}

#[derive(Clone, Copy, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(inline))]
#[serde(rename_all = "lowercase")]
enum ResponseFormat {
    Json,
    Raw,
}

impl ResponseFormat {
    fn of(self, config: &RenderedConfig) -> &Representation {
        match self {
            Self::Json => &config.json,
            Self::Raw => &config.document,
        }
    }
}

pub(super) async fn read(
    State(api): State<AppApi>,
    Extension(caller): Extension<TokenIdentity>,
    Path(name): Path<String>,
    QueryParams(params): QueryParams<ConfigReadParams>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let wait = params.wait.as_deref().map(parse_wait).transpose()?.unwrap_or_default();
    let feed = ConfigFeed::open(api.config_feeds(), &caller.app).await?;
    let mut config = feed.config(&name)?;
    if prefers(&headers, "text/event-stream") {
        return Ok(sse_response(WaitingReader::new(api, feed, name)?, &headers));
    }
    let accepted = prefers(&headers, "application/json").then_some(ResponseFormat::Json);
    let format = params.format.or(accepted).unwrap_or(ResponseFormat::Raw);
    let is_known = |config: &RenderedConfig| has_etag(&headers, &format.of(config).etag);
    if !wait.is_zero() && is_known(&config) {
        config = WaitingReader::new(api, feed, name)?.next(wait.min(WAIT_MAX), is_known).await?;
    }
    let Representation { content_type, etag, body } = format.of(&config);
    let validators = [
        (CACHE_CONTROL, HeaderValue::from_static("no-cache")),
        (ETAG, etag.clone()),
        (VARY, HeaderValue::from_static("accept")),
        (VERSION_HEADER, config.head.number.into()),
    ];
    Ok(if is_known(&config) {
        (StatusCode::NOT_MODIFIED, validators).into_response()
    } else {
        (validators, [(CONTENT_TYPE, content_type.clone())], body.clone()).into_response()
    })
}

/// Streams changes until the configuration is unreadable or the daemon shuts down. A client that
/// reconnects then gets the reason.
fn sse_response(reader: WaitingReader, headers: &HeaderMap) -> Response {
    let last_id = headers.get("last-event-id").map(HeaderValue::as_bytes).unwrap_or_default();
    // The first chunk does not wait, because some clients report nothing until the body starts.
    let state = (reader, Bytes::copy_from_slice(last_id), Duration::ZERO);
    let chunks = stream::unfold(state, async |(reader, last_id, wait)| {
        let is_known = |config: &RenderedConfig| config.event_id == last_id;
        let config = reader.next(wait, is_known).await.ok()?;
        if reader.api.tasks().is_cancelled() {
            return None;
        }
        let chunk =
            if is_known(&config) { ": keep-alive\n\n".into() } else { config.event.clone() };
        Some((Ok::<_, Infallible>(chunk), (reader, config.event_id.clone(), KEEP_ALIVE_INTERVAL)))
    });
    let headers = [(CONTENT_TYPE, "text/event-stream"), (CACHE_CONTROL, "no-store")];
    (headers, Body::from_stream(chunks)).into_response()
}

struct WaitingReader {
    api: AppApi,
    feed: Arc<ConfigFeed>,
    name: String,
    _permit: OwnedSemaphorePermit,
}

impl WaitingReader {
    fn new(api: AppApi, feed: Arc<ConfigFeed>, name: String) -> Result<Self, Problem> {
        Ok(Self { _permit: api.config_feeds().wait_permit()?, api, feed, name })
    }

    /// Returns the current version after a change, after `wait`, or at shutdown.
    async fn next(
        &self,
        wait: Duration,
        is_known: impl Fn(&RenderedConfig) -> bool,
    ) -> Result<Arc<RenderedConfig>, Problem> {
        tokio::select! {
            () = self.feed.changed(&self.name, is_known) => {}
            () = tokio::time::sleep(wait) => {}
            () = self.api.tasks().cancelled() => {}
        }
        self.feed.config(&self.name)
    }
}
