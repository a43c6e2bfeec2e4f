//! Operations on subscriptions: status, dead letters, pulls and acknowledgements.
//!
//! Positions and dead letters are changed in the store, which the dispatcher watches, so those
//! operations work whether or not it is running. Pulls and acknowledgements need the daemon that
//! runs the dispatcher.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use synod_caller::CallTracer;
use synod_controller::{CorruptValueError, list};
use synod_delivery::{Checkpoint, RemovedRange};
use synod_keyspace::Error as KeyspaceError;
use synod_spec::{App, Subscription};
use synod_store::{
    BoxFuture, Compare, CompareOp, Consistency, DeleteRange, Error as StoreError, KeyCheck,
    KeyRange, KeyspaceId, Op, Position, Put, RangeRequest, RecordSelector, RecordsRequest,
    Revision, Store, Txn,
};
use thiserror::Error;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use crate::dispatcher::{
    Ack, AckRequest, DeliveryFailure, DispatcherRequest, InFlightEvent, LiveStatus, PullRequest,
    PulledEvent,
};
use crate::dispatcher_registry::DispatcherRegistry;
use crate::gaps::count_positions;
use crate::remote_status::{self, RemoteStatus};
use crate::start_position::{init_checkpoints, last_position, oldest_retained};
use crate::storage::{
    DeadLetter, checkpoint_key, commit_checkpoint, copy_key, dead_letter_key, dead_letters_from,
    dead_letters_prefix, decode_checkpoint, decode_value, encode_checkpoint,
};
use crate::{AppExtension, AppKeyspaces, BlockedStatus, DeliveryService, PushTransport};

/// The maximum number of attempts at a change that conflicts with other writers.
pub(crate) const CONFLICT_ATTEMPTS: usize = 32;

/// The maximum number of unused event copies that one change deletes.
const COPY_DELETES_MAX: usize = 100;

/// The time that an apply waits for the dispatcher to load the new manifest.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(2);
const RELOAD_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// A handle for operations on subscriptions. Cheap to clone.
#[derive(Clone)]
pub struct Subscriptions {
    pub(crate) store: Arc<dyn Store>,
    keyspaces: AppKeyspaces,
    pub(crate) now_ms: Arc<dyn Fn() -> u64 + Send + Sync>,
    dispatchers: DispatcherRegistry,
    pub(crate) tracer: CallTracer,
    /// Set in a cluster.
    remote: Option<RemoteStatus>,
}

/// The status of a subscription.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SubscriptionStatus {
    /// The name of the subscription.
    pub name: String,
    /// The event types that the subscription matches.
    pub on: Vec<String>,
    /// The target of deliveries. Null for a pull subscription.
    pub to: Option<String>,
    /// The position up to which all events are finished.
    pub position: u64,
    /// The number of open events, plus the app's events that have not been read yet.
    pub lag: u64,
    /// The number of events that were read but are not finished.
    pub open: u64,
    /// The positions of dead letters that block their keys until they are retried or skipped.
    pub held: Vec<u64>,
    /// The number of dead letters.
    pub dead: u64,
    /// The reason why pending events are not being sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(rename = "waits")]
    pub wait_reason: Option<String>,
    /// The most recent failed attempt since the daemon started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<DeliveryFailure>,
    /// The events in flight.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[serde(rename = "at_work")]
    pub in_flight: Vec<InFlightEvent>,
    /// Events that retention (`[events]`) has removed undelivered since the position was last
    /// moved.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub removed: Option<RemovedEvents>,
    /// Present while an event is failing or holds its key, or pending events cannot be sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub blocked: Option<BlockedStatus>,
}

/// Events that were removed before they were delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RemovedEvents {
    /// The position of the first lost event.
    pub first: u64,
    /// The position of the last lost event. Some events in between may have been delivered.
    pub last: u64,
    /// The time at which a loss was last detected, in milliseconds since the Unix epoch.
    pub at_ms: u64,
}

impl From<RemovedRange> for RemovedEvents {
    fn from(RemovedRange { first, last, at_ms }: RemovedRange) -> Self {
        Self { first: first.get(), last: last.get(), at_ms }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeadLetterResolution {
    /// Delivers the event again.
    Retry,
    /// Discards the event and unblocks its key.
    Skip,
}

#[derive(Debug, Error)]
pub enum SubscriptionError {
    #[error("position {position} does not exist yet: the newest event is at {newest}")]
    FuturePosition { position: Position, newest: Position },
    /// Every attempt conflicted with another writer.
    #[error("subscription {name} was changed concurrently; try again")]
    Conflict { name: String },
    #[error(transparent)]
    Corrupt(#[from] CorruptValueError),
    /// Neither the event nor a copy of it exists.
    #[error(
        "cannot retry the event at position {position}: retention removed it before it became a \
         dead letter; skip it"
    )]
    EventRemoved { position: Position },
    #[error("subscription {name} has no dead letter at position {position}")]
    NoDeadLetter { name: String, position: Position },
    /// No event, or not the named one, blocks the subscription.
    #[error("subscription {name} has nothing to skip: {reason}")]
    NothingToSkip { name: String, reason: String },
    /// This daemon runs no dispatcher for the app.
    #[error(
        "events of {app} can be pulled only while the app is up, from the daemon on the machine \
         where `synod up` ran"
    )]
    NotServed { app: String },
    /// The subscription pushes its events.
    #[error(
        "events of subscription {name} are sent to {to}; leave `to` out of its manifest to pull them"
    )]
    NotPullSubscription { name: String, to: String },
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl Subscriptions {
    #[must_use]
    pub fn new(
        store: Arc<dyn Store>,
        keyspaces: AppKeyspaces,
        now_ms: Arc<dyn Fn() -> u64 + Send + Sync>,
    ) -> Self {
        Self {
            store,
            keyspaces,
            now_ms,
            dispatchers: DispatcherRegistry::default(),
            tracer: CallTracer::default(),
            remote: None,
        }
    }

    /// Makes this the handle of one of a cluster's servers, which share the apps among them.
    #[must_use]
    pub fn in_cluster(self, remote: RemoteStatus) -> Self {
        Self { remote: Some(remote), ..self }
    }

    /// Sets the tracer that records pulls.
    #[must_use]
    pub fn with_tracer(self, tracer: CallTracer) -> Self {
        Self { tracer, ..self }
    }

    #[must_use]
    pub fn keyspaces(&self) -> &AppKeyspaces {
        &self.keyspaces
    }

    /// Creates the delivery service for the apps on `node`. Run only one.
    #[must_use]
    pub fn delivery_service(&self, node: &str, transport: PushTransport) -> DeliveryService {
        let Self { store, keyspaces, now_ms, dispatchers, .. } = self.clone();
        dispatchers.enable();
        let extension: AppExtension = Arc::new(|_| Box::pin(async {}));
        let (node, is_clustered) = (node.to_owned(), self.remote.is_some());
        DeliveryService {
            store,
            keyspaces,
            node,
            is_clustered,
            transport,
            now_ms,
            extension,
            dispatchers,
        }
    }

    /// Checks that the store supports the features that `app` uses.
    ///
    /// # Errors
    /// Fails if the app needs events and the store has no streams.
    pub fn check_store_support(&self, app: &App) -> Result<(), String> {
        let has_events =
            !app.subscriptions.is_empty() || !app.schedules.is_empty() || !app.sagas.is_empty();
        if !has_events || self.store.capabilities().streams {
            return Ok(());
        }
        let reason = "this store does not support events (etcd has none): remove `subscription`, \
             `schedule` and `saga` from the manifest, or use a Synod store";
        Err(reason.to_owned())
    }

    /// Ensures that the app's subscriptions receive every matching event published from now on.
    ///
    /// # Errors
    /// Fails if the store fails or has no streams.
    pub async fn activate(&self, app: &App) -> Result<(), StoreError> {
        if app.subscriptions.is_empty() {
            return Ok(());
        }
        init_checkpoints(&*self.store, self.keyspaces.get_or_create(&app.name).await?, app).await?;
        // Until the dispatcher has the new manifest, it may skip events of a newly added type.
        let _ = timeout(RELOAD_TIMEOUT, self.wait_for_reload(app)).await;
        Ok(())
    }

    /// Waits until the dispatcher has the `on` patterns of `app`.
    async fn wait_for_reload(&self, app: &App) {
        loop {
            let statuses = match self.remote_statuses(&app.name).await {
                Some(statuses) => statuses,
                None => self.local_statuses(&app.name).await,
            };
            let is_current = |live_status: &LiveStatus| {
                app.subscriptions
                    .get(&live_status.name)
                    .is_none_or(|spec| spec.on == live_status.on)
            };
            if statuses.iter().all(is_current) {
                return;
            }
            // The dispatcher gets the manifest from the store and sends no notification, so poll.
            sleep(RELOAD_POLL_INTERVAL).await;
        }
    }

    /// Returns the status of each subscription of an app.
    ///
    /// # Errors
    /// Fails if the store fails or a stored value cannot be decoded.
    pub fn list<'a>(
        &'a self,
        app: &'a App,
    ) -> BoxFuture<'a, Result<Vec<SubscriptionStatus>, SubscriptionError>> {
        Box::pin(async move {
            if app.subscriptions.is_empty() {
                return Ok(Vec::new());
            }
            let keyspace = self.keyspaces.get_or_create(&app.name).await?;
            let last = last_position(&*self.store, keyspace).await?;
            let oldest = oldest_retained(&*self.store, keyspace).await?;
            let live = self.live_statuses(&app.name).await;
            let mut statuses = Vec::new();
            for spec in app.subscriptions.values() {
                let live_status = live.iter().find(|live_status| live_status.name == spec.name);
                let (mut checkpoint, read_position) = match live_status {
                    Some(live_status) => {
                        (live_status.checkpoint.clone(), Some(live_status.read_position))
                    }
                    None => {
                        let (version, stored) = self.load_checkpoint(keyspace, &spec.name).await?;
                        let read_position = (version != Revision::ZERO).then_some(stored.done);
                        (stored, read_position)
                    }
                };
                // A blocked subscription reads nothing, so it has not noticed the gap itself.
                if let Some((read_position, oldest)) = read_position.zip(oldest) {
                    checkpoint.record_removed((self.now_ms)(), read_position, oldest);
                }
                let dead = self.count_dead(keyspace, &spec.name).await?;
                let after = read_position.unwrap_or(checkpoint.done).get();
                let unread = count_positions(&*self.store, keyspace, after, last.get()).await?;
                statuses.push(build_status(spec, &checkpoint, live_status, unread, dead));
            }
            Ok(statuses)
        })
    }

    pub(crate) async fn count_dead(
        &self,
        keyspace: KeyspaceId,
        name: &str,
    ) -> Result<u64, StoreError> {
        let mut request = RangeRequest::new(keyspace, KeyRange::prefix(dead_letters_prefix(name)));
        request.count_only = true;
        Ok(self.store.range(request, Consistency::Linearizable).await?.count as u64)
    }

    /// Lists a subscription's dead letters after `after`, in order. They remain after the
    /// subscription is removed.
    ///
    /// # Errors
    /// Fails if the store fails or a dead letter cannot be decoded.
    pub async fn dead_letters(
        &self,
        app: &str,
        name: &str,
        after: Position,
        count_max: usize,
    ) -> Result<Vec<DeadLetter>, SubscriptionError> {
        let keyspace = self.keyspaces.get_or_create(app).await?;
        let mut request = RangeRequest::new(keyspace, dead_letters_from(name, after.next()));
        request.limit = Some(count_max);
        let result = self.store.range(request, Consistency::Linearizable).await?;
        result.kvs.iter().map(|kv| Ok(decode_value(kv)?)).collect()
    }

    /// Retries or discards a dead letter.
    ///
    /// # Errors
    /// Fails if the dead letter does not exist, the event to retry is gone, or the store fails.
    pub async fn resolve_dead_letter(
        &self,
        app: &str,
        name: &str,
        position: Position,
        action: DeadLetterResolution,
    ) -> Result<(), SubscriptionError> {
        let keyspace = self.keyspaces.get_or_create(app).await?;
        let dead_key = KeyRange::key(dead_letter_key(name, position));
        let is_retried = action == DeadLetterResolution::Retry;
        for _ in 0..CONFLICT_ATTEMPTS {
            let result = list(&*self.store, keyspace, std::slice::from_ref(&dead_key)).await?;
            let Some(kv) = result.kvs.first() else {
                return Err(SubscriptionError::NoDeadLetter { name: name.to_owned(), position });
            };
            let mut ops = vec![Op::Delete(DeleteRange::new(keyspace, dead_key.clone()))];
            let (version, mut checkpoint) = self.load_checkpoint(keyspace, name).await?;
            let before = Position::new(position.get().saturating_sub(1));
            if is_retried && position < self.first_retained(keyspace, before).await? {
                let event = decode_value::<DeadLetter>(kv)?.event;
                if event.get() == RawValue::NULL.get() {
                    return Err(SubscriptionError::EventRemoved { position });
                }
                let event = event.get().as_bytes().to_vec();
                ops.push(Op::Put(Put::new(keyspace, copy_key(name, position), event)));
                checkpoint.copies.insert(position);
            }
            match action {
                DeadLetterResolution::Retry => checkpoint.retry(position),
                DeadLetterResolution::Skip => checkpoint.skip(position),
            }
            let is_unchanged = KeyCheck::ModRevision(CompareOp::Equal, kv.mod_revision);
            let is_unchanged = Compare { keyspace, range: dead_key.clone(), check: is_unchanged };
            if self
                .try_update_checkpoint(keyspace, name, version, checkpoint, ops, vec![is_unchanged])
                .await?
            {
                return Ok(());
            }
        }
        Err(SubscriptionError::Conflict { name: name.to_owned() })
    }

    /// Leases up to `count_max` events of a pull subscription, waiting up to `wait` for the first.
    /// An event is offered again if it is not [acknowledged](Self::ack) within the subscription's
    /// `timeout`, or if `instance` exits.
    ///
    /// # Errors
    /// Fails if the subscription has a `to`, or this daemon does not serve the app.
    pub fn pull<'a>(
        &'a self,
        app: &'a str,
        spec: &'a Subscription,
        count_max: usize,
        wait: Duration,
        instance: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Vec<PulledEvent>, SubscriptionError>> {
        Box::pin(async move {
            require_pull(spec)?;
            let (subscription, instance) = (spec.name.clone(), instance.map(str::to_owned));
            let wait_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
            let request = |reply| {
                DispatcherRequest::Pull(PullRequest {
                    subscription,
                    count_max,
                    wait_ms,
                    instance,
                    reply,
                })
            };
            self.call_dispatcher(app, request).await
        })
    }

    /// Acknowledges pulled events on behalf of `instance`. Returns the positions whose lease was
    /// already lost.
    ///
    /// # Errors
    /// Fails if the subscription has a `to`, or this daemon does not serve the app.
    pub fn ack<'a>(
        &'a self,
        app: &'a str,
        spec: &'a Subscription,
        acks: Vec<(Position, Ack)>,
        instance: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Vec<Position>, SubscriptionError>> {
        Box::pin(async move {
            let (subscription, instance) = (spec.name.clone(), instance.map(str::to_owned));
            let request =
                |reply| DispatcherRequest::Ack(AckRequest { subscription, acks, instance, reply });
            let response = self.call_dispatcher(app, request).await;
            // Events pulled before the subscription changed from pull to push can still be
            // acknowledged, so check its kind only after a failure.
            response.or_else(|error| require_pull(spec).and(Err(error)))
        })
    }

    async fn call_dispatcher<T>(
        &self,
        app: &str,
        request: impl FnOnce(oneshot::Sender<T>) -> DispatcherRequest,
    ) -> Result<T, SubscriptionError> {
        let not_served = || SubscriptionError::NotServed { app: app.to_owned() };
        let dispatcher = self.dispatchers.wait_for(app).await.ok_or_else(not_served)?;
        let (reply, response) = oneshot::channel();
        dispatcher.send(request(reply)).await.map_err(|_| not_served())?;
        response.await.map_err(|_| not_served())
    }

    pub(crate) async fn live_statuses(&self, app: &str) -> Vec<LiveStatus> {
        match self.remote_statuses(app).await {
            Some(statuses) => statuses,
            None => self.call_dispatcher(app, DispatcherRequest::Status).await.unwrap_or_default(),
        }
    }

    async fn remote_statuses(&self, app: &str) -> Option<Vec<LiveStatus>> {
        Some(remote_status::decode(&self.remote.as_ref()?(app).await?))
    }

    /// Does not wait for a dispatcher to start.
    async fn local_statuses(&self, app: &str) -> Vec<LiveStatus> {
        let Some(dispatcher) = self.dispatchers.get(app) else { return Vec::new() };
        let (reply, response) = oneshot::channel();
        let _ = dispatcher.send(DispatcherRequest::Status(reply)).await;
        response.await.unwrap_or_default()
    }

    /// Encodes the in-memory status of an app's subscriptions for another server.
    pub async fn export_status(&self, app: &str) -> Vec<u8> {
        remote_status::encode(self.local_statuses(app).await)
    }

    /// Returns a subscription's checkpoint and its version, which is zero if none is stored.
    pub(crate) async fn load_checkpoint(
        &self,
        keyspace: KeyspaceId,
        name: &str,
    ) -> Result<(Revision, Checkpoint), SubscriptionError> {
        let result = list(&*self.store, keyspace, &[KeyRange::key(checkpoint_key(name))]).await?;
        let Some(kv) = result.kvs.first() else { return Ok(Default::default()) };
        Ok((kv.mod_revision, decode_checkpoint(kv)?))
    }

    /// Writes a checkpoint together with `ops`, if it is still at `version` and `compares` hold.
    /// Returns whether it was written.
    pub(crate) async fn try_update_checkpoint(
        &self,
        keyspace: KeyspaceId,
        name: &str,
        version: Revision,
        mut checkpoint: Checkpoint,
        mut ops: Vec<Op>,
        mut compares: Vec<Compare>,
    ) -> Result<bool, StoreError> {
        let key = checkpoint_key(name);
        let check = KeyCheck::ModRevision(CompareOp::Equal, version);
        compares.push(Compare { keyspace, range: KeyRange::key(&*key), check });
        let unused = checkpoint.take_unused_copies(COPY_DELETES_MAX).into_iter();
        let unused = unused.map(|position| KeyRange::key(copy_key(name, position)));
        ops.extend(unused.map(|copy| Op::Delete(DeleteRange::new(keyspace, copy))));
        ops.push(Op::Put(Put::new(keyspace, key, encode_checkpoint(&checkpoint))));
        let txn = Txn { compares, then: ops, otherwise: Vec::new() };
        Ok(commit_checkpoint(&*self.store, txn).await?.succeeded)
    }

    /// Returns the first position after `done` that retention has not removed. Its event may not
    /// exist yet.
    pub(crate) async fn first_retained(
        &self,
        keyspace: KeyspaceId,
        done: Position,
    ) -> Result<Position, StoreError> {
        let (selector, wait) = (RecordSelector::After(done), Duration::ZERO);
        let request = RecordsRequest { keyspace, selector, bytes_max: 1, wait };
        match self.store.records(request, Consistency::Linearizable).await {
            Err(StoreError::Rejected(KeyspaceError::RecordsDropped { oldest })) => Ok(oldest),
            result => Ok(result?.records.first().map_or(done.next(), |record| record.position)),
        }
    }
}

fn require_pull(spec: &Subscription) -> Result<(), SubscriptionError> {
    match format_target(spec) {
        Some(to) => Err(SubscriptionError::NotPullSubscription { name: spec.name.clone(), to }),
        None => Ok(()),
    }
}

/// Formats the subscription's `to` in manifest syntax.
fn format_target(spec: &Subscription) -> Option<String> {
    spec.to.as_ref().map(|to| format!("{}:{}{}", to.service, to.port, to.path))
}

fn build_status(
    spec: &Subscription,
    checkpoint: &Checkpoint,
    live_status: Option<&LiveStatus>,
    unread: u64,
    dead: u64,
) -> SubscriptionStatus {
    let count_stored_open = || {
        let backlogs = checkpoint.backlogs.values().map(|backlogs| backlogs.count);
        checkpoint.open.len() as u64 + backlogs.sum::<u64>()
    };
    let open = live_status.map_or_else(count_stored_open, |live_status| live_status.open_count);
    let held = checkpoint.open.iter().filter(|(_, open)| open.is_held);
    let lag = unread + open;
    let wait_reason =
        live_status.and_then(|live_status| live_status.wait_reason.as_deref()).filter(|_| lag > 0);
    let blocked = BlockedStatus::detect(checkpoint, wait_reason, |position| {
        live_status?.failures.get(&position)
    });
    SubscriptionStatus {
        name: spec.name.clone(),
        on: spec.on.clone(),
        to: format_target(spec),
        position: checkpoint.position().get(),
        lag,
        open,
        held: held.map(|(position, _)| position.get()).collect(),
        dead,
        wait_reason: live_status.and_then(|live_status| live_status.wait_reason.clone()),
        failure: live_status.and_then(|live_status| live_status.last_failure.clone()),
        in_flight: live_status.map(|live_status| live_status.in_flight.clone()).unwrap_or_default(),
        removed: checkpoint.removed.map(Into::into),
        blocked,
    }
}
