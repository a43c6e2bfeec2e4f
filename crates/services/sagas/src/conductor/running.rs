//! One saga that runs: what has changed since it was stored, and whom to ask once it is.

use std::sync::Arc;

use serde_json::value::RawValue;
use synod_events::CloudEvent;
use synod_saga::{
    AbortReason, SagaInput, SagaOutputs, SagaState, StepDirection, StepOutcome, StepRequest,
    StepStage,
};
use synod_spec::SagaAction;
use synod_store::{
    Append, Bytes, Compare, CompareOp, DeleteRange, KeyCheck, KeyRange, KeyValue, KeyspaceId, Op,
    Position, Put, Revision, Txn,
};

use crate::ask::{Heard, body};
use crate::ended;
use crate::id;
use crate::record::{EarlyEvent, Record, STUCK, key};
use crate::view::View;

/// So much of answers is kept, so that a saga fits into one value and its events into one write.
const ANSWERS_BYTES: usize = 1 << 20;
/// When the events that are not stored yet have so much, further steps publish with a later write.
const EVENTS_BYTES: usize = 2 << 20;

pub(super) struct Running {
    pub(super) record: Record,
    /// Whether it waits for events, or will.
    pub(super) listens: bool,
    /// What it follows in the store.
    pub(super) version: Revision,
    /// Others have written meanwhile.
    pub(super) newer: Option<Arc<KeyValue>>,
    pub(super) is_writing: bool,
    /// The last write failed, and nothing is written for the moment.
    pub(super) is_halted: bool,
    /// The store does not have it any more.
    pub(super) is_gone: bool,
    pub(super) is_dirty: bool,
    /// What is being written.
    sent: Option<Box<Sent>>,
    /// The same for a write of which nobody knows whether it was done.
    unsure: Option<Box<Sent>>,
    /// Whom to ask once what has changed is stored.
    asks: Vec<StepRequest>,
    /// The same for what is being stored.
    asks_next: Vec<StepRequest>,
    /// What is published with the next write.
    events: Vec<CloudEvent>,
    /// Steps whose events have no room in it.
    unpublished: Vec<StepRequest>,
    /// What was heard and is not stored.
    heard: Vec<Heard>,
    /// Requests that wait until their service has a free slot.
    pub(super) queued: Vec<StepRequest>,
    /// When it is woken.
    pub(super) wakes_ms: Option<u64>,
}

/// An event that somebody waits for.
pub(super) struct Came {
    pub(super) position: Position,
    pub(super) kind: String,
    pub(super) data: Box<RawValue>,
}

/// A write, and whether it is the last one of the saga.
pub(super) struct Write {
    pub(super) txn: Txn,
    pub(super) end: Option<SagaState>,
}

/// What is settled once a write is done.
struct Sent {
    /// What the store has then; `None` at the end.
    value: Option<Bytes>,
    /// How much of what was heard is in it, and of what is published.
    heard: usize,
    events: usize,
    is_marked: bool,
}

impl Running {
    pub(super) fn new(record: Record, version: Revision) -> Self {
        let is_forward = record.saga.journal().abort_reason.is_none();
        let entries = &record.saga.journal().steps;
        let awaits = record
            .definition
            .awaits()
            .any(|(step, _)| !matches!(entries[step].stage, StepStage::Done | StepStage::Skipped));
        Self {
            listens: is_forward && awaits,
            record,
            version,
            newer: None,
            is_writing: false,
            is_halted: false,
            is_gone: false,
            is_dirty: false,
            sent: None,
            unsure: None,
            asks: Vec::new(),
            asks_next: Vec::new(),
            events: Vec::new(),
            unpublished: Vec::new(),
            heard: Vec::new(),
            queued: Vec::new(),
            wakes_ms: None,
        }
    }

    /// Goes on from what others have written. What was heard since is told again, all of it before anything is
    /// decided: the journal alone would have somebody asked who has answered.
    pub(super) fn follow(&mut self, now_ms: u64, id: &str, record: Record, version: Revision) {
        self.record.saga.replace_journal(record.saga.journal().clone());
        let previous = std::mem::take(&mut self.record.told);
        self.record = Record { saga: self.record.saga.clone(), ..record };
        (self.version, self.is_halted, self.is_dirty) = (version, false, false);
        (self.unsure, self.events) = (None, Vec::new());
        let before = self.record.saga.journal().clone();
        for (step, told) in previous.into_iter().enumerate() {
            if let Some(early) = told.early {
                self.store_early(step, early_result(step, *early));
            }
        }
        for heard in std::mem::take(&mut self.heard) {
            self.recall(now_ms, heard);
        }
        let unsent = [&mut self.asks, &mut self.asks_next, &mut self.unpublished];
        for StepRequest { step, direction: way, .. } in
            unsent.map(std::mem::take).into_iter().flatten()
        {
            // Nobody was asked.
            self.record.saga.apply(
                now_ms,
                SagaInput::Response { step, direction: way, outcome: StepOutcome::Unavailable },
            );
        }
        self.is_dirty |= *self.record.saga.journal() != before;
        self.step(now_ms, id, SagaInput::Timeout);
    }

    /// Takes note again of what was heard and not stored.
    fn recall(&mut self, now_ms: u64, heard: Heard) {
        let Heard { step, way, outcome, event, .. } = heard;
        let stage = self.record.saga.journal().steps[step].stage;
        match (&self.record.definition.spec.steps[step].action, way, event) {
            // The event went with the write that was lost, and is published anew.
            (SagaAction::Publish(_), StepDirection::Do, _) => {}
            (_, _, Some(_)) if stage == StepStage::Waiting => self.store_early(step, heard),
            _ => {
                self.keep(heard);
                self.record.saga.replay_response(now_ms, step, way, outcome);
            }
        }
    }

    /// Takes note of what was heard of a step.
    pub(super) fn hear(&mut self, now_ms: u64, id: &str, heard: Heard) {
        let Heard { step, way, outcome, .. } = heard;
        self.keep(heard);
        self.step(now_ms, id, SagaInput::Response { step, direction: way, outcome });
    }

    /// Drops the response body if the saga has no space for it.
    fn limit_size(&self, heard: Heard) -> Heard {
        let Some(answer) = &heard.answer else { return heard };
        let told = &self.record.told;
        let early = told.iter().filter_map(|told| told.early.as_ref()?.data.as_ref().ok());
        let answers = told.iter().filter_map(|told| told.answer.as_ref());
        let all = answers.chain(early).chain(&self.record.above).chain([answer]);
        if all.map(|json| json.get().len()).sum::<usize>() > ANSWERS_BYTES {
            return heard.without_answer("with its answer all have more than 1 MiB");
        }
        heard
    }

    /// Stores an event with a step that has not started and has no event yet.
    fn store_early(&mut self, step: usize, heard: Heard) {
        let is_waiting = self.record.saga.journal().steps[step].stage == StepStage::Waiting;
        if !is_waiting || self.record.told[step].early.is_some() {
            return;
        }
        let Heard { answer, reason, event, .. } = self.limit_size(heard);
        let position = event.expect("the result comes from an event");
        let data = answer.ok_or_else(|| reason.unwrap_or_default());
        self.record.told[step].early = Some(Box::new(EarlyEvent { position, data }));
        self.is_dirty = true;
    }

    /// Drops the unsent requests that a decision, a refusal or the deadline has made obsolete.
    pub(super) fn drop_obsolete(&mut self, now_ms: u64, id: &str) {
        let unsent = [&mut self.queued, &mut self.asks, &mut self.asks_next];
        let mut obsolete = Vec::new();
        for asks in unsent {
            obsolete.extend(asks.extract_if(.., |ask| !self.record.saga.needs(*ask)));
        }
        for StepRequest { step, direction: way, .. } in obsolete {
            self.step(
                now_ms,
                id,
                SagaInput::Response { step, direction: way, outcome: StepOutcome::Unavailable },
            );
        }
    }

    /// Keeps what an answer tells beside its outcome.
    fn keep(&mut self, heard: Heard) {
        let heard = self.limit_size(heard);
        let Heard { step, way, outcome, ref answer, ref reason, event } = heard;
        let turned = self.record.saga.journal().abort_reason;
        let told = &mut self.record.told[step];
        if outcome != StepOutcome::Unavailable {
            told.attempts += 1;
        }
        let is_news = told.reason != *reason;
        let before = std::mem::replace(&mut told.reason, reason.clone());
        match (way, outcome) {
            (StepDirection::Do, StepOutcome::Done) => {
                (told.answer, told.event) = (answer.clone(), event)
            }
            // That it was refused is why all is undone, also when it is undone itself, for good measure.
            (StepDirection::Undo, _) if turned == Some(AbortReason::Refused(step)) => {
                let refusal = self.record.refusal.take().or_else(|| before.map(Into::into));
                if outcome == StepOutcome::Done {
                    told.reason = refusal.as_deref().map(str::to_owned);
                }
                self.record.refusal = refusal;
            }
            _ => {}
        }
        if outcome != StepOutcome::Unavailable || is_news {
            self.heard.push(heard);
        }
    }

    /// An event that some of its steps wait for, or will. The first that has none takes it.
    pub(super) fn on_event(&mut self, now_ms: u64, id: &str, came: Came) {
        let (position, told) = (came.position.get(), &self.record.told);
        let early = told.iter().filter_map(|told| Some(told.early.as_ref()?.position));
        if told.iter().filter_map(|told| told.event).chain(early).any(|taken| taken == position) {
            return;
        }
        let entries = &self.record.saga.journal().steps;
        let steps = self.record.definition.awaits().filter(|(_, kind)| *kind == came.kind);
        let step = steps.map(|(step, _)| step).find(|step| match entries[*step].stage {
            StepStage::Running => true,
            StepStage::Waiting => told[*step].early.is_none(),
            _ => false,
        });
        let Some(step) = step else { return };
        let heard = Heard {
            event: Some(position),
            ..Heard::done(step, StepDirection::Do, Some(came.data))
        };
        match entries[step].stage {
            StepStage::Running => self.hear(now_ms, id, heard),
            _ => self.store_early(step, heard),
        }
    }

    pub(super) fn step(&mut self, now_ms: u64, id: &str, input: SagaInput) {
        let SagaOutputs { is_changed, requests: ask } = self.record.saga.step(now_ms, input);
        self.is_dirty |= is_changed;
        for ask in ask {
            let told = &mut self.record.told[ask.step];
            told.begun_ms.get_or_insert(now_ms);
            match (&self.record.definition.spec.steps[ask.step].action, ask.direction) {
                (SagaAction::Publish(_), StepDirection::Do) => self.unpublished.push(ask),
                (SagaAction::Expect(_) | SagaAction::WaitFor(_), StepDirection::Do) => {
                    match told.early.take() {
                        Some(early) => self.hear(now_ms, id, early_result(ask.step, *early)),
                        None => self.asks_next.push(ask),
                    }
                }
                _ => self.asks_next.push(ask),
            }
        }
        self.publish(now_ms, id);
    }

    /// Does the steps that publish, as far as the next write has room: an event is published by the write that says so.
    pub(super) fn publish(&mut self, now_ms: u64, id: &str) {
        let len = |event: &CloudEvent| event.body().len();
        while !self.unpublished.is_empty()
            && self.events.iter().map(len).sum::<usize>() < EVENTS_BYTES
        {
            let StepRequest { step, direction: way, .. } = self.unpublished.remove(0);
            self.unpublished.shrink_to_fit();
            let spec = &self.record.definition.spec.steps[step];
            let SagaAction::Publish(kind) = &spec.action else { continue };
            let event = self.event(id, &spec.name, kind);
            self.events.push(event);
            self.hear(now_ms, id, Heard::done(step, way, None));
        }
    }

    fn event(&self, id: &str, step: &str, kind: &str) -> CloudEvent {
        let source = id::source(&self.record.definition.spec.name);
        let event = CloudEvent::new(&format!("{id}/{step}"), &source, kind)
            .and_then(|event| event.with("subject", self.record.subject(id)))
            .and_then(|event| event.with("correlationid", id))
            .and_then(|event| event.with_data("application/json", &body(&self.record, |_| true)));
        let event = event.expect("the manifest's types and ids of sagas are what events may have");
        event.mark_restored(self.record.saga.journal().resumed_ms.is_some())
    }

    fn is_over(&self) -> bool {
        matches!(self.record.saga.state(), SagaState::Done | SagaState::GivenUp | SagaState::Undone)
    }

    /// What is to be stored now, if something is.
    pub(super) fn write(&mut self, now_ms: u64, id: &str, keyspace: KeyspaceId) -> Option<Write> {
        let state = self.record.saga.state();
        let is_stuck = state == SagaState::Stuck;
        // A person's decision changes the state, and not the mark.
        let is_due = self.is_dirty || self.is_over() || is_stuck != self.record.is_marked;
        if self.is_writing || self.is_halted || !is_due {
            return None;
        }
        let (key, mark) = (key(id), format!("{STUCK}{id}"));
        let delete = |key: &str| Op::Delete(DeleteRange::new(keyspace, KeyRange::key(key)));
        let mut ops = Vec::new();
        let was_marked = std::mem::replace(&mut self.record.is_marked, is_stuck);
        if is_stuck != was_marked {
            ops.push(match is_stuck {
                true => Op::Put(Put::new(keyspace, &*mark, "")),
                false => delete(&mark),
            });
        }
        let published = self.events.iter();
        ops.extend(published.map(|event| {
            Op::Append(Append::new(keyspace, event.stream(), vec![event.to_record()]))
        }));
        let view = |ended_ms| View::new(id, &self.record, ended_ms);
        let value = if self.is_over() {
            let event = ended::event(&view(Some(now_ms)), state, now_ms);
            ops.extend([delete(&key), ended::end(keyspace, id, &event)]);
            ops.extend(crate::nested_ends::on_end(keyspace, id, &self.record, &event));
            None
        } else {
            if is_stuck && !was_marked {
                let event = ended::event(&view(None), state, now_ms);
                ops.push(ended::stuck(keyspace, id, &event));
            }
            let value = Bytes::from(self.record.write());
            ops.push(Op::Put(Put::new(keyspace, &*key, value.clone())));
            Some(value)
        };
        let (heard, events) = (self.heard.len(), self.events.len());
        self.sent = Some(Box::new(Sent { value, heard, events, is_marked: is_stuck }));
        // Until it is stored.
        self.record.is_marked = was_marked;
        let check = KeyCheck::ModRevision(CompareOp::Equal, self.version);
        let is_same = Compare { keyspace, range: KeyRange::key(key), check };
        (self.is_writing, self.is_dirty) = (true, false);
        self.asks = std::mem::take(&mut self.asks_next);
        let end = self.is_over().then_some(state);
        Some(Write { txn: Txn::new(ops).when(is_same), end })
    }

    /// What was to be written is, as this version.
    pub(super) fn on_written(&mut self, version: Revision) {
        self.is_writing = false;
        let sent = self.sent.take().expect("something was written");
        self.settle(version, &sent);
    }

    fn settle(&mut self, version: Revision, sent: &Sent) {
        (self.version, self.record.is_marked, self.unsure) = (version, sent.is_marked, None);
        self.heard.drain(..sent.heard);
        self.events.drain(..sent.events);
        // It may wait for days now.
        self.heard.shrink_to_fit();
        self.events.shrink_to_fit();
    }

    /// Whether the store has what was written when no answer came. Then nothing of it is told again.
    pub(super) fn finds(&mut self, kv: &KeyValue) -> bool {
        let Some(sent) = self.unsure.take_if(|sent| sent.value.as_ref() == Some(&kv.value)) else {
            return false;
        };
        self.settle(kv.mod_revision, &sent);
        (self.is_halted, self.is_dirty) = (false, *self.record.write() != *kv.value);
        true
    }

    /// It is not written, or nobody knows. It is once the store's news, or a pause, have come.
    pub(super) fn on_unwritten(&mut self, is_known: bool) {
        (self.is_writing, self.is_dirty, self.is_halted) = (false, true, true);
        // When the first of several was done, the others were not.
        let sent = self.sent.take().filter(|_| !is_known);
        self.unsure = self.unsure.take().or(sent);
        self.asks.append(&mut self.asks_next);
        self.asks_next = std::mem::take(&mut self.asks);
    }

    /// Whom to ask, now that what was written is stored.
    pub(super) fn stored_asks(&mut self) -> Vec<StepRequest> {
        if self.is_writing { Vec::new() } else { std::mem::take(&mut self.asks) }
    }

    /// Whom to ask, since nothing is left to store.
    pub(super) fn other_asks(&mut self) -> Vec<StepRequest> {
        let is_stored = !self.is_writing && !self.is_dirty && !self.is_halted;
        if is_stored { std::mem::take(&mut self.asks_next) } else { Vec::new() }
    }
}

/// The result of a step whose event arrived early.
fn early_result(step: usize, EarlyEvent { position, data }: EarlyEvent) -> Heard {
    let reason = data.as_ref().err().cloned();
    Heard { event: Some(position), reason, ..Heard::done(step, StepDirection::Do, data.ok()) }
}
