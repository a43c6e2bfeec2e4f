//! Drives the sagas of one app.
//!
//! One task owns all of the app's sagas. Each saga has at most one write in flight. The write is
//! conditional on the saga's revision, because operators and other orchestrators write the same
//! key. Requests are sent only after the write has committed.

mod active_saga;
mod call_queue;
mod clock_jumps;
mod cursors;
mod retention_hold;
mod step_span;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use serde_json::value::RawValue;
use synod_controller::{RangeUpdate, RangeWatcher};
use synod_events::{AppKeyspaces, CloudEvent, EventData, LocalApp, UnixClock, sleep_until};
use synod_saga::{SagaInput, SagaState, StepDirection, StepOutcome, StepRequest, StepStage};
use synod_spec::{App, SagaAction, SagaSpec};
use synod_store::{
    BoxFuture, Error, EventKind, KeyRange, KeyValue, KeyspaceId, Position, RecordsResponse,
    Revision, Store, Txn,
};
use synod_task::Tasks;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use crate::clock::{SagaClock, Timebase, Timestamp};
use crate::definition::{DefinitionCache, SagaDefinition};
use crate::end_event::{self, EndSummary};
use crate::end_waiters::EndNotifier;
use crate::error::SagaError;
use crate::event_matcher::{self, EventMatcher};
use crate::id;
use crate::record::{SAGAS_PREFIX, SagaRecord};
use crate::restore::RestoreMarker;
use crate::start::{SagaRequestOutcome, StartParams, start_saga};
use crate::step_call::{self, StepResult, StepTransport};
use crate::undo::undo_nested;
use crate::view::SagaView;
use active_saga::{ActiveSaga, ReceivedEvent, SagaWrite};
use call_queue::CallQueue;
use cursors::EventCursors;
use retention_hold::{HoldState, RetentionHold};

/// The average interval between polls of an unavailable service, across all sagas that wait for it.
const POLL_SPACING_MS: u64 = 4;
/// The time limit for requests and writes in flight at shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(4);
const WRITE_RETRY_DELAY_MS: u64 = 500;
/// The minimum interval between warnings about failed writes.
const WARNING_INTERVAL_MS: u64 = 10_000;

/// The result of one of the orchestrator's pending futures.
enum WorkResult {
    /// A service responded, or is unavailable.
    Response {
        id: Arc<str>,
        service: String,
        result: StepResult,
    },
    /// A nested saga is running or being undone. Its result follows when it ends.
    NestedRunning,
    NestedResult {
        id: Arc<str>,
        result: StepResult,
    },
    RetentionHoldWritten(HoldState),
    EventsRead {
        after: Position,
        page: RecordsResponse,
    },
    BackoffElapsed {
        id: Arc<str>,
    },
    Written {
        id: Arc<str>,
        /// The new revision, or `None` after a conflict.
        version: Result<Option<Revision>, Error>,
        end: Option<SagaState>,
    },
}

/// Drives the sagas of one app.
pub(crate) struct Orchestrator {
    app: watch::Receiver<Arc<App>>,
    app_name: Arc<str>,
    keyspace: KeyspaceId,
    store: Arc<dyn Store>,
    transport: StepTransport,
    /// The request queues, by service name.
    queues: BTreeMap<String, CallQueue>,
    clock: SagaClock,
    /// The timebase of `now_ms` and of all sagas in `running`.
    timebase: Timebase,
    now_ms: UnixClock,
    tasks: Tasks,
    definitions: DefinitionCache,
    /// Boxed, because B-tree nodes are often half empty.
    running: BTreeMap<Arc<str>, Box<ActiveSaga>>,
    /// The final revisions of the sagas that ended here, until the watch reports their deletion.
    ended_revisions: BTreeMap<Arc<str>, Revision>,
    end_notifier: EndNotifier,
    timers: BTreeSet<(u64, Arc<str>)>,
    pending_work: FuturesUnordered<BoxFuture<'static, WorkResult>>,
    /// The sagas and steps that wait for each unavailable service.
    waiting_for_service: BTreeMap<String, BTreeSet<(Arc<str>, usize)>>,
    calls_in_flight: usize,
    restore_marker: RestoreMarker,
    cursors: EventCursors,
    retention_hold: RetentionHold,
    matcher: EventMatcher,
    /// Set at shutdown, after which no requests are sent.
    is_stopping: bool,
    /// The time of the last warning about a failed write.
    last_warning_ms: Option<u64>,
}

impl Orchestrator {
    #[must_use]
    pub(crate) fn new(
        transport: StepTransport,
        local_app: LocalApp,
        end_notifier: EndNotifier,
        clock: SagaClock,
    ) -> Self {
        let LocalApp { app, keyspace, store, tasks } = local_app;
        let timebase = clock.now().timebase;
        let app_name = app.borrow().name.as_str().into();
        let (definitions, running, ended, timers, work, cursors, matcher) = Default::default();
        let (queues, waiting, warned_ms, is_stopping) = Default::default();
        let (calls_in_flight, restore) = (0, RestoreMarker::default());
        Self {
            app,
            app_name,
            keyspace,
            store,
            transport,
            queues,
            now_ms: clock.in_timebase(timebase),
            clock,
            timebase,
            tasks,
            definitions,
            running,
            ended_revisions: ended,
            end_notifier,
            timers,
            pending_work: work,
            waiting_for_service: waiting,
            calls_in_flight,
            restore_marker: restore,
            cursors,
            retention_hold: RetentionHold::default(),
            matcher,
            is_stopping,
            last_warning_ms: warned_ms,
        }
    }

    /// Runs until the app or the daemon stops, then waits for the requests in flight.
    pub(crate) async fn run(mut self) {
        let ranges = [KeyRange::prefix(SAGAS_PREFIX)];
        let mut watch = RangeWatcher::new(Arc::clone(&self.store), self.keyspace, ranges);
        let tasks = self.tasks.child();
        loop {
            self.follow_wall_clock();
            let now_ms = Arc::clone(&self.now_ms);
            self.start_event_reads();
            self.update_hold();
            let wake_at_ms = self.timers.first().map(|(at_ms, _)| *at_ms);
            tokio::select! {
                biased;
                () = tasks.cancelled() => break,
                Some(completed) = self.pending_work.next() => self.on_work_result(completed),
                update = watch.next() => {
                    if update.is_snapshot() {
                        tokio::select! {
                            () = tasks.cancelled() => break,
                            () = self.check_restore() => {}
                        }
                    }
                    self.on_watch_update(&update);
                }
                () = sleep_until(wake_at_ms, &now_ms) => self.fire_timers(),
            }
        }
        self.is_stopping = true;
        self.follow_wall_clock();
        self.cancel_queued();
        let deadline = Instant::now() + SHUTDOWN_TIMEOUT;
        while self.calls_in_flight > 0 || self.running.values().any(|saga| saga.is_writing) {
            let Ok(Some(completed)) = timeout_at(deadline, self.pending_work.next()).await else {
                break;
            };
            self.on_work_result(completed);
        }
    }

    /// Rereads the restore marker, and drops all state in memory if it has changed. A restore under
    /// a running daemon ends the watch, so this runs before each snapshot.
    async fn check_restore(&mut self) {
        let restore = RestoreMarker::read_with_retry(&*self.store, self.keyspace).await;
        if std::mem::replace(&mut self.restore_marker, restore) != restore {
            (self.running, self.ended_revisions, self.timers, self.waiting_for_service) =
                Default::default();
            (self.pending_work, self.calls_in_flight, self.queues) = Default::default();
            (self.cursors, self.matcher, self.retention_hold) = Default::default();
        }
    }

    fn fire_timers(&mut self) {
        let now_ms = (self.now_ms)();
        while let Some((at_ms, id)) = self.timers.first().cloned()
            && at_ms <= now_ms
        {
            self.timers.pop_first();
            if let Some(running) = self.running.get_mut(&id) {
                running.wake_at_ms = None;
                running.step(now_ms, &id, SagaInput::Timeout);
            }
            self.drive(&id);
        }
    }

    fn on_watch_update(&mut self, update: &RangeUpdate) {
        if update.is_snapshot() {
            let stored_keys: BTreeSet<String> =
                update.changes().map(|(_, kv)| kv.key.to_text_lossy()).collect();
            let is_stored = |id: &str| stored_keys.contains(&crate::record::key(id));
            self.end_notifier.reset();
            self.retention_hold.on_listed();
            self.ended_revisions.retain(|id, _| is_stored(id));
            let deleted = self.running.keys().filter(|id| !is_stored(id)).cloned();
            deleted.collect::<Vec<_>>().iter().for_each(|id| self.on_deleted(id));
        }
        for (kind, kv) in update.changes() {
            let key = kv.key.to_text_lossy();
            let Some(id) = key.strip_prefix(SAGAS_PREFIX) else { continue };
            let id: Arc<str> = id.into();
            let end = self.ended_revisions.get(&id).copied().unwrap_or_default();
            match kind {
                EventKind::Delete => {
                    self.end_notifier.notify(&id);
                    self.ended_revisions.remove(&id);
                    self.on_deleted(&id);
                }
                EventKind::Put if kv.mod_revision <= end => {}
                EventKind::Put => self.on_put(&id, kv),
            }
        }
    }

    /// Loads a saga from the store, or adopts a newer revision of it.
    fn on_put(&mut self, id: &Arc<str>, kv: &Arc<KeyValue>) {
        let now_ms = (self.now_ms)();
        let version = kv.mod_revision;
        if let Some(running) = self.running.get_mut(id) {
            if version <= running.version {
                return;
            }
            if running.is_writing {
                (running.deferred_update, running.is_deleted) = (Some(Arc::clone(kv)), false);
                return;
            }
            if running.confirm_write(kv) {
                return self.drive(id);
            }
        }
        let mut record = match SagaRecord::decode(kv, &mut self.definitions) {
            Ok(record) => record,
            Err(error) => {
                tracing::error!(app = &*self.app_name, %error, "failed to decode a saga, so it cannot continue");
                return;
            }
        };
        let timebase_changed = record.convert_to_timebase(self.timebase);
        let was_suspended = record.machine.journal().is_restored && record.is_marked_stuck;
        self.restore_marker.suspend_if_restored(id, kv, &mut record);
        match self.running.get_mut(id) {
            Some(running) => running.replace_record(now_ms, id, record, version),
            None => {
                self.matcher.add(id, &record);
                let mut running = Box::new(ActiveSaga::new(record, version));
                running.is_dirty = timebase_changed
                    || running.record.machine.journal().is_restored && !was_suspended;
                if running.awaits_events {
                    self.cursors.add(id, running.record.start_position);
                }
                running.step(now_ms, id, SagaInput::Timeout);
                self.running.insert(Arc::clone(id), running);
            }
        }
        self.drive(id);
    }

    /// Writes a saga's changes, updates its timer and sends the requests that are due.
    fn drive(&mut self, id: &Arc<str>) {
        let now_ms = (self.now_ms)();
        let Some(running) = self.running.get_mut(id) else { return };
        running.drop_obsolete(now_ms, id);
        running.publish(now_ms, id);
        let mut requests = running.take_committed_requests();
        if let Some(SagaWrite { txn, end }) = running.prepare_write(now_ms, id, self.keyspace) {
            let (store, id, keyspace) = (Arc::clone(&self.store), Arc::clone(id), self.keyspace);
            self.pending_work.push(Box::pin(async move {
                let version = write(&*store, keyspace, txn).await;
                WorkResult::Written { id, version, end }
            }));
        }
        requests.extend(running.take_requests_if_saved());
        let wake_at_ms = running.record.machine.next_timeout();
        if wake_at_ms != running.wake_at_ms {
            let before = std::mem::replace(&mut running.wake_at_ms, wake_at_ms);
            before.map(|at_ms| self.timers.remove(&(at_ms, Arc::clone(id))));
            wake_at_ms.map(|at_ms| self.timers.insert((at_ms, Arc::clone(id))));
        }
        for request in requests {
            if !self.is_stopping {
                self.dispatch(id, request);
            }
        }
    }

    fn dispatch(&mut self, id: &Arc<str>, request: StepRequest) {
        let record = &self.running[id].record;
        let step = &record.definition.spec.steps[request.step];
        let to = match (&step.action, request.direction) {
            (SagaAction::Call(to), StepDirection::Do) => Some(to),
            (_, StepDirection::Do) => None,
            (_, StepDirection::Undo) => step.undo.as_ref(),
        };
        let id = Arc::clone(id);
        if let Some(to) = to.cloned() {
            self.send_or_queue(id, request, to);
        } else if let (SagaAction::Saga(name), Some(child)) =
            (&step.action, record.child_id(&id, request.step))
        {
            let parent_responses = String::from_utf8(step_call::encode_responses(record, |_| true))
                .expect("responses are valid JSON");
            let parent_responses =
                Some(RawValue::from_string(parent_responses).expect("responses are valid JSON"));
            let subject = Some(record.subject(&id).to_owned());
            let rerun = record.machine.journal().resumed_ms.map(|_| request.direction);
            let (input, trace) = (record.input.clone(), record.trace.clone());
            let params = StartParams { input, parent_responses, subject, rerun, trace };
            let define = |sagas: &BTreeMap<String, SagaSpec>| {
                Some(Arc::new(SagaDefinition::new(sagas.get(name)?.clone(), sagas)))
            };
            let definition =
                define(&record.definition.nested).or_else(|| define(&self.app.borrow().sagas));
            self.dispatch_nested(id, request, name.clone(), definition, child, params);
        }
    }

    /// Starts or undoes the nested saga of a step.
    fn dispatch_nested(
        &mut self,
        id: Arc<str>,
        request: StepRequest,
        name: String,
        definition: Option<Arc<SagaDefinition>>,
        child: String,
        params: StartParams,
    ) {
        let (store, keyspace) = (Arc::clone(&self.store), self.keyspace);
        let now = Timestamp { ms: (self.now_ms)(), timebase: self.timebase };
        self.calls_in_flight += 1;
        self.pending_work.push(Box::pin(async move {
            let StepRequest { step, direction, .. } = request;
            let status = match (direction, definition) {
                // A nested saga that is missing from the backup may have run after it.
                (StepDirection::Undo, Some(definition)) if params.rerun.is_some() => {
                    match start_saga(&*store, keyspace, &child, definition, params, now).await {
                        Ok(_) | Err(SagaError::Expired { .. }) => {
                            undo_nested(&*store, keyspace, &child, &name, now).await
                        }
                        Err(error) => Err(error),
                    }
                }
                (StepDirection::Undo, _) => {
                    undo_nested(&*store, keyspace, &child, &name, now).await
                }
                (StepDirection::Do, Some(definition)) => {
                    start_saga(&*store, keyspace, &child, definition, params, now).await
                }
                (StepDirection::Do, None) => {
                    let reason = format!("saga {name:?} is no longer in the manifest");
                    let unknown = StepOutcome::Unknown { retry_after: None };
                    return WorkResult::NestedResult {
                        id,
                        result: StepResult::failed(step, direction, unknown, &reason),
                    };
                }
            };
            match status {
                Ok(SagaRequestOutcome::Running { .. }) => WorkResult::NestedRunning,
                Ok(SagaRequestOutcome::NotUndoable) => {
                    let reason = format!("saga {child} can no longer be undone");
                    WorkResult::NestedResult {
                        id,
                        result: StepResult::failed(step, direction, StepOutcome::Refused, &reason),
                    }
                }
                Ok(SagaRequestOutcome::Ended(ended)) => WorkResult::NestedResult {
                    id,
                    result: nested_result(step, direction, &child, &ended.summary()),
                },
                Err(error) => {
                    let unknown = StepOutcome::Unknown { retry_after: None };
                    let result = StepResult::failed(step, direction, unknown, &error.to_string());
                    WorkResult::NestedResult { id, result }
                }
            }
        }));
    }

    fn on_work_result(&mut self, completed: WorkResult) {
        let now_ms = (self.now_ms)();
        match completed {
            WorkResult::Response { id, service, result } => {
                self.release_slot(&service);
                self.on_response(now_ms, &id, service, result);
            }
            WorkResult::NestedRunning => self.calls_in_flight -= 1,
            WorkResult::NestedResult { id, result } => {
                self.calls_in_flight -= 1;
                self.on_result(&id, result);
            }
            WorkResult::RetentionHoldWritten(state) => self.retention_hold.state = state,
            WorkResult::EventsRead { after, page } => self.on_read(after, &page),
            WorkResult::BackoffElapsed { id } => {
                self.running
                    .get_mut(&id)
                    .into_iter()
                    .for_each(|saga| saga.is_write_suspended = false);
                self.drive(&id);
            }
            WorkResult::Written { id, version, end } => self.on_written(now_ms, &id, version, end),
        }
    }

    /// Handles a service's response. Polls of an unavailable service are spread over the waiting
    /// sagas. Once the service is back, each response wakes two more of them.
    fn on_response(&mut self, now_ms: u64, id: &Arc<str>, service: String, mut result: StepResult) {
        let (step, is_unavailable) = (result.step, result.outcome == StepOutcome::Unavailable);
        if is_unavailable && !self.app.borrow().services.contains_key(&service) {
            result.reason = Some(format!("service {service} is no longer part of the app"));
        }
        if let Some(running) = self.running.get_mut(id) {
            running.on_result(now_ms, id, result);
            if is_unavailable {
                let waiting = self.waiting_for_service.entry(service).or_default();
                waiting.insert((Arc::clone(id), step));
                if running.record.machine.journal().steps[step].is_unavailable {
                    let delay_ms = POLL_SPACING_MS * waiting.len() as u64;
                    running.record.machine.defer_poll(step, now_ms + delay_ms);
                }
                return self.drive(id);
            }
        }
        self.drive(id);
        let Some(waiting) = self.waiting_for_service.get_mut(&service).filter(|_| !is_unavailable)
        else {
            return;
        };
        waiting.remove(&(Arc::clone(id), step));
        let next = [waiting.pop_first(), waiting.pop_first()];
        if waiting.is_empty() {
            self.waiting_for_service.remove(&service);
        }
        for (id, step) in next.into_iter().flatten() {
            if let Some(running) = self.running.get_mut(&id) {
                running.record.machine.poll_now(step);
                running.step(now_ms, &id, SagaInput::Timeout);
            }
            self.drive(&id);
        }
    }

    fn on_result(&mut self, id: &Arc<str>, result: StepResult) {
        if let Some(running) = self.running.get_mut(id) {
            running.on_result((self.now_ms)(), id, result);
        }
        self.drive(id);
    }

    fn on_written(
        &mut self,
        now_ms: u64,
        id: &Arc<str>,
        version: Result<Option<Revision>, Error>,
        end: Option<SagaState>,
    ) {
        let Some(running) = self.running.get_mut(id) else { return };
        match version {
            Ok(Some(version)) => {
                running.on_written(version);
                if let Some(end) = end {
                    return self.on_end(now_ms, id, end);
                }
            }
            // The watch will deliver the conflicting write.
            Ok(None) => running.on_write_failed(true),
            Err(error) => {
                if self
                    .last_warning_ms
                    .is_none_or(|warned_ms| warned_ms + WARNING_INTERVAL_MS <= now_ms)
                {
                    self.last_warning_ms = Some(now_ms);
                    tracing::warn!(app = &*self.app_name, saga = &**id, %error, "failed to store the saga; retrying");
                }
                running.on_write_failed(false);
                let (id, now) = (Arc::clone(id), Arc::clone(&self.now_ms));
                self.pending_work.push(Box::pin(async move {
                    sleep_until(Some(now_ms + WRITE_RETRY_DELAY_MS), &now).await;
                    WorkResult::BackoffElapsed { id }
                }));
            }
        }
        if running.is_deleted {
            return self.on_deleted(id);
        }
        if let Some(newer) = running.deferred_update.take() {
            self.on_put(id, &newer);
        }
        self.drive(id);
    }

    fn remove(&mut self, id: &Arc<str>) -> Option<Box<ActiveSaga>> {
        let running = self.running.remove(id)?;
        running.wake_at_ms.map(|at_ms| self.timers.remove(&(at_ms, Arc::clone(id))));
        self.matcher.remove(id, &running.record);
        if running.awaits_events {
            self.cursors.remove(id, running.record.start_position);
        }
        Some(running)
    }

    /// Handles the deletion of a saga's key. The saga was ended by an unacknowledged write, or by
    /// another orchestrator.
    fn on_deleted(&mut self, id: &Arc<str>) {
        let Some(running) = self.running.get_mut(id) else { return };
        if running.is_writing {
            running.is_deleted = true;
            return;
        }
        self.remove(id);
        if let Some((parent, step, direction)) = self.parent(id) {
            // The parent repeats its request, and reads the outcome from the end event.
            let outcome = StepOutcome::InProgress { retry_after: None };
            self.on_result(
                &parent,
                StepResult { step, direction, outcome, response: None, reason: None, event: None },
            );
        }
    }

    /// Returns the running parent of a nested saga, with the parent's step and its direction.
    fn parent(&self, id: &str) -> Option<(Arc<str>, usize, StepDirection)> {
        let (parent, running) = self.running.get_key_value(id::parent(id)?)?;
        let record = &running.record;
        let started_this =
            |step: &usize| record.child_id(parent, *step).is_some_and(|child| child == id);
        let step = (0..record.details.len()).find(started_this)?;
        let direction = match record.machine.journal().steps[step].stage {
            StepStage::Undoing => StepDirection::Undo,
            _ => StepDirection::Do,
        };
        Some((Arc::clone(parent), step, direction))
    }

    /// Removes a saga that has ended, and passes its result to its parent.
    fn on_end(&mut self, now_ms: u64, id: &Arc<str>, end: SagaState) {
        let Some(mut running) = self.remove(id) else { return };
        if !running.is_deleted {
            self.ended_revisions.insert(Arc::clone(id), running.version);
        }
        // An undo has already restarted the saga.
        if let Some(newer) =
            running.deferred_update.take().filter(|newer| newer.mod_revision > running.version)
        {
            self.ended_revisions.remove(id);
            self.on_put(id, &newer);
        }
        let Some((parent, step, direction)) = self.parent(id) else { return };
        let view = SagaView::new(id, &running.record, Some(now_ms)).to_json();
        let result = nested_result(step, direction, id, &end_event::parse_summary(&view));
        // If the saga succeeded while its parent was undoing it, the pending undo request handles
        // it.
        if (direction, end) != (StepDirection::Undo, SagaState::Done) {
            self.on_result(&parent, result);
        }
    }

    /// Starts reading events for the sagas that wait for them.
    fn start_event_reads(&mut self) {
        for after in self.cursors.start_reads() {
            let read = event_matcher::read_events(Arc::clone(&self.store), self.keyspace, after);
            self.pending_work
                .push(Box::pin(async move { WorkResult::EventsRead { after, page: read.await } }));
        }
    }

    fn on_read(&mut self, after: Position, page: &RecordsResponse) {
        let now_ms = (self.now_ms)();
        self.cursors.advance(after, page.next);
        for record in &page.records {
            for (id, event) in self.matcher.candidates(record) {
                if self.cursors.is_at(&id, page.next) {
                    self.on_event(now_ms, &id, record.position, &event);
                }
            }
        }
    }

    /// Passes an event to a saga that may be waiting for it.
    fn on_event(&mut self, now_ms: u64, id: &str, position: Position, event: &CloudEvent) {
        let Some((id, running)) = self.running.get_key_value(id) else { return };
        let id = Arc::clone(id);
        if position <= running.record.start_position {
            return;
        }
        let data = match event.data() {
            EventData::Json(json) => json.clone(),
            _ => RawValue::NULL.to_owned(),
        };
        let running = self.running.get_mut(&id).expect("the saga was found above");
        self.retention_hold.on_event(&id, position);
        running.on_event(
            now_ms,
            &id,
            ReceivedEvent { position, kind: event.kind().to_owned(), data },
        );
        self.drive(&id);
    }
}

/// Converts the end of a nested saga into the result of its parent's step.
fn nested_result(
    step: usize,
    direction: StepDirection,
    child: &str,
    summary: &EndSummary,
) -> StepResult {
    match (direction, &*summary.state) {
        (StepDirection::Do, "done") => StepResult::done(step, direction, Some(summary.responses())),
        (_, "given-up") => {
            let reason = format!("saga {child} was given up, and its steps were not undone");
            StepResult::failed(step, direction, StepOutcome::Abandoned, &reason)
        }
        (StepDirection::Undo, _) => StepResult::done(step, direction, None),
        _ => {
            let reason = summary.reason.as_deref().unwrap_or("the nested saga was undone");
            StepResult::failed(step, direction, StepOutcome::Refused, reason)
        }
    }
}

async fn write(
    store: &dyn Store,
    keyspace: KeyspaceId,
    txn: Txn,
) -> Result<Option<Revision>, Error> {
    let response = AppKeyspaces::commit_raising_quota(store, txn).await?;
    let changed = response.changed.iter().find(|(changed, _)| *changed == keyspace);
    Ok(changed.filter(|_| response.succeeded).map(|(_, revision)| *revision))
}
