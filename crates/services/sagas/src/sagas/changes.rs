//! What people decide about a saga.

use serde_json::value::RawValue;
use synod_events::{AppKeyspaces, same_json};
use synod_saga::{self as core, SagaInput, SagaState, StepDirection, StepOutcome, StepStage};
use synod_spec::{SagaAction, SagaStep};
use synod_store::{Compare, CompareOp, KeyCheck, KeyRange, KeyspaceId, Op, Put, Revision, Txn};

use super::Sagas;
use crate::ask::ANSWER_BYTES;
use crate::clock::Timestamp;
use crate::ended::Ended;
use crate::error::{SagaError, check_len};
use crate::record::{ATTEMPTS, Record, SAGAS, key};
use crate::start::{Found, INPUT_BYTES};
use crate::undo::{is_turned_back, take_back};
use crate::{ended, id};

/// What is said of a step that a retry fits.
const RETRIED: &str = "can be tried again";

/// What somebody decides. Without a `step`, the one is meant that it fits.
#[derive(Clone, Debug)]
pub enum Decision {
    /// What the step waits for has come.
    Approve {
        step: Option<String>,
        /// What later steps get.
        answer: Option<Box<RawValue>>,
    },
    /// The saga ends as it is.
    GiveUp,
    /// What the step waits for won't come.
    Refuse { step: Option<String>, reason: Option<String> },
    /// What failed is tried again, now.
    Retry {
        step: Option<String>,
        /// What services are given from now on.
        input: Option<Box<RawValue>>,
    },
    /// The step need not be done, or undone.
    Skip { step: Option<String> },
    /// All is undone.
    Undo,
}

impl Sagas {
    /// Does what somebody decided.
    ///
    /// # Errors
    /// When there is no such saga, the decision does not fit it, or the store fails.
    pub async fn decide(
        &self,
        keyspace: KeyspaceId,
        id: &str,
        decision: &Decision,
    ) -> Result<(), SagaError> {
        for _ in 0..ATTEMPTS {
            let now = self.clock.now();
            let Some((kv, mut record)) = self.read_for_update(keyspace, id).await? else {
                return self.decide_late(keyspace, id, decision, now).await;
            };
            record.rebase(now.timebase);
            let was_restored = record.saga.journal().is_restored;
            if let Decision::Retry { step, input } = decision
                && (!was_restored || step.is_some())
            {
                let step = find(&record, step.as_deref(), RETRIED, is_open)?;
                self.retry_below(keyspace, id, &mut record, step, input.as_deref()).await?;
            }
            apply(id, &mut record, now.ms, decision)?;
            if self.replace(keyspace, id, kv.mod_revision, &record).await? {
                return match decision {
                    Decision::GiveUp => self.give_up_below(keyspace, id).await,
                    // A parent that is being undone resumes its nested sagas by undoing them.
                    Decision::Retry { .. } if was_restored && !is_turned_back(&record) => {
                        self.resume_nested(keyspace, id).await
                    }
                    _ => Ok(()),
                };
            }
        }
        Err(SagaError::Conflict { id: id.to_owned() })
    }

    /// Stores a saga, unless others have changed it since this version.
    pub(super) async fn replace(
        &self,
        keyspace: KeyspaceId,
        id: &str,
        version: Revision,
        record: &Record,
    ) -> Result<bool, SagaError> {
        let (key, check) = (key(id), KeyCheck::ModRevision(CompareOp::Equal, version));
        let is_same = Compare { keyspace, range: KeyRange::key(&*key), check };
        let put = Op::Put(Put::new(keyspace, key, record.write()));
        let txn = Txn::new(vec![put]).when(is_same);
        Ok(AppKeyspaces::commit_reserved(&*self.store, txn).await?.succeeded)
    }

    /// Has the saga of a step tried again: one that runs goes on, and one that was undone is followed by a new one.
    async fn retry_below(
        &self,
        keyspace: KeyspaceId,
        id: &str,
        record: &mut Record,
        step: usize,
        input: Option<&RawValue>,
    ) -> Result<(), SagaError> {
        let Some(child) = record.child(id, step) else { return Ok(()) };
        let entry = record.saga.journal().steps[step];
        if self.read(keyspace, &child).await?.is_some() {
            let retry = Decision::Retry { step: None, input: input.map(RawValue::to_owned) };
            return match Box::pin(self.decide(keyspace, &child, &retry)).await {
                Err(SagaError::Misfit { reason }) if !entry.is_stuck() => {
                    let reason = format!("it waits for saga {child}, so retry that one: {reason}");
                    Err(SagaError::Misfit { reason })
                }
                Err(SagaError::Misfit { .. }) => Ok(()),
                retried => retried,
            };
        }
        if entry.stage != StepStage::Running || !entry.is_held {
            return Ok(());
        }
        match ended::read(&*self.store, keyspace, &child).await? {
            Some(ended) if ended.outline().state == "given-up" => {
                let reason = format!(
                    "saga {child} was given up, and what it did stands: undo that saga, or skip the step"
                );
                return Err(SagaError::Misfit { reason });
            }
            Some(ended) if ended.outline().state == "undone" => {
                if let Some(standing) = self.standing(keyspace, &child, &ended).await? {
                    let name = &record.definition.spec.steps[step].name;
                    let reason = format!(
                        "{standing} has no undo, and a retry would do it twice: do the rest of saga {child} by hand, and skip the step {name}"
                    );
                    return Err(SagaError::Misfit { reason });
                }
                record.told[step].restarts += 1;
            }
            _ => {}
        }
        Ok(())
    }

    /// Names the first call or event that outlasts an undone saga, or may, also among the sagas that it began.
    async fn standing(
        &self,
        keyspace: KeyspaceId,
        id: &str,
        ended: &Ended,
    ) -> Result<Option<String>, SagaError> {
        let record = ended.record(id)?;
        for (step, spec) in record.definition.spec.steps.iter().enumerate() {
            let stage = record.saga.journal().steps[step].stage;
            let has_effect = matches!(spec.action, SagaAction::Call(_) | SagaAction::Publish(_));
            if has_effect && matches!(stage, StepStage::Done | StepStage::Unknown) {
                return Ok(Some(format!("step {} of saga {id}", spec.name)));
            }
            if matches!(stage, StepStage::Refused | StepStage::Undone)
                && let Some(child) = record.child(id, step)
                && let Some(ended) = ended::read(&*self.store, keyspace, &child).await?
                && let Some(standing) = Box::pin(self.standing(keyspace, &child, &ended)).await?
            {
                return Ok(Some(standing));
            }
        }
        Ok(None)
    }

    /// Gives up the sagas that this one began, and those that they did.
    async fn give_up_below(&self, keyspace: KeyspaceId, id: &str) -> Result<(), SagaError> {
        let below = KeyRange::prefix(key(&id::below(id)));
        let found = synod_controller::list(&*self.store, keyspace, &[below]).await?;
        for kv in found.kvs {
            let key = kv.key.to_text_lossy();
            let child = key.strip_prefix(SAGAS).unwrap_or_default();
            match Box::pin(self.decide(keyspace, child, &Decision::GiveUp)).await {
                // It has ended meanwhile.
                Ok(()) | Err(SagaError::Misfit { .. } | SagaError::NotFound { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Of a saga that does not run.
    async fn decide_late(
        &self,
        keyspace: KeyspaceId,
        id: &str,
        decision: &Decision,
        now: Timestamp,
    ) -> Result<(), SagaError> {
        let ended = ended::read(&*self.store, keyspace, id).await?;
        let Some(ended) = ended else {
            return Err(SagaError::no_saga(id));
        };
        let Decision::Undo = decision else {
            let reason = format!("saga {id} has ended: it is {}", ended.outline().state);
            return Err(SagaError::Misfit { reason });
        };
        if let Some(parent) = id::parent(id)
            && ended.outline().state == "done"
            && self.undoes_its_steps(keyspace, parent).await?
        {
            let reason = format!("saga {parent} stands on what saga {id} did: undo that one");
            return Err(SagaError::Misfit { reason });
        }
        match take_back(&*self.store, keyspace, id, now).await? {
            Found::Ended(_) | Found::Runs { .. } => Ok(()),
            Found::Past => Err(past(id)),
        }
    }

    /// Whether a saga can be undone, or is being undone.
    async fn undoes_its_steps(&self, keyspace: KeyspaceId, id: &str) -> Result<bool, SagaError> {
        if let Some((_, record)) = self.read(keyspace, id).await? {
            return Ok(record.saga.can_be_undone() || is_turned_back(&record));
        }
        match ended::read(&*self.store, keyspace, id).await? {
            Some(ended) if ended.outline().state != "undone" => {
                Ok(ended.record(id)?.saga.can_be_undone())
            }
            _ => Ok(false),
        }
    }
}

fn past(id: &str) -> SagaError {
    let reason = format!("saga {id} can't be undone: its pivot was done, or may have been");
    SagaError::Misfit { reason }
}

fn apply(id: &str, record: &mut Record, now_ms: u64, decision: &Decision) -> Result<(), SagaError> {
    let core = match decision {
        Decision::Approve { step: name, answer } => {
            let step = find_waiting(id, record, name.as_deref())?;
            if name.is_none() {
                reject_repetition(record, now_ms, step, decision)?;
            }
            record.told[step].unnamed = name.is_none();
            answer.iter().try_for_each(|answer| check_len("answer", answer, ANSWER_BYTES))?;
            record.told[step].answer.clone_from(answer);
            answered(record, now_ms, step, StepOutcome::Done);
            return Ok(());
        }
        Decision::Refuse { step, reason } => {
            let step = find_waiting(id, record, step.as_deref())?;
            record.told[step].reason =
                reason.clone().or_else(|| Some("somebody said no".to_owned()));
            answered(record, now_ms, step, StepOutcome::Refused);
            return Ok(());
        }
        Decision::GiveUp => core::OperatorDecision::GiveUp,
        Decision::Retry { step, input } => {
            if let Some(input) = input {
                check_len("input", input, INPUT_BYTES)?;
                let before = std::mem::replace(&mut record.input, input.clone());
                record.given.get_or_insert(before);
            }
            let was_restored = record.saga.journal().is_restored;
            record.saga.resume_restored(now_ms);
            if was_restored && step.is_none() {
                return Ok(());
            }
            core::OperatorDecision::Retry(find(record, step.as_deref(), RETRIED, is_open)?)
        }
        Decision::Skip { step: name } => {
            let step = find(record, name.as_deref(), "can be skipped", is_open)?;
            if name.is_none() && !record.saga.journal().steps[step].is_stuck() {
                reject_repetition(record, now_ms, step, decision)?;
            }
            record.told[step].unnamed = name.is_none();
            core::OperatorDecision::Skip(step)
        }
        Decision::Undo if is_turned_back(record) => {
            record.saga.resume_restored(now_ms);
            return Ok(());
        }
        Decision::Undo if record.saga.can_be_undone() => core::OperatorDecision::Undo,
        Decision::Undo if record.saga.unconfirmed_refusal().is_some() => {
            core::OperatorDecision::Undo
        }
        Decision::Undo => {
            let reason = "its pivot was done, or may have been: it can only go forward".to_owned();
            return Err(SagaError::Misfit { reason });
        }
    };
    record.saga.apply(now_ms, SagaInput::Decision(core));
    Ok(())
}

/// An equal request that comes this much later is a new decision, not a retry.
const REPETITION_MS: u64 = 300_000;

/// Fails if an equal request without a step was just applied. A client's retry would otherwise decide `next` too.
fn reject_repetition(
    record: &Record,
    now_ms: u64,
    next: usize,
    decision: &Decision,
) -> Result<(), SagaError> {
    fn json(answer: Option<&RawValue>) -> &[u8] {
        answer.unwrap_or(RawValue::NULL).get().as_bytes()
    }
    let steps = &record.definition.spec.steps;
    for (earlier, told) in record.told.iter().enumerate().filter(|(_, told)| told.unnamed) {
        let entry = &record.saga.journal().steps[earlier];
        if now_ms.saturating_sub(entry.since_ms) > REPETITION_MS {
            continue;
        }
        let decided = match (decision, entry.stage) {
            (Decision::Approve { answer, .. }, StepStage::Done)
                if same_json(json(answer.as_deref()), json(told.answer.as_deref())) =>
            {
                "approved"
            }
            (Decision::Skip { .. }, StepStage::Skipped) => "skipped",
            _ => continue,
        };
        let (earlier, next) = (&steps[earlier].name, &steps[next].name);
        let reason = format!(
            "the same request already {decided} step {earlier}, so nothing was changed; if you mean step {next}, name it with --step or `step`"
        );
        return Err(SagaError::Misfit { reason });
    }
    Ok(())
}

fn answered(record: &mut Record, now_ms: u64, step: usize, outcome: StepOutcome) {
    record.saga.apply(now_ms, SagaInput::Response { step, direction: StepDirection::Do, outcome });
}

/// The step that waits for somebody. When none does, a nested saga may.
fn find_waiting(id: &str, record: &Record, name: Option<&str>) -> Result<usize, SagaError> {
    find(record, name, "waits for somebody", waits).map_err(|error| {
        let entries = &record.saga.journal().steps;
        let mut open = (0..entries.len()).filter(|step| entries[*step].stage == StepStage::Running);
        match open.find_map(|step| record.child(id, step)) {
            Some(child) => {
                SagaError::Misfit { reason: format!("{error}; it waits for saga {child}") }
            }
            None => error,
        }
    })
}

fn waits(step: &SagaStep, stage: StepStage) -> bool {
    let waits = matches!(
        step.action,
        SagaAction::Approval(_) | SagaAction::Expect(_) | SagaAction::WaitFor(_)
    );
    waits && stage == StepStage::Running
}

fn is_open(_: &SagaStep, stage: StepStage) -> bool {
    matches!(stage, StepStage::Running | StepStage::Ready | StepStage::Undoing)
}

/// The step that is named; without a name, the stuck one, or the only one that fits.
fn find(
    record: &Record,
    name: Option<&str>,
    what: &str,
    fits: fn(&SagaStep, StepStage) -> bool,
) -> Result<usize, SagaError> {
    let steps = &record.definition.spec.steps;
    let entries = &record.saga.journal().steps;
    let fitting = (0..steps.len()).filter(|at| fits(&steps[*at], entries[*at].stage));
    let fitting: Vec<usize> = fitting.collect();
    let names: Vec<_> = fitting.iter().map(|at| steps[*at].name.as_str()).collect();
    let reason = match name {
        Some(name) => match fitting.iter().find(|at| steps[**at].name == name) {
            Some(at) => return Ok(*at),
            None if names.is_empty() => format!("no step {what} now"),
            None => format!("step {name:?} is not one that {what}: {}", names.join(", ")),
        },
        None => {
            let mut stuck = fitting.iter().filter(|at| entries[**at].is_stuck());
            match (&fitting[..], stuck.next(), stuck.next()) {
                ([only], ..) | (_, Some(only), None) => return Ok(*only),
                ([], ..) => {
                    let state = record.saga.state();
                    let state = if state == SagaState::Stuck { "stuck" } else { "running" };
                    format!("no step {what} now; the saga is {state}")
                }
                _ => format!("name the step: {}", names.join(", ")),
            }
        }
    };
    Err(SagaError::Misfit { reason })
}
