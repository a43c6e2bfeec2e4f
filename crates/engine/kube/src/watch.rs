//! Lists a collection and follows its changes.
//!
//! The protocol is that of "Efficient detection of changes" in Kubernetes' API concepts. The `kube`
//! crate repeats throttled requests after their `Retry-After`, and rereads a token file each minute.

#[cfg(test)]
mod tests;

use std::time::Duration;

use futures_util::stream::{self, BoxStream, StreamExt};
use http::{Method, Request};
use http_body_util::BodyExt;
use kube::client::Body;
use serde_json::Value;
use synod_base::Backoff;
use synod_k8s::ObjectKind;
use tokio::time::{Instant, sleep_until, timeout};

use crate::client::with_query;
use crate::{KubeClient, KubeError};

/// Bounds the number of untrimmed objects in memory.
const PAGE_SIZE: &str = "50";
/// The API server ends each watch after this time, so a longer silence means a dead connection.
const WATCH_SECONDS: &str = "30";
const SILENCE_MAX: Duration = Duration::from_secs(40);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));

#[derive(Debug, PartialEq, Eq)]
pub enum WatchEvent<T> {
    Changed(T),
    Deleted(T),
    /// The watch is interrupted until the next `Listed` or `Resumed`.
    Failed(KubeError),
    /// Replaces all earlier objects.
    Listed(Vec<T>),
    Resumed,
}

impl KubeClient {
    /// Returns an endless stream of the objects that match `selector`, such as
    /// `("labelSelector", "a=b")`. `trim` reduces each object to the part that the caller keeps.
    #[must_use]
    pub fn watch<T: Send + 'static>(
        &self,
        kind: ObjectKind,
        selector: (&'static str, String),
        trim: fn(&Value) -> T,
    ) -> BoxStream<'static, WatchEvent<T>> {
        let watcher = Watcher::new(self.clone(), kind, selector);
        stream::unfold(watcher, move |mut watcher| async move {
            Some((watcher.next(trim).await, watcher))
        })
        .boxed()
    }
}

struct Watcher {
    client: KubeClient,
    path: String,
    selector: (&'static str, String),
    /// The resource version to resume from. `None` requires a list.
    version: Option<String>,
    body: Option<Body>,
    /// The received bytes that are not parsed yet.
    buffer: Vec<u8>,
    /// The number of errors since the last event or regular end of a watch.
    failures: u32,
    is_interrupted: bool,
    next_request_at: Instant,
    silence_max: Duration,
}

impl Watcher {
    fn new(client: KubeClient, kind: ObjectKind, selector: (&'static str, String)) -> Self {
        Self {
            path: client.collection_path(kind),
            client,
            selector,
            version: None,
            body: None,
            buffer: Vec::new(),
            failures: 0,
            is_interrupted: false,
            next_request_at: Instant::now(),
            silence_max: SILENCE_MAX,
        }
    }

    async fn next<T>(&mut self, trim: fn(&Value) -> T) -> WatchEvent<T> {
        loop {
            let error = match self.advance(trim).await {
                Ok(Some(event)) => return event,
                Ok(None) => continue,
                Err(error) => error,
            };
            self.body = None;
            self.delay_request(BACKOFF.delay(self.failures));
            self.failures = self.failures.saturating_add(1);
            // 504 reports a version from the future, as after a restore of Kubernetes' etcd.
            if error.has_status(410) || error.has_status(504) {
                self.version = None;
            }
            if !error.has_status(410) {
                self.is_interrupted = true;
                return WatchEvent::Failed(error);
            }
        }
    }

    fn delay_request(&mut self, delay: Duration) {
        self.next_request_at = self.next_request_at.max(Instant::now() + delay);
    }

    async fn advance<T>(
        &mut self,
        trim: fn(&Value) -> T,
    ) -> Result<Option<WatchEvent<T>>, KubeError> {
        if self.body.is_some() {
            let event = timeout(self.silence_max, self.read()).await.map_err(|_| silence())??;
            return Ok(match event["type"].as_str() {
                Some("ADDED" | "MODIFIED") => Some(WatchEvent::Changed(trim(&event["object"]))),
                Some("DELETED") => Some(WatchEvent::Deleted(trim(&event["object"]))),
                _ => None,
            });
        }
        // Spares an API server that fails, or that ends each watch at once.
        sleep_until(self.next_request_at).await;
        let Some(version) = self.version.clone() else {
            return self.list(trim).await.map(|objects| Some(WatchEvent::Listed(objects)));
        };
        timeout(self.silence_max, self.open(&version)).await.map_err(|_| silence())??;
        Ok(std::mem::take(&mut self.is_interrupted).then_some(WatchEvent::Resumed))
    }

    async fn list<T>(&mut self, trim: fn(&Value) -> T) -> Result<Vec<T>, KubeError> {
        let (mut objects, mut token) = (Vec::new(), String::new());
        loop {
            let selector = (self.selector.0, &*self.selector.1);
            let query = [selector, ("limit", PAGE_SIZE), ("continue", &token)];
            let page = self.client.request(Method::GET, &self.path, &query, None).await?;
            let version = resource_version(&page)
                .ok_or_else(|| KubeError::Transport("a list has no resource version".into()))?;
            objects.extend(page["items"].as_array().into_iter().flatten().map(trim));
            token = page["metadata"]["continue"].as_str().unwrap_or_default().into();
            if token.is_empty() {
                self.version = Some(version);
                self.is_interrupted = false;
                return Ok(objects);
            }
        }
    }

    async fn open(&mut self, version: &str) -> Result<(), KubeError> {
        self.delay_request(BACKOFF.delay(0));
        let query = [
            (self.selector.0, &*self.selector.1),
            ("watch", "true"),
            ("allowWatchBookmarks", "true"),
            ("timeoutSeconds", WATCH_SECONDS),
            ("resourceVersion", version),
        ];
        let request = Request::get(with_query(&self.path, &query)).body(Body::empty());
        let request = request.map_err(|error| KubeError::config(&error))?;
        let (head, body) = self.client.inner.send(request).await?.into_parts();
        if !head.status.is_success() {
            let status = serde_json::from_slice(&body.collect().await?.to_bytes());
            return Err(status_error(head.status.as_u16(), &status.unwrap_or_default()));
        }
        self.buffer.clear();
        self.body = Some(body);
        Ok(())
    }

    /// Returns the next event, or null at the end of the response.
    async fn read(&mut self) -> Result<Value, KubeError> {
        while let Some(body) = &mut self.body {
            if let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
                let event = serde_json::from_slice(&self.buffer[..end]);
                self.buffer.drain(..=end);
                // Resuming would deliver an unreadable event again.
                let event = event.inspect_err(|_| self.version = None);
                return self.on_event(event.map_err(|error| KubeError::transport(&error))?);
            }
            match body.frame().await.transpose()? {
                Some(frame) => {
                    self.buffer.extend_from_slice(&frame.into_data().unwrap_or_default());
                }
                None => self.body = None,
            }
        }
        self.failures = 0;
        Ok(Value::Null)
    }

    fn on_event(&mut self, event: Value) -> Result<Value, KubeError> {
        let object = &event["object"];
        if event["type"] == "ERROR" {
            let seconds = object["details"]["retryAfterSeconds"].as_u64().unwrap_or(0);
            self.delay_request(Duration::from_secs(seconds).min(SILENCE_MAX));
            let code = object["code"].as_u64().and_then(|code| code.try_into().ok());
            return Err(status_error(code.unwrap_or(500), object));
        }
        self.failures = 0;
        self.version = resource_version(object);
        Ok(event)
    }
}

fn resource_version(object: &Value) -> Option<String> {
    object["metadata"]["resourceVersion"].as_str().map(str::to_owned)
}

fn status_error(code: u16, status: &Value) -> KubeError {
    let message = status["message"].as_str();
    let message = message.map_or_else(|| format!("a watch failed with status {code}"), Into::into);
    KubeError::Status { code, message }
}

fn silence() -> KubeError {
    KubeError::Transport("a watch timed out".into())
}
