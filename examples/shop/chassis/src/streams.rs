//! A client for Synod's event streams.

use http::Method;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{CallError, JsonClient};

const PAGE_SIZE: usize = 1000;

/// Reads and appends to the app's streams.
#[derive(Clone, Debug)]
pub struct StreamClient(pub JsonClient);

#[derive(Serialize)]
struct CloudEvent<'a, E> {
    specversion: &'static str,
    id: &'a str,
    source: &'static str,
    #[serde(flatten)]
    event: &'a E,
}

impl StreamClient {
    /// Appends events with their ids atomically, and returns the position of the last one. Events
    /// that already exist are skipped, so the call is idempotent. With `revision`, the stream must
    /// have exactly that many earlier events.
    ///
    /// # Errors
    /// Fails with `409 Conflict` if the stream is at another revision.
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

    /// Reads the events of a stream after `revision`.
    ///
    /// # Errors
    /// Fails if the request to Synod fails.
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
