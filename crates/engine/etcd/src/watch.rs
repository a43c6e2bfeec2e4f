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

use crate::connection::{Connection, answer};
use crate::convert::{Prefix, revision, signed};
use crate::failure::{Asked, plain};
use crate::patience::SILENCE_MAX;

const BACKOFF: Backoff = Backoff::from_millis(50, 1_000);

/// A watch of etcd's, and where it goes on when its stream breaks.
pub(crate) struct Follower {
    pub(crate) connection: Connection,
    pub(crate) prefix: Prefix,
    pub(crate) range: KeyRange,
    pub(crate) next: Revision,
}

impl Follower {
    /// Starts the watch. It is registered when this returns.
    pub(crate) async fn open(&mut self) -> Result<Streaming<WatchResponse>, Status> {
        match self.create().await {
            // It says so, too, when the token is worth nothing any more.
            Err(status) if is_refusal(&status) && self.connection.renew_token() => {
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
            start_revision: signed(self.next),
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
            let mut responses = answer(client.watch(requests)).await?;
            match responses.message().await? {
                Some(response) if response.created && !response.canceled => Ok(responses),
                Some(response) => Err(Status::permission_denied(response.cancel_reason)),
                None => Err(Status::unavailable("the watch ended")),
            }
        };
        let opened = tokio::time::timeout(SILENCE_MAX, opened).await;
        opened.unwrap_or_else(|_| Err(Status::deadline_exceeded("the watch was not taken")))
    }

    /// Delivers batches until the watcher is gone or the watch can't go on.
    pub(crate) async fn run(
        mut self,
        mut responses: Streaming<WatchResponse>,
        watcher: mpsc::Sender<Result<WatchBatch, Error>>,
    ) {
        let mut pause = BACKOFF.min;
        loop {
            let response = tokio::select! {
                // In this order, because a watcher that is gone wants nothing.
                biased;
                () = watcher.closed() => return,
                () = self.connection.moved() => Ok(None),
                response = responses.message() => response,
            };
            match response {
                Ok(Some(response)) if !self.has_lost_its_user(&response) => {
                    pause = BACKOFF.min;
                    let batch = self.take(&response);
                    let is_over = matches!(batch, Some(Err(_)));
                    if let Some(batch) = batch
                        && (watcher.send(batch).await.is_err() || is_over)
                    {
                        return;
                    }
                }
                _ => match self.reopen(&watcher, &mut pause).await {
                    Some(Ok(again)) => responses = again,
                    Some(Err(refusal)) => {
                        // A watcher that is gone wants nothing.
                        let _ = watcher.send(Err(plain(Asked::Read, &refusal))).await;
                        return;
                    }
                    None => return,
                },
            }
        }
    }

    /// Whether the watch was ended for its token, maybe: a new one will show.
    fn has_lost_its_user(&self, response: &WatchResponse) -> bool {
        response.canceled && response.compact_revision == 0 && self.connection.renew_token()
    }

    fn take(&mut self, response: &WatchResponse) -> Option<Result<WatchBatch, Error>> {
        if response.canceled {
            return Some(Err(match response.compact_revision {
                0 => Error::Unknown {
                    reason: format!("etcd ended the watch: {}", response.cancel_reason),
                },
                compacted => {
                    let compacted = revision(compacted);
                    Error::Refused(Refusal::Compacted { requested: self.next, compacted })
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
            let at = response.header.as_ref().map_or(Revision::ZERO, |h| revision(h.revision));
            self.next = self.next.max(at.next());
            return None;
        };
        let revision = last.kv.mod_revision;
        self.next = revision.next();
        Some(Ok(WatchBatch { events, revision }))
    }

    /// Tries until etcd takes or refuses the watch, or the watcher is gone.
    async fn reopen(
        &mut self,
        watcher: &mpsc::Sender<Result<WatchBatch, Error>>,
        pause: &mut Duration,
    ) -> Option<Result<Streaming<WatchResponse>, Status>> {
        loop {
            tokio::select! {
                biased;
                () = watcher.closed() => return None,
                () = tokio::time::sleep(*pause) => {}
            }
            *pause = BACKOFF.after(*pause);
            match self.open().await {
                Ok(responses) => return Some(Ok(responses)),
                Err(status) if is_refusal(&status) => return Some(Err(status)),
                Err(error) => tracing::debug!(%error, "a watch of etcd waits for a connection"),
            }
        }
    }
}

/// Whether etcd does not want whoever asks, as against being away.
fn is_refusal(status: &Status) -> bool {
    matches!(status.code(), Code::InvalidArgument | Code::PermissionDenied | Code::Unauthenticated)
}
