//! Applies operators' decisions to sagas.

use serde_json::value::RawValue;
use synod_events::{AppKeyspaces, same_json};
use synod_saga::{self as core, SagaInput, SagaState, StepDirection, StepOutcome, StepStage};
use synod_spec::{SagaAction, SagaStep};
use synod_store::{Compare, CompareOp, KeyCheck, KeyRange, KeyspaceId, Op, Put, Revision, Txn};

use super::Sagas;
use crate::clock::Timestamp;
use crate::end_event::EndedSaga;
use crate::error::{SagaError, check_len};
use crate::record::{MAX_WRITE_ATTEMPTS, SAGAS_PREFIX, SagaRecord, key};
use crate::start::{MAX_INPUT_BYTES, SagaRequestOutcome};
use crate::step_call::MAX_RESPONSE_BYTES;
use crate::undo::{is_undoing, undo_saga};
use crate::{end_event, id};

/// Describes retryable steps in error messages.
const RETRYABLE: &str = "can be retried";

/// An operator's decision about a saga. Without `step`, it applies to the only eligible step, or
/// the only stuck one.
#[derive(Clone, Debug)]
pub enum DecisionRequest {
    /// Completes a step that waits for an approval or an event.
    Approve {
        step: Option<String>,
        /// The response that later steps receive.
        response: Option<Box<RawValue>>,
    },
    /// Ends the saga without undoing it.
    GiveUp,
    /// Refuses a step that waits for an approval or an event.
    Refuse { step: Option<String>, reason: Option<String> },
    /// Retries a step immediately.
    Retry {
        step: Option<String>,
        /// Replaces the saga's input.
        input: Option<Box<RawValue>>,
    },
    /// Skips a step or its undo.
    Skip { step: Option<String> },
    /// Undoes the whole saga.
    Undo,
}

impl Sagas {
    /// Applies a decision.
    ///
    /// # Errors
    /// Fails if the saga is not found, the decision does not apply to it, or the store fails.
    pub async fn decide(
        &self,
        keyspace: KeyspaceId,
        id: &str,
        decision: &DecisionRequest,
    ) -> Result<(), SagaError> {
        for _ in 0..MAX_WRITE_ATTEMPTS {
            let now = self.clock.now();
            let Some((kv, mut record)) = self.read_for_update(keyspace, id).await? else {
                return self.decide_ended(keyspace, id, decision, now).await;
            };
            record.convert_to_timebase(now.timebase);
            let was_restored = record.machine.journal().is_restored;
            if let DecisionRequest::Retry { step, input } = decision
                && (!was_restored || step.is_some())
            {
                let step = find_step(&record, step.as_deref(), RETRYABLE, is_active)?;
                self.retry_nested(keyspace, id, &mut record, step, input.as_deref()).await?;
            }
            apply(id, &mut record, now.ms, decision)?;
            if self.replace(keyspace, id, kv.mod_revision, &record).await? {
                return match decision {
                    DecisionRequest::GiveUp => self.give_up_nested(keyspace, id).await,
                    // A parent that is being undone resumes its nested sagas by undoing them.
                    DecisionRequest::Retry { .. } if was_restored && !is_undoing(&record) => {
                        self.resume_nested(keyspace, id).await
                    }
                    _ => Ok(()),
                };
            }
        }
        Err(SagaError::Conflict { id: id.to_owned() })
    }

    /// Stores a saga if its revision is still `version`. Returns false after a conflict.
    pub(super) async fn replace(
        &self,
        keyspace: KeyspaceId,
        id: &str,
        version: Revision,
        record: &SagaRecord,
    ) -> Result<bool, SagaError> {
        let (key, check) = (key(id), KeyCheck::ModRevision(CompareOp::Equal, version));
        let is_unchanged = Compare { keyspace, range: KeyRange::key(&*key), check };
        let put = Op::Put(Put::new(keyspace, key, record.encode()));
        let txn = Txn::new(vec![put]).when(is_unchanged);
        Ok(AppKeyspaces::commit_raising_quota(&*self.store, txn).await?.succeeded)
    }

    /// Retries a step's nested saga. A running one continues, and an undone one is replaced by a
    /// new saga.
    async fn retry_nested(
        &self,
        keyspace: KeyspaceId,
        id: &str,
        record: &mut SagaRecord,
        step: usize,
        input: Option<&RawValue>,
    ) -> Result<(), SagaError> {
        let Some(child) = record.child_id(id, step) else { return Ok(()) };
        let entry = record.machine.journal().steps[step];
        if self.read(keyspace, &child).await?.is_some() {
            let retry = DecisionRequest::Retry { step: None, input: input.map(RawValue::to_owned) };
            return match Box::pin(self.decide(keyspace, &child, &retry)).await {
                Err(SagaError::NotApplicable { reason }) if !entry.is_stuck() => {
                    let reason = format!(
                        "the step waits for saga {child}; retry that saga instead: {reason}"
                    );
                    Err(SagaError::NotApplicable { reason })
                }
                Err(SagaError::NotApplicable { .. }) => Ok(()),
                retried => retried,
            };
        }
        if entry.stage != StepStage::Running || !entry.is_held {
            return Ok(());
        }
        match end_event::read(&*self.store, keyspace, &child).await? {
            Some(ended) if ended.summary().state == "given-up" => {
                let reason = format!(
                    "saga {child} was given up, and its steps were not undone; undo that saga, \
                     or skip the step"
                );
                return Err(SagaError::NotApplicable { reason });
            }
            Some(ended) if ended.summary().state == "undone" => {
                if let Some(effect) = self.find_lasting_effect(keyspace, &child, &ended).await? {
                    let name = &record.definition.spec.steps[step].name;
                    let reason = format!(
                        "{effect} has no undo, and a retry would do it twice: do the rest of \
                         saga {child} by hand, and skip the step {name}"
                    );
                    return Err(SagaError::NotApplicable { reason });
                }
                record.details[step].restarts += 1;
            }
            _ => {}
        }
        Ok(())
    }

    /// Describes the first call or published event of an undone saga, or of its nested sagas, that
    /// may still be in effect.
    async fn find_lasting_effect(
        &self,
        keyspace: KeyspaceId,
        id: &str,
        ended: &EndedSaga,
    ) -> Result<Option<String>, SagaError> {
        let record = ended.to_record(id)?;
        for (step, spec) in record.definition.spec.steps.iter().enumerate() {
            let stage = record.machine.journal().steps[step].stage;
            let has_effect = matches!(spec.action, SagaAction::Call(_) | SagaAction::Publish(_));
            if has_effect && matches!(stage, StepStage::Done | StepStage::Unknown) {
                return Ok(Some(format!("step {} of saga {id}", spec.name)));
            }
            if matches!(stage, StepStage::Refused | StepStage::Undone)
                && let Some(child) = record.child_id(id, step)
                && let Some(ended) = end_event::read(&*self.store, keyspace, &child).await?
                && let Some(effect) =
                    Box::pin(self.find_lasting_effect(keyspace, &child, &ended)).await?
            {
                return Ok(Some(effect));
            }
        }
        Ok(None)
    }

    /// Gives up all sagas nested in this one, at any depth.
    async fn give_up_nested(&self, keyspace: KeyspaceId, id: &str) -> Result<(), SagaError> {
        let nested_range = KeyRange::prefix(key(&id::nested_prefix(id)));
        let found = synod_controller::list(&*self.store, keyspace, &[nested_range]).await?;
        for kv in found.kvs {
            let key = kv.key.to_text_lossy();
            let child = key.strip_prefix(SAGAS_PREFIX).unwrap_or_default();
            match Box::pin(self.decide(keyspace, child, &DecisionRequest::GiveUp)).await {
                // The nested saga may have ended in the meantime.
                Ok(()) | Err(SagaError::NotApplicable { .. } | SagaError::NotFound { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Applies a decision to a saga that is not running.
    async fn decide_ended(
        &self,
        keyspace: KeyspaceId,
        id: &str,
        decision: &DecisionRequest,
        now: Timestamp,
    ) -> Result<(), SagaError> {
        let ended = end_event::read(&*self.store, keyspace, id).await?;
        let Some(ended) = ended else {
            return Err(SagaError::not_found(id));
        };
        let DecisionRequest::Undo = decision else {
            let reason = format!("saga {id} has ended: it is {}", ended.summary().state);
            return Err(SagaError::NotApplicable { reason });
        };
        if let Some(parent) = id::parent(id)
            && ended.summary().state == "done"
            && self.may_undo_steps(keyspace, parent).await?
        {
            let reason = format!("saga {parent} depends on saga {id}; undo the parent instead");
            return Err(SagaError::NotApplicable { reason });
        }
        match undo_saga(&*self.store, keyspace, id, now).await? {
            SagaRequestOutcome::Ended(_) | SagaRequestOutcome::Running { .. } => Ok(()),
            SagaRequestOutcome::NotUndoable => Err(past_pivot_error(id)),
        }
    }

    /// Whether a saga can be undone, or is being undone.
    async fn may_undo_steps(&self, keyspace: KeyspaceId, id: &str) -> Result<bool, SagaError> {
        if let Some((_, record)) = self.read(keyspace, id).await? {
            return Ok(record.machine.can_be_undone() || is_undoing(&record));
        }
        match end_event::read(&*self.store, keyspace, id).await? {
            Some(ended) if ended.summary().state != "undone" => {
                Ok(ended.to_record(id)?.machine.can_be_undone())
            }
            _ => Ok(false),
        }
    }
}

fn past_pivot_error(id: &str) -> SagaError {
    let reason = format!("saga {id} can't be undone: its pivot was done, or may have been");
    SagaError::NotApplicable { reason }
}

fn apply(
    id: &str,
    record: &mut SagaRecord,
    now_ms: u64,
    decision: &DecisionRequest,
) -> Result<(), SagaError> {
    let operator_decision = match decision {
        DecisionRequest::Approve { step: name, response } => {
            let step = find_waiting(id, record, name.as_deref())?;
            if name.is_none() {
                reject_duplicate(record, now_ms, step, decision)?;
            }
            record.details[step].unnamed = name.is_none();
            response
                .iter()
                .try_for_each(|response| check_len("answer", response, MAX_RESPONSE_BYTES))?;
            record.details[step].response.clone_from(response);
            apply_outcome(record, now_ms, step, StepOutcome::Done);
            return Ok(());
        }
        DecisionRequest::Refuse { step, reason } => {
            let step = find_waiting(id, record, step.as_deref())?;
            record.details[step].reason =
                reason.clone().or_else(|| Some("no reason given".to_owned()));
            apply_outcome(record, now_ms, step, StepOutcome::Refused);
            return Ok(());
        }
        DecisionRequest::GiveUp => core::OperatorDecision::GiveUp,
        DecisionRequest::Retry { step, input } => {
            if let Some(input) = input {
                check_len("input", input, MAX_INPUT_BYTES)?;
                let before = std::mem::replace(&mut record.input, input.clone());
                record.original_input.get_or_insert(before);
            }
            let was_restored = record.machine.journal().is_restored;
            record.machine.resume_restored(now_ms);
            if was_restored && step.is_none() {
                return Ok(());
            }
            core::OperatorDecision::Retry(find_step(record, step.as_deref(), RETRYABLE, is_active)?)
        }
        DecisionRequest::Skip { step: name } => {
            let step = find_step(record, name.as_deref(), "can be skipped", is_active)?;
            if name.is_none() && !record.machine.journal().steps[step].is_stuck() {
                reject_duplicate(record, now_ms, step, decision)?;
            }
            record.details[step].unnamed = name.is_none();
            core::OperatorDecision::Skip(step)
        }
        DecisionRequest::Undo if is_undoing(record) => {
            record.machine.resume_restored(now_ms);
            return Ok(());
        }
        DecisionRequest::Undo if record.machine.can_be_undone() => core::OperatorDecision::Undo,
        DecisionRequest::Undo if record.machine.unconfirmed_refusal().is_some() => {
            core::OperatorDecision::Undo
        }
        DecisionRequest::Undo => {
            let reason =
                "the pivot was done, or may have been, so the saga can only go forward".to_owned();
            return Err(SagaError::NotApplicable { reason });
        }
    };
    record.machine.apply(now_ms, SagaInput::Decision(operator_decision));
    Ok(())
}

/// An equal request that comes this much later is a new decision, not a retry.
const DUPLICATE_WINDOW_MS: u64 = 300_000;

/// Fails if the same decision, also without a step name, was just applied to an earlier step. A
/// client's retry would otherwise approve or skip the step `next` too.
fn reject_duplicate(
    record: &SagaRecord,
    now_ms: u64,
    next: usize,
    decision: &DecisionRequest,
) -> Result<(), SagaError> {
    fn json(response: Option<&RawValue>) -> &[u8] {
        response.unwrap_or(RawValue::NULL).get().as_bytes()
    }
    let steps = &record.definition.spec.steps;
    for (earlier, details) in
        record.details.iter().enumerate().filter(|(_, details)| details.unnamed)
    {
        let entry = &record.machine.journal().steps[earlier];
        if now_ms.saturating_sub(entry.stage_entered_ms) > DUPLICATE_WINDOW_MS {
            continue;
        }
        let decided = match (decision, entry.stage) {
            (DecisionRequest::Approve { response, .. }, StepStage::Done)
                if same_json(json(response.as_deref()), json(details.response.as_deref())) =>
            {
                "approved"
            }
            (DecisionRequest::Skip { .. }, StepStage::Skipped) => "skipped",
            _ => continue,
        };
        let (earlier, next) = (&steps[earlier].name, &steps[next].name);
        let reason = format!(
            "the same request already {decided} step {earlier}, so nothing was changed; if you mean step {next}, name it with --step or `step`"
        );
        return Err(SagaError::NotApplicable { reason });
    }
    Ok(())
}

fn apply_outcome(record: &mut SagaRecord, now_ms: u64, step: usize, outcome: StepOutcome) {
    record
        .machine
        .apply(now_ms, SagaInput::Response { step, direction: StepDirection::Do, outcome });
}

/// Finds the step that waits for an approval or an event. If there is none, the error names a
/// running nested saga, which may have one.
fn find_waiting(id: &str, record: &SagaRecord, name: Option<&str>) -> Result<usize, SagaError> {
    find_step(record, name, "waits for an approval or an event", is_waiting).map_err(|error| {
        let entries = &record.machine.journal().steps;
        let mut open = (0..entries.len()).filter(|step| entries[*step].stage == StepStage::Running);
        match open.find_map(|step| record.child_id(id, step)) {
            Some(child) => {
                SagaError::NotApplicable { reason: format!("{error}; it waits for saga {child}") }
            }
            None => error,
        }
    })
}

fn is_waiting(step: &SagaStep, stage: StepStage) -> bool {
    let waits = matches!(
        step.action,
        SagaAction::Approval(_) | SagaAction::Expect(_) | SagaAction::WaitFor(_)
    );
    waits && stage == StepStage::Running
}

fn is_active(_: &SagaStep, stage: StepStage) -> bool {
    matches!(stage, StepStage::Running | StepStage::Ready | StepStage::Undoing)
}

/// Finds the named step among the eligible ones. Without a name, finds the only eligible step, or
/// the only stuck one.
fn find_step(
    record: &SagaRecord,
    name: Option<&str>,
    description: &str,
    is_eligible: fn(&SagaStep, StepStage) -> bool,
) -> Result<usize, SagaError> {
    let steps = &record.definition.spec.steps;
    let entries = &record.machine.journal().steps;
    let eligible =
        (0..steps.len()).filter(|index| is_eligible(&steps[*index], entries[*index].stage));
    let eligible: Vec<usize> = eligible.collect();
    let names: Vec<_> = eligible.iter().map(|index| steps[*index].name.as_str()).collect();
    let reason = match name {
        Some(name) => match eligible.iter().find(|index| steps[**index].name == name) {
            Some(index) => return Ok(*index),
            None if names.is_empty() => format!("no step {description} now"),
            None => format!(
                "step {name:?} is not a step that {description}; choose from: {}",
                names.join(", ")
            ),
        },
        None => {
            let mut stuck = eligible.iter().filter(|index| entries[**index].is_stuck());
            match (&eligible[..], stuck.next(), stuck.next()) {
                ([only], ..) | (_, Some(only), None) => return Ok(*only),
                ([], ..) => {
                    let state = record.machine.state();
                    let state = if state == SagaState::Stuck { "stuck" } else { "running" };
                    format!("no step {description} now; the saga is {state}")
                }
                _ => format!("name the step: {}", names.join(", ")),
            }
        }
    };
    Err(SagaError::NotApplicable { reason })
}
