//! Forwards etcd's watch events. A broken stream is reopened after the last delivered revision.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use synod_base::{Backoff, Revision};
use synod_etcd_proto::etcdserverpb::watch_request::RequestUnion;
use synod_etcd_proto::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use synod_keyspace::Error as KeyspaceError;
use synod_store::{Error, KeyRange, WatchBatch};
use tokio::sync::mpsc;
use tonic::{Code, Status, Streaming};

use crate::connection::{EtcdConnection, into_message};
use crate::convert::{KeyPrefix, revision, signed};
use crate::error::{CallKind, store_error};
use crate::idle_timeout::IDLE_TIMEOUT;

const BACKOFF: Backoff = Backoff::from_millis(50, 1_000);

/// Forwards one watch to a channel, and tracks the revision at which to resume.
pub(crate) struct WatchForwarder {
    pub(crate) connection: EtcdConnection,
    pub(crate) prefix: KeyPrefix,
    pub(crate) range: KeyRange,
    pub(crate) next_revision: Revision,
}

impl WatchForwarder {
    /// Starts the watch. It is registered when this returns.
    pub(crate) async fn open(&mut self) -> Result<Streaming<WatchResponse>, Status> {
        match self.create().await {
            // An expired token causes the same error, so retry once with a new token.
            Err(status) if is_rejection(&status) && self.connection.renew_token() => {
                self.create().await
            }
            created => created,
        }
    }

    async fn create(&mut self) -> Result<Streaming<WatchResponse>, Status> {
        let (key, range_end) = self.prefix.range(&self.range);
        let create = WatchCreateRequest {
            key: key.into(),
            range_end: range_end.into(),
            start_revision: signed(self.next_revision),
            prev_kv: true,
            // Progress notifications advance the resume revision, so that an idle watch does not
            // fall behind compaction.
            progress_notify: true,
            ..WatchCreateRequest::default()
        };
        let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        // Keep the request stream open, because the watch ends with it.
        let requests = stream::iter([request]).chain(stream::pending());
        let mut client = self.connection.watch();
        let opened = async {
            let mut responses = into_message(client.watch(requests)).await?;
            match responses.message().await? {
                Some(response) if response.created && !response.canceled => Ok(responses),
                Some(response) => Err(Status::permission_denied(response.cancel_reason)),
                None => Err(Status::unavailable("the watch ended")),
            }
        };
        let opened = tokio::time::timeout(IDLE_TIMEOUT, opened).await;
        opened.unwrap_or_else(|_| Err(Status::deadline_exceeded("timed out creating the watch")))
    }

    /// Delivers batches until the receiver is dropped or the watch fails.
    pub(crate) async fn run(
        mut self,
        mut responses: Streaming<WatchResponse>,
        sender: mpsc::Sender<Result<WatchBatch, Error>>,
    ) {
        let mut delay = BACKOFF.min;
        loop {
            let response = tokio::select! {
                // Check for a dropped receiver first.
                biased;
                () = sender.closed() => return,
                () = self.connection.member_changed() => Ok(None),
                response = responses.message() => response,
            };
            match response {
                Ok(Some(response)) if !self.renew_token_if_cancelled(&response) => {
                    delay = BACKOFF.min;
                    let batch = self.handle_response(&response);
                    let is_last = matches!(batch, Some(Err(_)));
                    if let Some(batch) = batch
                        && (sender.send(batch).await.is_err() || is_last)
                    {
                        return;
                    }
                }
                _ => match self.reopen(&sender, &mut delay).await {
                    Some(Ok(reopened)) => responses = reopened,
                    Some(Err(status)) => {
                        // The receiver may have been dropped.
                        let _ = sender.send(Err(store_error(CallKind::Read, &status))).await;
                        return;
                    }
                    None => return,
                },
            }
        }
    }

    /// Returns whether an expired token may have cancelled the watch, and renews the token if so.
    fn renew_token_if_cancelled(&self, response: &WatchResponse) -> bool {
        response.canceled && response.compact_revision == 0 && self.connection.renew_token()
    }

    fn handle_response(&mut self, response: &WatchResponse) -> Option<Result<WatchBatch, Error>> {
        if response.canceled {
            return Some(Err(match response.compact_revision {
                0 => Error::Unknown {
                    reason: format!("etcd ended the watch: {}", response.cancel_reason),
                },
                compacted => {
                    let compacted = revision(compacted);
                    Error::Rejected(KeyspaceError::Compacted {
                        requested: self.next_revision,
                        compacted,
                    })
                }
            }));
        }
        let events = response.events.iter().map(|event| self.prefix.event(event));
        let events: Vec<_> = match events.collect() {
            Ok(events) => events,
            Err(error) => {
                let reason = format!("etcd sent an invalid event: {error}");
                return Some(Err(Error::Unknown { reason }));
            }
        };
        let Some(last) = events.last() else {
            // This is a progress notification: all events up to its revision have been sent.
            let progress =
                response.header.as_ref().map_or(Revision::ZERO, |h| revision(h.revision));
            self.next_revision = self.next_revision.max(progress.next());
            return None;
        };
        let revision = last.kv.mod_revision;
        self.next_revision = revision.next();
        Some(Ok(WatchBatch { events, revision }))
    }

    /// Retries until etcd accepts or rejects the watch. Returns `None` if the receiver is dropped.
    async fn reopen(
        &mut self,
        sender: &mpsc::Sender<Result<WatchBatch, Error>>,
        delay: &mut Duration,
    ) -> Option<Result<Streaming<WatchResponse>, Status>> {
        loop {
            tokio::select! {
                biased;
                () = sender.closed() => return None,
                () = tokio::time::sleep(*delay) => {}
            }
            *delay = BACKOFF.after(*delay);
            match self.open().await {
                Ok(responses) => return Some(Ok(responses)),
                Err(status) if is_rejection(&status) => return Some(Err(status)),
                Err(error) => tracing::debug!(%error, "failed to reopen an etcd watch; retrying"),
            }
        }
    }
}

/// Returns whether etcd rejected the request, as opposed to being unavailable.
fn is_rejection(status: &Status) -> bool {
    matches!(status.code(), Code::InvalidArgument | Code::PermissionDenied | Code::Unauthenticated)
}
