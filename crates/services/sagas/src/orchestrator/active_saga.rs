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

use crate::end_event;
use crate::id;
use crate::record::{EarlyEvent, STUCK_PREFIX, SagaRecord, key};
use crate::step_call::{StepResult, encode_body};
use crate::view::SagaView;

/// So much of answers is kept, so that a saga fits into one value and its events into one write.
const MAX_TOTAL_RESPONSE_BYTES: usize = 1 << 20;
/// When the events that are not stored yet have so much, further steps publish with a later write.
const MAX_UNSAVED_EVENT_BYTES: usize = 2 << 20;

pub(super) struct ActiveSaga {
    pub(super) record: SagaRecord,
    /// Whether it waits for events, or will.
    pub(super) awaits_events: bool,
    /// What it follows in the store.
    pub(super) version: Revision,
    /// Others have written meanwhile.
    pub(super) newer: Option<Arc<KeyValue>>,
    pub(super) is_writing: bool,
    /// The last write failed, and nothing is written for the moment.
    pub(super) is_halted: bool,
    /// The store does not have it any more.
    pub(super) is_deleted: bool,
    pub(super) is_dirty: bool,
    /// What is being written.
    write_in_flight: Option<Box<UnackedWrite>>,
    /// The same for a write of which nobody knows whether it was done.
    write_in_doubt: Option<Box<UnackedWrite>>,
    /// Whom to ask once what has changed is stored.
    requests: Vec<StepRequest>,
    /// The same for what is being stored.
    next_requests: Vec<StepRequest>,
    /// What is published with the next write.
    events: Vec<CloudEvent>,
    /// Steps whose events have no room in it.
    unpublished: Vec<StepRequest>,
    /// What was heard and is not stored.
    unsaved_results: Vec<StepResult>,
    /// Requests that wait until their service has a free slot.
    pub(super) queued: Vec<StepRequest>,
    /// When it is woken.
    pub(super) wake_at_ms: Option<u64>,
}

/// An event that somebody waits for.
pub(super) struct ReceivedEvent {
    pub(super) position: Position,
    pub(super) kind: String,
    pub(super) data: Box<RawValue>,
}

/// A write, and whether it is the last one of the saga.
pub(super) struct SagaWrite {
    pub(super) txn: Txn,
    pub(super) end: Option<SagaState>,
}

/// What is settled once a write is done.
struct UnackedWrite {
    /// What the store has then; `None` at the end.
    value: Option<Bytes>,
    /// How much of what was heard is in it, and of what is published.
    result_count: usize,
    event_count: usize,
    is_marked_stuck: bool,
}

impl ActiveSaga {
    pub(super) fn new(record: SagaRecord, version: Revision) -> Self {
        let is_forward = record.saga.journal().abort_reason.is_none();
        let entries = &record.saga.journal().steps;
        let awaits = record
            .definition
            .awaited_events()
            .any(|(step, _)| !matches!(entries[step].stage, StepStage::Done | StepStage::Skipped));
        Self {
            awaits_events: is_forward && awaits,
            record,
            version,
            newer: None,
            is_writing: false,
            is_halted: false,
            is_deleted: false,
            is_dirty: false,
            write_in_flight: None,
            write_in_doubt: None,
            requests: Vec::new(),
            next_requests: Vec::new(),
            events: Vec::new(),
            unpublished: Vec::new(),
            unsaved_results: Vec::new(),
            queued: Vec::new(),
            wake_at_ms: None,
        }
    }

    /// Goes on from what others have written. What was heard since is told again, all of it before anything is
    /// decided: the journal alone would have somebody asked who has answered.
    pub(super) fn replace_record(
        &mut self,
        now_ms: u64,
        id: &str,
        record: SagaRecord,
        version: Revision,
    ) {
        self.record.saga.replace_journal(record.saga.journal().clone());
        let previous = std::mem::take(&mut self.record.details);
        self.record = SagaRecord { saga: self.record.saga.clone(), ..record };
        (self.version, self.is_halted, self.is_dirty) = (version, false, false);
        (self.write_in_doubt, self.events) = (None, Vec::new());
        let before = self.record.saga.journal().clone();
        for (step, details) in previous.into_iter().enumerate() {
            if let Some(early) = details.early {
                self.store_early(step, early_result(step, *early));
            }
        }
        for result in std::mem::take(&mut self.unsaved_results) {
            self.replay_result(now_ms, result);
        }
        let unsent = [&mut self.requests, &mut self.next_requests, &mut self.unpublished];
        for StepRequest { step, direction, .. } in unsent.map(std::mem::take).into_iter().flatten()
        {
            // Nobody was asked.
            self.record.saga.apply(
                now_ms,
                SagaInput::Response { step, direction, outcome: StepOutcome::Unavailable },
            );
        }
        self.is_dirty |= *self.record.saga.journal() != before;
        self.step(now_ms, id, SagaInput::Timeout);
    }

    /// Takes note again of what was heard and not stored.
    fn replay_result(&mut self, now_ms: u64, result: StepResult) {
        let StepResult { step, direction, outcome, event, .. } = result;
        let stage = self.record.saga.journal().steps[step].stage;
        match (&self.record.definition.spec.steps[step].action, direction, event) {
            // The event went with the write that was lost, and is published anew.
            (SagaAction::Publish(_), StepDirection::Do, _) => {}
            (_, _, Some(_)) if stage == StepStage::Waiting => self.store_early(step, result),
            _ => {
                self.record_details(result);
                self.record.saga.replay_response(now_ms, step, direction, outcome);
            }
        }
    }

    /// Takes note of what was heard of a step.
    pub(super) fn on_result(&mut self, now_ms: u64, id: &str, result: StepResult) {
        let StepResult { step, direction, outcome, .. } = result;
        self.record_details(result);
        self.step(now_ms, id, SagaInput::Response { step, direction, outcome });
    }

    /// Drops the response body if the saga has no space for it.
    fn limit_size(&self, result: StepResult) -> StepResult {
        let Some(response) = &result.response else { return result };
        let details = &self.record.details;
        let early = details.iter().filter_map(|details| details.early.as_ref()?.data.as_ref().ok());
        let responses = details.iter().filter_map(|details| details.response.as_ref());
        let all = responses.chain(early).chain(&self.record.parent_responses).chain([response]);
        if all.map(|json| json.get().len()).sum::<usize>() > MAX_TOTAL_RESPONSE_BYTES {
            return result.without_response("with its answer all have more than 1 MiB");
        }
        result
    }

    /// Stores an event with a step that has not started and has no event yet.
    fn store_early(&mut self, step: usize, result: StepResult) {
        let is_waiting = self.record.saga.journal().steps[step].stage == StepStage::Waiting;
        if !is_waiting || self.record.details[step].early.is_some() {
            return;
        }
        let StepResult { response, reason, event, .. } = self.limit_size(result);
        let position = event.expect("the result comes from an event");
        let data = response.ok_or_else(|| reason.unwrap_or_default());
        self.record.details[step].early = Some(Box::new(EarlyEvent { position, data }));
        self.is_dirty = true;
    }

    /// Drops the unsent requests that a decision, a refusal or the deadline has made obsolete.
    pub(super) fn drop_obsolete(&mut self, now_ms: u64, id: &str) {
        let unsent = [&mut self.queued, &mut self.requests, &mut self.next_requests];
        let mut obsolete = Vec::new();
        for requests in unsent {
            obsolete.extend(requests.extract_if(.., |request| !self.record.saga.needs(*request)));
        }
        for StepRequest { step, direction, .. } in obsolete {
            self.step(
                now_ms,
                id,
                SagaInput::Response { step, direction, outcome: StepOutcome::Unavailable },
            );
        }
    }

    /// Keeps what an answer tells beside its outcome.
    fn record_details(&mut self, result: StepResult) {
        let result = self.limit_size(result);
        let StepResult { step, direction, outcome, ref response, ref reason, event } = result;
        let abort_reason = self.record.saga.journal().abort_reason;
        let details = &mut self.record.details[step];
        if outcome != StepOutcome::Unavailable {
            details.attempts += 1;
        }
        let is_new_reason = details.reason != *reason;
        let before = std::mem::replace(&mut details.reason, reason.clone());
        match (direction, outcome) {
            (StepDirection::Do, StepOutcome::Done) => {
                (details.response, details.event) = (response.clone(), event)
            }
            // That it was refused is why all is undone, also when it is undone itself, for good measure.
            (StepDirection::Undo, _) if abort_reason == Some(AbortReason::Refused(step)) => {
                let refused_reason =
                    self.record.refused_reason.take().or_else(|| before.map(Into::into));
                if outcome == StepOutcome::Done {
                    details.reason = refused_reason.as_deref().map(str::to_owned);
                }
                self.record.refused_reason = refused_reason;
            }
            _ => {}
        }
        if outcome != StepOutcome::Unavailable || is_new_reason {
            self.unsaved_results.push(result);
        }
    }

    /// An event that some of its steps wait for, or will. The first that has none takes it.
    pub(super) fn on_event(&mut self, now_ms: u64, id: &str, event: ReceivedEvent) {
        let (position, details) = (event.position.get(), &self.record.details);
        let early = details.iter().filter_map(|details| Some(details.early.as_ref()?.position));
        if details
            .iter()
            .filter_map(|details| details.event)
            .chain(early)
            .any(|taken| taken == position)
        {
            return;
        }
        let entries = &self.record.saga.journal().steps;
        let steps = self.record.definition.awaited_events().filter(|(_, kind)| *kind == event.kind);
        let step = steps.map(|(step, _)| step).find(|step| match entries[*step].stage {
            StepStage::Running => true,
            StepStage::Waiting => details[*step].early.is_none(),
            _ => false,
        });
        let Some(step) = step else { return };
        let result = StepResult {
            event: Some(position),
            ..StepResult::done(step, StepDirection::Do, Some(event.data))
        };
        match entries[step].stage {
            StepStage::Running => self.on_result(now_ms, id, result),
            _ => self.store_early(step, result),
        }
    }

    pub(super) fn step(&mut self, now_ms: u64, id: &str, input: SagaInput) {
        let SagaOutputs { is_changed, requests: request } = self.record.saga.step(now_ms, input);
        self.is_dirty |= is_changed;
        for request in request {
            let details = &mut self.record.details[request.step];
            details.started_ms.get_or_insert(now_ms);
            match (&self.record.definition.spec.steps[request.step].action, request.direction) {
                (SagaAction::Publish(_), StepDirection::Do) => self.unpublished.push(request),
                (SagaAction::Expect(_) | SagaAction::WaitFor(_), StepDirection::Do) => {
                    match details.early.take() {
                        Some(early) => {
                            self.on_result(now_ms, id, early_result(request.step, *early))
                        }
                        None => self.next_requests.push(request),
                    }
                }
                _ => self.next_requests.push(request),
            }
        }
        self.publish(now_ms, id);
    }

    /// Does the steps that publish, as far as the next write has room: an event is published by the write that says so.
    pub(super) fn publish(&mut self, now_ms: u64, id: &str) {
        let len = |event: &CloudEvent| event.body().len();
        while !self.unpublished.is_empty()
            && self.events.iter().map(len).sum::<usize>() < MAX_UNSAVED_EVENT_BYTES
        {
            let StepRequest { step, direction, .. } = self.unpublished.remove(0);
            self.unpublished.shrink_to_fit();
            let spec = &self.record.definition.spec.steps[step];
            let SagaAction::Publish(kind) = &spec.action else { continue };
            let event = self.build_event(id, &spec.name, kind);
            self.events.push(event);
            self.on_result(now_ms, id, StepResult::done(step, direction, None));
        }
    }

    fn build_event(&self, id: &str, step: &str, kind: &str) -> CloudEvent {
        let source = id::source(&self.record.definition.spec.name);
        let event = CloudEvent::new(&format!("{id}/{step}"), &source, kind)
            .and_then(|event| event.with("subject", self.record.subject(id)))
            .and_then(|event| event.with("correlationid", id))
            .and_then(|event| {
                event.with_data("application/json", &encode_body(&self.record, |_| true))
            });
        let event = event.expect("the manifest's types and ids of sagas are what events may have");
        event.mark_restored(self.record.saga.journal().resumed_ms.is_some())
    }

    fn has_ended(&self) -> bool {
        matches!(self.record.saga.state(), SagaState::Done | SagaState::GivenUp | SagaState::Undone)
    }

    /// What is to be stored now, if something is.
    pub(super) fn prepare_write(
        &mut self,
        now_ms: u64,
        id: &str,
        keyspace: KeyspaceId,
    ) -> Option<SagaWrite> {
        let state = self.record.saga.state();
        let is_stuck = state == SagaState::Stuck;
        // A person's decision changes the state, and not the mark.
        let is_due = self.is_dirty || self.has_ended() || is_stuck != self.record.is_marked_stuck;
        if self.is_writing || self.is_halted || !is_due {
            return None;
        }
        let (key, stuck_key) = (key(id), format!("{STUCK_PREFIX}{id}"));
        let delete = |key: &str| Op::Delete(DeleteRange::new(keyspace, KeyRange::key(key)));
        let mut ops = Vec::new();
        let was_marked = std::mem::replace(&mut self.record.is_marked_stuck, is_stuck);
        if is_stuck != was_marked {
            ops.push(match is_stuck {
                true => Op::Put(Put::new(keyspace, &*stuck_key, "")),
                false => delete(&stuck_key),
            });
        }
        let published = self.events.iter();
        ops.extend(published.map(|event| {
            Op::Append(Append::new(keyspace, event.stream(), vec![event.to_record()]))
        }));
        let view = |ended_ms| SagaView::new(id, &self.record, ended_ms);
        let value = if self.has_ended() {
            let event = end_event::build(&view(Some(now_ms)), state, now_ms);
            ops.extend([delete(&key), end_event::append(keyspace, id, &event)]);
            ops.extend(crate::nested_ends::on_end(keyspace, id, &self.record, &event));
            None
        } else {
            if is_stuck && !was_marked {
                let event = end_event::build(&view(None), state, now_ms);
                ops.push(end_event::append_stuck(keyspace, id, &event));
            }
            let value = Bytes::from(self.record.encode());
            ops.push(Op::Put(Put::new(keyspace, &*key, value.clone())));
            Some(value)
        };
        let (result_count, event_count) = (self.unsaved_results.len(), self.events.len());
        self.write_in_flight = Some(Box::new(UnackedWrite {
            value,
            result_count,
            event_count,
            is_marked_stuck: is_stuck,
        }));
        // Until it is stored.
        self.record.is_marked_stuck = was_marked;
        let check = KeyCheck::ModRevision(CompareOp::Equal, self.version);
        let is_unchanged = Compare { keyspace, range: KeyRange::key(key), check };
        (self.is_writing, self.is_dirty) = (true, false);
        self.requests = std::mem::take(&mut self.next_requests);
        let end = self.has_ended().then_some(state);
        Some(SagaWrite { txn: Txn::new(ops).when(is_unchanged), end })
    }

    /// What was to be written is, as this version.
    pub(super) fn on_written(&mut self, version: Revision) {
        self.is_writing = false;
        let write = self.write_in_flight.take().expect("something was written");
        self.mark_saved(version, &write);
    }

    fn mark_saved(&mut self, version: Revision, write: &UnackedWrite) {
        (self.version, self.record.is_marked_stuck, self.write_in_doubt) =
            (version, write.is_marked_stuck, None);
        self.unsaved_results.drain(..write.result_count);
        self.events.drain(..write.event_count);
        // It may wait for days now.
        self.unsaved_results.shrink_to_fit();
        self.events.shrink_to_fit();
    }

    /// Whether the store has what was written when no answer came. Then nothing of it is told again.
    pub(super) fn confirm_write(&mut self, kv: &KeyValue) -> bool {
        let Some(write) =
            self.write_in_doubt.take_if(|write| write.value.as_ref() == Some(&kv.value))
        else {
            return false;
        };
        self.mark_saved(kv.mod_revision, &write);
        (self.is_halted, self.is_dirty) = (false, *self.record.encode() != *kv.value);
        true
    }

    /// It is not written, or nobody knows. It is once the store's news, or a pause, have come.
    pub(super) fn on_write_failed(&mut self, is_conflict: bool) {
        (self.is_writing, self.is_dirty, self.is_halted) = (false, true, true);
        // When the first of several was done, the others were not.
        let write = self.write_in_flight.take().filter(|_| !is_conflict);
        self.write_in_doubt = self.write_in_doubt.take().or(write);
        self.requests.append(&mut self.next_requests);
        self.next_requests = std::mem::take(&mut self.requests);
    }

    /// Whom to ask, now that what was written is stored.
    pub(super) fn take_committed_requests(&mut self) -> Vec<StepRequest> {
        if self.is_writing { Vec::new() } else { std::mem::take(&mut self.requests) }
    }

    /// Whom to ask, since nothing is left to store.
    pub(super) fn take_requests_if_saved(&mut self) -> Vec<StepRequest> {
        let is_stored = !self.is_writing && !self.is_dirty && !self.is_halted;
        if is_stored { std::mem::take(&mut self.next_requests) } else { Vec::new() }
    }
}

/// The result of a step whose event arrived early.
fn early_result(step: usize, EarlyEvent { position, data }: EarlyEvent) -> StepResult {
    let reason = data.as_ref().err().cloned();
    StepResult {
        event: Some(position),
        reason,
        ..StepResult::done(step, StepDirection::Do, data.ok())
    }
}
