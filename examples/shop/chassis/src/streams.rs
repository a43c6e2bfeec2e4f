//! What services keep in Synod: streams of events.

use http::Method;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{CallError, JsonClient};

/// The most events that are read at once.
const PAGE_SIZE: usize = 1000;

/// The streams of the app.
#[derive(Clone, Debug)]
pub struct StreamClient(pub JsonClient);

/// An event as it is stored: a CloudEvent.
#[derive(Serialize)]
struct CloudEvent<'a, E> {
    specversion: &'static str,
    id: &'a str,
    source: &'static str,
    #[serde(flatten)]
    event: &'a E,
}

impl StreamClient {
    /// Adds events, each with its id, to a stream: all or none. Those that are there already are passed over, so that
    /// asking twice adds them once. With a `revision` the stream must have as many events until then. Returns the
    /// position of the last one.
    ///
    /// # Errors
    /// `409 Conflict` when the stream has other events than it should.
    pub async fn append<E: Serialize>(
        &self,
        stream: &str,
        revision: Option<usize>,
        events: &[(String, E)],
    ) -> Result<u64, CallError> {
        #[derive(Deserialize)]
        struct AppendedPositions {
            positions: Vec<u64>,
        }
        let condition =
            revision.map_or_else(String::new, |revision| format!("?revision={revision}"));
        let path = format!("/v1/streams/{stream}{condition}");
        let events = events.iter().map(|(id, event)| CloudEvent {
            specversion: "1.0",
            id,
            source: "/shop",
            event,
        });
        let events: Vec<_> = events.collect();
        let AppendedPositions { positions } = self.0.call(Method::POST, &path, events).await?;
        Ok(positions.last().copied().unwrap_or_default())
    }

    /// The events of a stream after a revision.
    ///
    /// # Errors
    /// When Synod can't be asked.
    pub async fn read<E: DeserializeOwned>(
        &self,
        stream: &str,
        revision: usize,
    ) -> Result<Vec<E>, CallError> {
        #[derive(Deserialize)]
        struct StreamPage<E> {
            events: Vec<E>,
        }
        let mut all = Vec::new();
        loop {
            let after = revision + all.len();
            let path = format!("/v1/streams/{stream}?limit={PAGE_SIZE}&after={after}");
            let page: StreamPage<E> = self.0.call(Method::GET, &path, Value::Null).await?;
            let is_last = page.events.len() < PAGE_SIZE;
            all.extend(page.events);
            if is_last {
                return Ok(all);
            }
        }
    }
}
