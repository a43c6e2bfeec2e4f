//! Reads one node's events, and resumes a following query after an interruption.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::body::BodyDataStream;
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use http::Method;
use synod_logs::{LogEvent, LogQuery};
use synod_nodes::NodeRecord;
use synod_sys::clock::now_ms;
use tokio::time::{sleep, timeout};

use crate::ClusterView;
use crate::cluster::{RESPONSE_BYTES_MAX, RETRY_INTERVAL, no_response};

/// Several heartbeat intervals.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct NodeFeed {
    view: ClusterView,
    node: NodeRecord,
    query: LogQuery,
    started_ms: u64,
    connection: Option<EventReader>,
    position: ResumePosition,
    is_missing: bool,
}

impl NodeFeed {
    /// Returns the node's events without heartbeats, and one `NodeMissing` for each outage.
    pub(super) fn stream(
        view: &ClusterView,
        node: &NodeRecord,
        query: LogQuery,
    ) -> BoxStream<'static, LogEvent> {
        let feed = Self {
            view: view.clone(),
            node: node.clone(),
            query,
            started_ms: now_ms(),
            connection: None,
            position: ResumePosition::default(),
            is_missing: false,
        };
        stream::unfold(feed, |mut feed| async { Some((feed.next().await?, feed)) }).fuse().boxed()
    }

    async fn next(&mut self) -> Option<LogEvent> {
        loop {
            if self.is_missing {
                self.prepare_retry().await?;
            }
            let result = self.read().await;
            let was_missing = std::mem::replace(&mut self.is_missing, result.is_err());
            match result {
                Ok(LogEvent::Heartbeat) => {}
                Ok(LogEvent::Line(line)) if !self.position.accept(&line.instance, line.at_us) => {}
                Ok(event) => return Some(event),
                Err(_) if was_missing => {}
                Err(message) => return Some(LogEvent::NodeMissing(message)),
            }
        }
    }

    /// Returns `None` if the node was removed.
    async fn prepare_retry(&mut self) -> Option<()> {
        self.connection = None;
        // Limit the rate of connection attempts.
        sleep(RETRY_INTERVAL).await;
        self.node = self.view.local.peers.directory().by_id(&self.node.id)?;
        self.query.tail = None;
        self.query.since_ms = Some(self.position.rewind().map_or(self.started_ms, |us| us / 1000));
        Some(())
    }

    async fn read(&mut self) -> Result<LogEvent, String> {
        let Self { view, node, query, connection, .. } = self;
        let reader = match connection {
            Some(reader) => reader,
            None => {
                let query = serde_json::to_vec(query).map_err(|error| error.to_string())?;
                let body = view.open(node, Method::POST, "/v1/local/logs", query.into()).await?;
                let body = body.into_data_stream();
                connection.insert(EventReader { body, buffer: Vec::new(), consumed: 0 })
            }
        };
        reader.next().await.map_err(|reason| no_response(node, reason))
    }
}

struct EventReader {
    body: BodyDataStream,
    buffer: Vec<u8>,
    consumed: usize,
}

impl EventReader {
    async fn next(&mut self) -> Result<LogEvent, &'static str> {
        loop {
            let unread = &self.buffer[self.consumed..];
            if let Some(end) = unread.iter().position(|byte| *byte == b'\n') {
                self.consumed += end + 1;
                return serde_json::from_slice(&unread[..end]).map_err(|_| "a line is unreadable");
            }
            if unread.len() > RESPONSE_BYTES_MAX {
                return Err("a line is too long");
            }
            self.buffer.drain(..std::mem::take(&mut self.consumed));
            let chunk =
                timeout(SILENCE_TIMEOUT, self.body.next()).await.map_err(|_| "timed out")?;
            self.buffer.extend(chunk.and_then(Result::ok).ok_or("the connection closed")?);
        }
    }
}

/// Recognises the lines that a resumed query repeats.
#[derive(Default)]
struct ResumePosition {
    /// Each instance's last timestamp, and the number of its lines with that timestamp.
    delivered: BTreeMap<String, (u64, usize)>,
    /// The part of `delivered` that the current connection has yet to pass.
    to_skip: BTreeMap<String, (u64, usize)>,
}

impl ResumePosition {
    /// Returns the time from which to read again, if a line was delivered.
    fn rewind(&mut self) -> Option<u64> {
        self.to_skip.clone_from(&self.delivered);
        self.delivered.values().map(|(at_us, _)| *at_us).max()
    }

    fn accept(&mut self, instance: &str, at_us: u64) -> bool {
        if let Some((last_us, count)) = self.to_skip.get_mut(instance) {
            if at_us <= *last_us && *count > 0 {
                *count -= usize::from(at_us == *last_us);
                return false;
            }
            self.to_skip.remove(instance);
        }
        let last = self.delivered.entry(instance.to_owned()).or_default();
        *last = (at_us, if last.0 == at_us { last.1 + 1 } else { 1 });
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resumes_between_lines_of_the_same_time() {
        let mut position = ResumePosition::default();
        assert_eq!(position.rewind(), None);
        assert_eq!([4, 5, 5].map(|at_us| position.accept("a", at_us)), [true; 3]);
        assert_eq!(position.rewind(), Some(5));
        assert!(position.accept("b", 4));
        let accepted = [4, 5, 5, 5, 6].map(|at_us| position.accept("a", at_us));
        assert_eq!(accepted, [false, false, false, true, true]);
    }
}
