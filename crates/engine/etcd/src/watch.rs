//! Watches. A stream that breaks is opened anew behind the last revision that was delivered.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use synod_base::{Backoff, Revision};
use synod_etcd_proto::etcdserverpb::watch_request::RequestUnion;
use synod_etcd_proto::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use synod_keyspace::Error as Refusal;
use synod_store::{Error, KeyRange, WatchBatch};
use tokio::sync::mpsc;
use tonic::{Code, Status, Streaming};

use crate::connection::{EtcdConnection, into_message};
use crate::convert::{KeyPrefix, revision, signed};
use crate::error::{CallKind, store_error};
use crate::idle_timeout::IDLE_TIMEOUT;

const BACKOFF: Backoff = Backoff::from_millis(50, 1_000);

/// A watch of etcd's, and where it goes on when its stream breaks.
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
            // It says so, too, when the token is worth nothing any more.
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
            // Now and then it says how far it is, so that a long rest is no reason to start anew.
            progress_notify: true,
            ..WatchCreateRequest::default()
        };
        let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        // The watch lasts as long as the requests do.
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
        opened.unwrap_or_else(|_| Err(Status::deadline_exceeded("the watch was not taken")))
    }

    /// Delivers batches until the watcher is gone or the watch can't go on.
    pub(crate) async fn run(
        mut self,
        mut responses: Streaming<WatchResponse>,
        sender: mpsc::Sender<Result<WatchBatch, Error>>,
    ) {
        let mut delay = BACKOFF.min;
        loop {
            let response = tokio::select! {
                // In this order, because a watcher that is gone wants nothing.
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
                        // A watcher that is gone wants nothing.
                        let _ = sender.send(Err(store_error(CallKind::Read, &status))).await;
                        return;
                    }
                    None => return,
                },
            }
        }
    }

    /// Whether the watch was ended for its token, maybe: a new one will show.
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
                    Error::Rejected(Refusal::Compacted { requested: self.next_revision, compacted })
                }
            }));
        }
        let events = response.events.iter().map(|event| self.prefix.event(event));
        let events: Vec<_> = match events.collect() {
            Ok(events) => events,
            Err(error) => {
                let reason = format!("etcd sent an event that can't be read: {error}");
                return Some(Err(Error::Unknown { reason }));
            }
        };
        let Some(last) = events.last() else {
            // Everything up to here was sent, and the watch waits for what comes.
            let progress =
                response.header.as_ref().map_or(Revision::ZERO, |h| revision(h.revision));
            self.next_revision = self.next_revision.max(progress.next());
            return None;
        };
        let revision = last.kv.mod_revision;
        self.next_revision = revision.next();
        Some(Ok(WatchBatch { events, revision }))
    }

    /// Tries until etcd takes or refuses the watch, or the watcher is gone.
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
                Err(error) => tracing::debug!(%error, "a watch of etcd waits for a connection"),
            }
        }
    }
}

/// Whether etcd does not want whoever asks, as against being away.
fn is_rejection(status: &Status) -> bool {
    matches!(status.code(), Code::InvalidArgument | Code::PermissionDenied | Code::Unauthenticated)
}
