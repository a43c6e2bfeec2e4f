//! Drives the sagas of one app.
//!
//! One task has all of them. Each has one write on its way at a time, which compares the version that it follows: who
//! decides about a saga writes there too, and so would another conductor. Whoever is to be asked is asked when the write
//! is done.

mod calls;
mod cursors;
mod hold;
mod jumps;
mod running;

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

use crate::ask::{self, Heard, Post};
use crate::clock::{SagaClock, Timebase, Timestamp};
use crate::definition::{Definition, Definitions};
use crate::ear::{self, Expected};
use crate::ended::{self, Outline};
use crate::ends::Teller;
use crate::error::SagaError;
use crate::id;
use crate::record::{Record, SAGAS};
use crate::restore::Restore;
use crate::start::{Found, Given, begin};
use crate::undo::take_back_step;
use crate::view::View;
use calls::CallQueue;
use cursors::Cursors;
use hold::{Hold, HoldState};
use running::{Came, Running, Write};

/// When so many sagas wait for a service that is away, this long passes from one look to the next.
const LOOK_MS: u64 = 4;
/// How long the end waits for services that are at work.
const FAREWELL: Duration = Duration::from_secs(4);
/// How long a store is left alone that failed.
const REST_MS: u64 = 500;
/// How often that is told.
const WARNINGS_MS: u64 = 10_000;

enum Done {
    /// A service answered, or is away.
    Answered {
        id: Arc<str>,
        service: String,
        heard: Heard,
    },
    /// The saga that a step has done or undone goes on by itself.
    Begun,
    Heard {
        id: Arc<str>,
        heard: Heard,
    },
    Hold(HoldState),
    Read {
        after: Position,
        found: RecordsResponse,
    },
    Rested {
        id: Arc<str>,
    },
    Written {
        id: Arc<str>,
        /// The new version; `None` when others were first.
        version: Result<Option<Revision>, Error>,
        end: Option<SagaState>,
    },
}

/// Drives the sagas of one app.
pub(crate) struct Conductor {
    app: watch::Receiver<Arc<App>>,
    name: Arc<str>,
    keyspace: KeyspaceId,
    store: Arc<dyn Store>,
    post: Post,
    /// Of each service.
    queues: BTreeMap<String, CallQueue>,
    clock: SagaClock,
    /// The timebase of `now_ms` and of all sagas in `running`.
    timebase: Timebase,
    now_ms: UnixClock,
    ends: Tasks,
    definitions: Definitions,
    /// Boxed, since the nodes of a map are half empty.
    running: BTreeMap<Arc<str>, Box<Running>>,
    /// Those that have ended here, until the store's news say so too.
    ended: BTreeMap<Arc<str>, Revision>,
    /// Tells of them who waits in this process.
    teller: Teller,
    timers: BTreeSet<(u64, Arc<str>)>,
    work: FuturesUnordered<BoxFuture<'static, Done>>,
    /// Who waits with which step for a service that was away.
    waiting: BTreeMap<String, BTreeSet<(Arc<str>, usize)>>,
    /// How many services are at work.
    calls: usize,
    restore: Restore,
    cursors: Cursors,
    hold: Hold,
    expected: Expected,
    /// Nobody is asked any more.
    leaves: bool,
    /// When people were last told that the store fails.
    warned_ms: Option<u64>,
}

impl Conductor {
    /// One for an app that lives here.
    #[must_use]
    pub(crate) fn new(
        store: Arc<dyn Store>,
        post: Post,
        resident: LocalApp,
        teller: Teller,
        clock: SagaClock,
    ) -> Self {
        let LocalApp { app, keyspace, tasks: ends } = resident;
        let timebase = clock.now().timebase;
        let name = app.borrow().name.as_str().into();
        let (definitions, running, ended, timers, work, cursors, expected) = Default::default();
        let (queues, waiting, warned_ms, leaves) = Default::default();
        let (calls, restore) = (0, Restore::default());
        Self {
            app,
            name,
            keyspace,
            store,
            post,
            queues,
            now_ms: clock.in_timebase(timebase),
            clock,
            timebase,
            ends,
            definitions,
            running,
            ended,
            teller,
            timers,
            work,
            waiting,
            calls,
            restore,
            cursors,
            hold: Hold::default(),
            expected,
            leaves,
            warned_ms,
        }
    }

    /// Drives them until the app or the daemon ends, and then hears out who is at work.
    pub(crate) async fn run(mut self) {
        let ranges = [KeyRange::prefix(SAGAS)];
        let mut follow = RangeWatcher::new(Arc::clone(&self.store), self.keyspace, ranges);
        let ends = self.ends.child();
        loop {
            self.follow_wall_clock();
            let now_ms = Arc::clone(&self.now_ms);
            self.listen();
            self.update_hold();
            let wakes_ms = self.timers.first().map(|(at_ms, _)| *at_ms);
            tokio::select! {
                biased;
                () = ends.cancelled() => break,
                Some(done) = self.work.next() => self.on_done(done),
                news = follow.next() => {
                    if news.is_snapshot() {
                        tokio::select! {
                            () = ends.cancelled() => break,
                            () = self.check_restore() => {}
                        }
                    }
                    self.on_news(&news);
                }
                () = sleep_until(wakes_ms, &now_ms) => self.on_time(),
            }
        }
        self.leaves = true;
        self.follow_wall_clock();
        self.cancel_queued();
        let until = Instant::now() + FAREWELL;
        while self.calls > 0 || self.running.values().any(|one| one.is_writing) {
            let Ok(Some(done)) = timeout_at(until, self.work.next()).await else { break };
            self.on_done(done);
        }
    }

    /// A restore under a running daemon ends the watch, and invalidates all state in memory.
    async fn check_restore(&mut self) {
        let restore = Restore::read_with_retry(&*self.store, self.keyspace).await;
        if std::mem::replace(&mut self.restore, restore) != restore {
            (self.running, self.ended, self.timers, self.waiting) = Default::default();
            (self.work, self.calls, self.queues) = Default::default();
            (self.cursors, self.expected, self.hold) = Default::default();
        }
    }

    fn on_time(&mut self) {
        let now_ms = (self.now_ms)();
        while let Some((at_ms, id)) = self.timers.first().cloned()
            && at_ms <= now_ms
        {
            self.timers.pop_first();
            if let Some(running) = self.running.get_mut(&id) {
                running.wakes_ms = None;
                running.step(now_ms, &id, SagaInput::Timeout);
            }
            self.go_on(&id);
        }
    }

    fn on_news(&mut self, news: &RangeUpdate) {
        if news.is_snapshot() {
            let there: BTreeSet<String> =
                news.changes().map(|(_, kv)| kv.key.to_text_lossy()).collect();
            let is_there = |id: &str| there.contains(&crate::record::key(id));
            self.teller.lost_sight();
            self.hold.on_listed();
            self.ended.retain(|id, _| is_there(id));
            let gone = self.running.keys().filter(|id| !is_there(id)).cloned();
            gone.collect::<Vec<_>>().iter().for_each(|id| self.on_gone(id));
        }
        for (kind, kv) in news.changes() {
            let key = kv.key.to_text_lossy();
            let Some(id) = key.strip_prefix(SAGAS) else { continue };
            let id: Arc<str> = id.into();
            let end = self.ended.get(&id).copied().unwrap_or_default();
            match kind {
                EventKind::Delete => {
                    self.teller.ended(&id);
                    self.ended.remove(&id);
                    self.on_gone(&id);
                }
                EventKind::Put if kv.mod_revision <= end => {}
                EventKind::Put => self.meet(&id, kv),
            }
        }
    }

    /// Takes note of what the store has of a saga.
    fn meet(&mut self, id: &Arc<str>, kv: &Arc<KeyValue>) {
        let now_ms = (self.now_ms)();
        let version = kv.mod_revision;
        if let Some(running) = self.running.get_mut(id) {
            if version <= running.version {
                return;
            }
            if running.is_writing {
                (running.newer, running.is_gone) = (Some(Arc::clone(kv)), false);
                return;
            }
            if running.finds(kv) {
                return self.go_on(id);
            }
        }
        let mut record = match Record::read(kv, &mut self.definitions) {
            Ok(record) => record,
            Err(error) => {
                tracing::error!(app = &*self.name, %error, "a saga stands still");
                return;
            }
        };
        let is_rebased = record.rebase(self.timebase);
        let was_suspended = record.saga.journal().is_restored && record.is_marked;
        self.restore.apply(id, kv, &mut record);
        match self.running.get_mut(id) {
            Some(running) => running.follow(now_ms, id, record, version),
            None => {
                self.expected.add(id, &record);
                let mut running = Box::new(Running::new(record, version));
                running.is_dirty =
                    is_rebased || running.record.saga.journal().is_restored && !was_suspended;
                if running.listens {
                    self.cursors.add(id, running.record.from);
                }
                running.step(now_ms, id, SagaInput::Timeout);
                self.running.insert(Arc::clone(id), running);
            }
        }
        self.go_on(id);
    }

    /// Stores what has changed of a saga, or asks whom it is time to ask.
    fn go_on(&mut self, id: &Arc<str>) {
        let now_ms = (self.now_ms)();
        let Some(running) = self.running.get_mut(id) else { return };
        running.drop_obsolete(now_ms, id);
        running.publish(now_ms, id);
        let mut asks = running.stored_asks();
        if let Some(Write { txn, end }) = running.write(now_ms, id, self.keyspace) {
            let (store, id, keyspace) = (Arc::clone(&self.store), Arc::clone(id), self.keyspace);
            self.work.push(Box::pin(async move {
                let version = write(&*store, keyspace, txn).await;
                Done::Written { id, version, end }
            }));
        }
        asks.extend(running.other_asks());
        let wakes_ms = running.record.saga.next_timeout();
        if wakes_ms != running.wakes_ms {
            let before = std::mem::replace(&mut running.wakes_ms, wakes_ms);
            before.map(|at_ms| self.timers.remove(&(at_ms, Arc::clone(id))));
            wakes_ms.map(|at_ms| self.timers.insert((at_ms, Arc::clone(id))));
        }
        for ask in asks {
            if !self.leaves {
                self.ask(id, ask);
            }
        }
    }

    fn ask(&mut self, id: &Arc<str>, ask: StepRequest) {
        let record = &self.running[id].record;
        let step = &record.definition.spec.steps[ask.step];
        let to = match (&step.action, ask.direction) {
            (SagaAction::Call(to), StepDirection::Do) => Some(to),
            (_, StepDirection::Do) => None,
            (_, StepDirection::Undo) => step.undo.as_ref(),
        };
        let id = Arc::clone(id);
        if let Some(to) = to.cloned() {
            self.send_or_queue(id, ask, to);
        } else if let (SagaAction::Saga(name), Some(child)) =
            (&step.action, record.child(&id, ask.step))
        {
            let above = String::from_utf8(ask::answers(record, |_| true)).expect("it is JSON");
            let above = Some(RawValue::from_string(above).expect("it is JSON"));
            let subject = Some(record.subject(&id).to_owned());
            let rerun = record.saga.journal().resumed_ms.map(|_| ask.direction);
            let given = Given { input: record.input.clone(), above, subject, rerun };
            let define = |sagas: &BTreeMap<String, SagaSpec>| {
                Some(Arc::new(Definition::new(sagas.get(name)?.clone(), sagas)))
            };
            let definition =
                define(&record.definition.nested).or_else(|| define(&self.app.borrow().sagas));
            self.nest(id, ask, name.clone(), definition, child, given);
        }
    }

    /// Has the saga of a step done or undone.
    fn nest(
        &mut self,
        id: Arc<str>,
        ask: StepRequest,
        name: String,
        definition: Option<Arc<Definition>>,
        child: String,
        given: Given,
    ) {
        let (store, keyspace) = (Arc::clone(&self.store), self.keyspace);
        let now = Timestamp { ms: (self.now_ms)(), timebase: self.timebase };
        self.calls += 1;
        self.work.push(Box::pin(async move {
            let StepRequest { step, direction: way, .. } = ask;
            let found = match (way, definition) {
                // A nested saga that is missing from the backup may have run after it.
                (StepDirection::Undo, Some(definition)) if given.rerun.is_some() => {
                    match begin(&*store, keyspace, &child, definition, given, now).await {
                        Ok(_) | Err(SagaError::Gone { .. }) => {
                            take_back_step(&*store, keyspace, &child, &name, now).await
                        }
                        Err(error) => Err(error),
                    }
                }
                (StepDirection::Undo, _) => {
                    take_back_step(&*store, keyspace, &child, &name, now).await
                }
                (StepDirection::Do, Some(definition)) => {
                    begin(&*store, keyspace, &child, definition, given, now).await
                }
                (StepDirection::Do, None) => {
                    let reason = format!("the manifest has no saga {name:?} any more");
                    let unknown = StepOutcome::Unknown { retry_after: None };
                    return Done::Heard { id, heard: Heard::not_done(step, way, unknown, &reason) };
                }
            };
            match found {
                Ok(Found::Runs { .. }) => Done::Begun,
                Ok(Found::Past) => {
                    let reason = format!("saga {child} can't be undone any more");
                    Done::Heard {
                        id,
                        heard: Heard::not_done(step, way, StepOutcome::Refused, &reason),
                    }
                }
                Ok(Found::Ended(ended)) => {
                    Done::Heard { id, heard: of_child(step, way, &child, &ended.outline()) }
                }
                Err(error) => {
                    let unknown = StepOutcome::Unknown { retry_after: None };
                    let heard = Heard::not_done(step, way, unknown, &error.to_string());
                    Done::Heard { id, heard }
                }
            }
        }));
    }

    fn on_done(&mut self, done: Done) {
        let now_ms = (self.now_ms)();
        match done {
            Done::Answered { id, service, heard } => {
                self.release_slot(&service);
                self.on_answer(now_ms, &id, service, heard);
            }
            Done::Begun => self.calls -= 1,
            Done::Heard { id, heard } => {
                self.calls -= 1;
                self.hear(&id, heard);
            }
            Done::Hold(state) => self.hold.state = state,
            Done::Read { after, found } => self.on_read(after, &found),
            Done::Rested { id } => {
                self.running.get_mut(&id).into_iter().for_each(|one| one.is_halted = false);
                self.go_on(&id);
            }
            Done::Written { id, version, end } => self.on_written(now_ms, &id, version, end),
        }
    }

    /// A service that is away is looked for by few of those who wait for it. Once it answers, each answer calls two more.
    fn on_answer(&mut self, now_ms: u64, id: &Arc<str>, service: String, mut heard: Heard) {
        let (step, is_away) = (heard.step, heard.outcome == StepOutcome::Unavailable);
        if is_away && !self.app.borrow().services.contains_key(&service) {
            heard.reason = Some(format!("the app has no service {service} any more"));
        }
        if let Some(running) = self.running.get_mut(id) {
            running.hear(now_ms, id, heard);
            if is_away {
                let waiting = self.waiting.entry(service).or_default();
                waiting.insert((Arc::clone(id), step));
                if running.record.saga.journal().steps[step].is_unavailable {
                    let pause_ms = LOOK_MS * waiting.len() as u64;
                    running.record.saga.defer_poll(step, now_ms + pause_ms);
                }
                return self.go_on(id);
            }
        }
        self.go_on(id);
        let Some(waiting) = self.waiting.get_mut(&service).filter(|_| !is_away) else { return };
        waiting.remove(&(Arc::clone(id), step));
        let next = [waiting.pop_first(), waiting.pop_first()];
        if waiting.is_empty() {
            self.waiting.remove(&service);
        }
        for (id, step) in next.into_iter().flatten() {
            if let Some(running) = self.running.get_mut(&id) {
                running.record.saga.poll_now(step);
                running.step(now_ms, &id, SagaInput::Timeout);
            }
            self.go_on(&id);
        }
    }

    fn hear(&mut self, id: &Arc<str>, heard: Heard) {
        if let Some(running) = self.running.get_mut(id) {
            running.hear((self.now_ms)(), id, heard);
        }
        self.go_on(id);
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
            // What others wrote comes with the store's news.
            Ok(None) => running.on_unwritten(true),
            Err(error) => {
                if self.warned_ms.is_none_or(|warned_ms| warned_ms + WARNINGS_MS <= now_ms) {
                    self.warned_ms = Some(now_ms);
                    tracing::warn!(app = &*self.name, saga = &**id, %error, "it can't be stored; trying again");
                }
                running.on_unwritten(false);
                let (id, now) = (Arc::clone(id), Arc::clone(&self.now_ms));
                self.work.push(Box::pin(async move {
                    sleep_until(Some(now_ms + REST_MS), &now).await;
                    Done::Rested { id }
                }));
            }
        }
        if running.is_gone {
            return self.on_gone(id);
        }
        if let Some(newer) = running.newer.take() {
            self.meet(id, &newer);
        }
        self.go_on(id);
    }

    fn remove(&mut self, id: &Arc<str>) -> Option<Box<Running>> {
        let running = self.running.remove(id)?;
        running.wakes_ms.map(|at_ms| self.timers.remove(&(at_ms, Arc::clone(id))));
        self.expected.remove(id, &running.record);
        if running.listens {
            self.cursors.remove(id, running.record.from);
        }
        Some(running)
    }

    /// The store has a saga no more. It has ended: by a write of which nothing was heard yet or ever, or elsewhere.
    fn on_gone(&mut self, id: &Arc<str>) {
        let Some(running) = self.running.get_mut(id) else { return };
        if running.is_writing {
            running.is_gone = true;
            return;
        }
        self.remove(id);
        if let Some((parent, step, way)) = self.parent(id) {
            // Asked again, it finds how that was.
            let outcome = StepOutcome::InProgress { retry_after: None };
            self.hear(
                &parent,
                Heard { step, way, outcome, answer: None, reason: None, event: None },
            );
        }
    }

    /// The saga that began this one, if it runs, with the step and what is wanted of it.
    fn parent(&self, id: &str) -> Option<(Arc<str>, usize, StepDirection)> {
        let (parent, running) = self.running.get_key_value(id::parent(id)?)?;
        let record = &running.record;
        let is_it = |step: &usize| record.child(parent, *step).is_some_and(|child| child == id);
        let step = (0..record.told.len()).find(is_it)?;
        let way = match record.saga.journal().steps[step].stage {
            StepStage::Undoing => StepDirection::Undo,
            _ => StepDirection::Do,
        };
        Some((Arc::clone(parent), step, way))
    }

    /// A saga has ended. Whoever began it hears of it.
    fn on_end(&mut self, now_ms: u64, id: &Arc<str>, end: SagaState) {
        let Some(mut running) = self.remove(id) else { return };
        if !running.is_gone {
            self.ended.insert(Arc::clone(id), running.version);
        }
        // Somebody has it undone already.
        if let Some(newer) =
            running.newer.take().filter(|newer| newer.mod_revision > running.version)
        {
            self.ended.remove(id);
            self.meet(id, &newer);
        }
        let Some((parent, step, way)) = self.parent(id) else { return };
        let view = View::new(id, &running.record, Some(now_ms)).to_json();
        let heard = of_child(step, way, id, &ended::outline(&view));
        // It was done while somebody wanted it undone: that request finds it so.
        if (way, end) != (StepDirection::Undo, SagaState::Done) {
            self.hear(&parent, heard);
        }
    }

    /// Reads on, if somebody waits for events.
    fn listen(&mut self) {
        for after in self.cursors.start_reads() {
            let read = ear::read(Arc::clone(&self.store), self.keyspace, after);
            self.work.push(Box::pin(async move { Done::Read { after, found: read.await } }));
        }
    }

    fn on_read(&mut self, after: Position, found: &RecordsResponse) {
        let now_ms = (self.now_ms)();
        self.cursors.advance(after, found.next);
        for record in &found.records {
            for (id, event) in self.expected.sagas(record) {
                if self.cursors.is_at(&id, found.next) {
                    self.on_event(now_ms, &id, record.position, &event);
                }
            }
        }
    }

    /// An event came that may be for this saga.
    fn on_event(&mut self, now_ms: u64, id: &str, position: Position, event: &CloudEvent) {
        let Some((id, running)) = self.running.get_key_value(id) else { return };
        let id = Arc::clone(id);
        if position <= running.record.from {
            return;
        }
        let data = match event.data() {
            EventData::Json(json) => json.clone(),
            _ => RawValue::NULL.to_owned(),
        };
        let running = self.running.get_mut(&id).expect("it was there");
        self.hold.on_event(&id, position);
        running.on_event(now_ms, &id, Came { position, kind: event.kind().to_owned(), data });
        self.go_on(&id);
    }
}

/// What the end of a saga means for the step that it was.
fn of_child(step: usize, way: StepDirection, child: &str, outline: &Outline) -> Heard {
    match (way, &*outline.state) {
        (StepDirection::Do, "done") => Heard::done(step, way, Some(outline.answers())),
        (_, "given-up") => {
            let reason = format!("saga {child} was given up, and what it did stands");
            Heard::not_done(step, way, StepOutcome::Abandoned, &reason)
        }
        (StepDirection::Undo, _) => Heard::done(step, way, None),
        _ => {
            let reason = outline.why.as_deref().unwrap_or("it was undone");
            Heard::not_done(step, way, StepOutcome::Refused, reason)
        }
    }
}

async fn write(
    store: &dyn Store,
    keyspace: KeyspaceId,
    txn: Txn,
) -> Result<Option<Revision>, Error> {
    let answer = AppKeyspaces::commit_reserved(store, txn).await?;
    let changed = answer.changed.iter().find(|(changed, _)| *changed == keyspace);
    Ok(changed.filter(|_| answer.succeeded).map(|(_, revision)| *revision))
}
