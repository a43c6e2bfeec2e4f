//! Starts the sagas that events trigger, which have `on` in the manifest.
//!
//! Each commit starts a batch of sagas and advances the checkpoint. A saga's id comes from its
//! event, so an event that is read again starts nothing twice. While the app's keyspace is full,
//! events wait on disk.

mod backfill;
pub(crate) mod backlog;
pub(crate) mod checkpoint;
mod starts;
mod triggers;

use std::convert::Infallible;
use std::future;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use synod_controller::StoreBackoff;
use synod_events::{AppKeyspaces, LocalApp};
use synod_keyspace::Error as KeyspaceError;
use synod_spec::{App, Retention};
use synod_store::{
    Consistency, Error, KeyspaceId, Op, Position, RecordSelector, RecordsRequest, RecordsResponse,
    Store, Txn,
};
use synod_task::Tasks;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::clock::SagaClock;
use crate::error::SagaError;
use checkpoint::TriggerCheckpoint;
use starts::TriggeredStart;

const PAGE_BYTES: usize = 256 << 10;
const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(60);
/// Limits how long the checkpoint may lag behind events that start nothing. Retention waits for the
/// checkpoint.
const SAVE_DELAY: Duration = Duration::from_secs(1);
/// The interval at which a full keyspace is checked for space.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Starts the sagas of one app.
pub(crate) struct TriggerConsumer {
    store: Arc<dyn Store>,
    app: watch::Receiver<Arc<App>>,
    app_name: String,
    keyspace: KeyspaceId,
    clock: SagaClock,
    tasks: Tasks,
}

impl TriggerConsumer {
    pub(crate) fn new(store: Arc<dyn Store>, local_app: &LocalApp, clock: SagaClock) -> Self {
        let app = local_app.app.clone();
        let app_name = app.borrow().name.clone();
        Self {
            store,
            app,
            app_name,
            keyspace: local_app.keyspace,
            clock,
            tasks: local_app.tasks.child(),
        }
    }

    /// Runs until the app or the daemon stops.
    pub(crate) async fn run(self) {
        let mut manifests = self.app.clone();
        let mut backfill = std::pin::pin!(self.backfill());
        loop {
            manifests.mark_unchanged();
            tokio::select! {
                biased;
                () = self.tasks.cancelled() => return,
                changed = manifests.changed() => if changed.is_err() { return },
                never = &mut backfill => match never {},
                never = self.consume_with_retry() => match never {},
            }
        }
    }

    /// Copies the ends of nested sagas once, as soon as the app has retention.
    async fn backfill(&self) -> Infallible {
        let (mut manifests, mut backoff) = (self.app.clone(), StoreBackoff::default());
        let has_retention =
            manifests.wait_for(|app| app.retention != Retention::default()).await.is_ok();
        while has_retention
            && let Err(error) = backfill::copy_nested_ends(&*self.store, self.keyspace).await
        {
            tracing::warn!(app = self.app_name, %error, "cannot copy the ends of nested sagas; retrying");
            backoff.wait().await;
        }
        future::pending().await
    }

    async fn consume_with_retry(&self) -> Infallible {
        let mut backoff = StoreBackoff::default();
        loop {
            if let Err(error) = self.consume().await {
                tracing::warn!(app = self.app_name, %error, "cannot start sagas from events; retrying");
                backoff.wait().await;
            }
        }
    }

    /// Processes events from the stored checkpoint on. Returns when another writer has changed the checkpoint.
    async fn consume(&self) -> Result<(), SagaError> {
        let mut checkpoint = checkpoint::sync(&self.store, &self.app_name, self.keyspace).await?;
        let triggers = checkpoint.parse()?;
        let (mut after, mut saved_at) = (checkpoint.triggers.processed_through, Instant::now());
        while !checkpoint.triggers.is_empty() {
            let wait = if after > checkpoint.triggers.processed_through {
                SAVE_DELAY
            } else {
                LONG_POLL_TIMEOUT
            };
            let page = self.read(after, wait).await?;
            after = page.next.get();
            let starts = starts::find(&triggers, &page.records);
            let is_save_due =
                after > checkpoint.triggers.processed_through && saved_at.elapsed() >= SAVE_DELAY;
            let is_committed = if !starts.is_empty() {
                self.start_all(&mut checkpoint, &starts, after).await?
            } else if is_save_due || checkpoint.triggers.has_expired_trigger(after) {
                self.commit(&mut checkpoint, Vec::new(), after).await?
            } else {
                continue;
            };
            if !is_committed {
                return Ok(());
            }
            saved_at = Instant::now();
        }
        future::pending().await
    }

    async fn read(&self, mut after: u64, wait: Duration) -> Result<RecordsResponse, Error> {
        loop {
            let (keyspace, selector) = (self.keyspace, RecordSelector::After(Position::new(after)));
            let request = RecordsRequest { keyspace, selector, bytes_max: PAGE_BYTES, wait };
            match self.store.records(request, Consistency::Linearizable).await {
                Err(Error::Rejected(KeyspaceError::RecordsDropped { oldest })) => {
                    tracing::warn!(
                        app = self.app_name,
                        first = after + 1,
                        last = oldest.get() - 1,
                        "retention removed the events at these positions before they could start \
                         sagas; publish them again if they need one"
                    );
                    after = oldest.get() - 1;
                }
                page => return page,
            }
        }
    }

    /// Starts the sagas of the events up to position `last`, waiting for space. Returns false after a conflict.
    async fn start_all(
        &self,
        checkpoint: &mut TriggerCheckpoint,
        mut remaining: &[TriggeredStart],
        last: u64,
    ) -> Result<bool, Error> {
        while let Some(next) = remaining.first() {
            let free_bytes = AppKeyspaces::free_bytes(&*self.store, self.keyspace).await?;
            let ops = starts::batch(remaining, self.keyspace, free_bytes, self.clock.now());
            remaining = &remaining[ops.len()..];
            let is_committed = if ops.is_empty() {
                self.pause(checkpoint, next).await?
            } else {
                let to = remaining.first().map_or(last, |start| start.event.position.get() - 1);
                self.commit(checkpoint, ops, to).await?
            };
            if !is_committed {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Records that `next` waits for space, and sleeps until the next check. Returns false after a conflict.
    async fn pause(
        &self,
        checkpoint: &mut TriggerCheckpoint,
        next: &TriggeredStart,
    ) -> Result<bool, Error> {
        if !checkpoint.triggers.is_paused {
            let (mut triggers, position) = (checkpoint.triggers.clone(), next.event.position.get());
            triggers.advance(position - 1);
            triggers.is_paused = true;
            if !checkpoint.commit(&*self.store, triggers, Txn::new(Vec::new())).await? {
                return Ok(false);
            }
            tracing::warn!(
                app = self.app_name,
                saga = next.definition.spec.name,
                position,
                "the app's storage is full, so events from this position on wait to start their \
                 sagas, and retention keeps them; finish running sagas (`synod saga ls`) or delete keys"
            );
        }
        sleep(SPACE_CHECK_INTERVAL).await;
        Ok(true)
    }

    /// Commits a batch of starts and advances the checkpoint to position `to`. Returns false after a conflict.
    async fn commit(
        &self,
        checkpoint: &mut TriggerCheckpoint,
        ops: Vec<Op>,
        to: u64,
    ) -> Result<bool, Error> {
        let (store, mut triggers) = (&*self.store, checkpoint.triggers.clone());
        triggers.advance(to);
        triggers.is_paused = false;
        match checkpoint.commit(store, triggers.clone(), Txn::new(ops.clone())).await {
            Err(Error::Rejected(KeyspaceError::StreamRevisionMismatch { .. })) => {}
            result => return result,
        }
        // A saga of the batch has already ended, and the error does not identify it, so start them
        // one by one.
        let start = |op| store.txn(Txn::new(vec![op]).when(checkpoint.unchanged_condition()));
        let singles: Vec<_> = ops.into_iter().map(start).collect();
        for result in join_all(singles).await {
            match result {
                Ok(_) | Err(Error::Rejected(KeyspaceError::StreamRevisionMismatch { .. })) => {}
                Err(error) => return Err(error),
            }
        }
        checkpoint.commit(store, triggers, Txn::new(Vec::new())).await
    }
}
