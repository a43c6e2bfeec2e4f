//! A saga as the store has it.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use synod_controller::{CorruptValueError, FIRST_FORMAT, decode, encode};
use synod_saga::{SagaJournal, SagaMachine, StepEntry};
use synod_spec::SagaAction;
use synod_store::{KeyValue, Position};

use crate::clock::{Timebase, Timestamp};
use crate::definition::{Definition, Definitions};
use crate::id;
use crate::words::{StageForm, TurnForm};

/// The beginning of the keys of sagas that run.
pub(crate) const SAGAS: &str = "sagas/";
/// The beginning of the keys that name those that are stuck.
pub(crate) const STUCK: &str = "stuck/";
/// How often a change starts again when others change the same meanwhile.
pub(crate) const ATTEMPTS: usize = 32;
/// The key that says which events have begun the sagas that they begin.
pub(crate) const HEARD: &str = "sagas-heard";

/// A saga with all that belongs to it.
#[derive(Clone, Debug)]
pub(crate) struct Record {
    pub(crate) definition: Arc<Definition>,
    pub(crate) input: Box<RawValue>,
    /// The input with which it began, if somebody has changed it since.
    pub(crate) given: Option<Box<RawValue>>,
    /// What the steps of the saga had answered that began it, if one did: an object by their names.
    pub(crate) above: Option<Box<RawValue>>,
    /// What it is about, where its id does not tell.
    pub(crate) subject: Option<Box<str>>,
    /// What was said when the step was refused for which it is undone.
    pub(crate) refusal: Option<Box<str>>,
    /// The last event of the app when it began: what it waits for comes after that.
    pub(crate) from: Position,
    /// Whether the store says that it is stuck.
    pub(crate) is_marked: bool,
    /// The timebase of its times. Release 0.2.0 stores none.
    pub(crate) timebase: Option<Timebase>,
    pub(crate) saga: SagaMachine,
    pub(crate) told: Vec<Told>,
}

/// What is known of a step beside its journal.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Told {
    /// When it began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) begun_ms: Option<u64>,
    /// How often somebody was asked to do or undo it.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) attempts: u32,
    /// How often a person had its saga begun anew.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) restarts: u32,
    /// What was answered when it was done.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) answer: Option<Box<RawValue>>,
    /// Why it was not done or undone the last time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) reason: Option<String>,
    /// The position of the event that it waited for. No other step takes the same one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) event: Option<u64>,
    /// The event for this step, if it arrived before the step started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) early: Option<Box<EarlyEvent>>,
    /// Whether it was approved or skipped by a request that named no step.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) unnamed: bool,
}

/// An event that is stored with the saga, because retention may remove it before its step starts.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct EarlyEvent {
    pub(crate) position: u64,
    /// The event's data, or why it was too large to keep.
    pub(crate) data: Result<Box<RawValue>, String>,
}

#[derive(Serialize, Deserialize)]
struct Form {
    saga: Box<RawValue>,
    input: Box<RawValue>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    given: Option<Box<RawValue>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    above: Option<Box<RawValue>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    subject: Option<Box<str>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    refusal: Option<Box<str>>,
    begun_ms: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    turned: Option<TurnForm>,
    from: u64,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    marked: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    restored: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    resumed_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    timebase: Option<Timebase>,
    steps: Vec<EntryForm>,
}

#[derive(Serialize, Deserialize)]
struct EntryForm {
    stage: StageForm,
    since_ms: u64,
    #[serde(default, skip_serializing_if = "is_zero")]
    failures: u32,
    #[serde(default, skip_serializing_if = "is_never")]
    next_ms: u64,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    away: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    held: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    overdue: bool,
    /// It was skipped or restored, and may have been done.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    open: bool,
    told: Told,
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

fn is_never(number: &u64) -> bool {
    *number == 0
}

pub(crate) fn key(id: &str) -> String {
    format!("{SAGAS}{id}")
}

impl Record {
    /// One that begins now.
    pub(crate) fn new(
        definition: Arc<Definition>,
        input: Box<RawValue>,
        from: Position,
        now: Timestamp,
    ) -> Self {
        let saga = SagaMachine::new(Arc::clone(&definition.plan), now.ms);
        let told = vec![Told::default(); definition.spec.steps.len()];
        let (given, above, subject, refusal, is_marked) = (None, None, None, None, false);
        Self {
            definition,
            input,
            given,
            above,
            subject,
            refusal,
            from,
            is_marked,
            timebase: Some(now.timebase),
            saga,
            told,
        }
    }

    /// Converts its times to `timebase`. Returns whether the record has changed.
    pub(crate) fn rebase(&mut self, timebase: Timebase) -> bool {
        match self.timebase.and_then(|stored| timebase.jump_ms(stored)) {
            Some(0) => return false,
            Some(jump_ms) => {
                self.saga.shift(jump_ms);
                for begun_ms in self.told.iter_mut().filter_map(|told| told.begun_ms.as_mut()) {
                    *begun_ms = begun_ms.saturating_add_signed(jump_ms);
                }
            }
            None => {}
        }
        self.timebase = Some(timebase);
        true
    }

    /// The same about this subject.
    pub(crate) fn about(self, id: &str, subject: Option<&str>) -> Self {
        let subject = subject.filter(|subject| *subject != id::subject(id)).map(Into::into);
        Self { subject, ..self }
    }

    /// The subject of what its steps publish.
    pub(crate) fn subject<'a>(&'a self, id: &'a str) -> &'a str {
        self.subject.as_deref().unwrap_or_else(|| id::subject(id))
    }

    /// The id of the saga that a step begins, if it begins one.
    pub(crate) fn child(&self, id: &str, step: usize) -> Option<String> {
        let spec = &self.definition.spec.steps[step];
        let is_nested = matches!(spec.action, SagaAction::Saga(_));
        is_nested.then(|| id::of_step(id, &spec.name, self.told[step].restarts))
    }

    pub(crate) fn write(&self) -> Vec<u8> {
        let SagaJournal {
            started_ms: begun_ms,
            abort_reason: turned,
            is_restored,
            resumed_ms,
            steps,
        } = self.saga.journal();
        let steps = steps.iter().zip(&self.told).map(|(entry, told)| {
            let StepEntry { failures, next_ms, since_ms, is_overdue: overdue, .. } = *entry;
            let (away, held, open) = (entry.is_unavailable, entry.is_held, entry.may_be_done);
            let (stage, told) = (StageForm(entry.stage), told.clone());
            EntryForm { stage, since_ms, failures, next_ms, away, held, overdue, open, told }
        });
        let form = Form {
            saga: self.definition.text.clone(),
            input: self.input.clone(),
            given: self.given.clone(),
            above: self.above.clone(),
            subject: self.subject.clone(),
            refusal: self.refusal.clone(),
            begun_ms: *begun_ms,
            turned: turned.map(TurnForm::from),
            from: self.from.get(),
            marked: self.is_marked,
            restored: *is_restored,
            resumed_ms: *resumed_ms,
            timebase: self.timebase,
            steps: steps.collect(),
        };
        encode(FIRST_FORMAT, &form).expect("text and numbers have a JSON form")
    }

    pub(crate) fn read(
        kv: &KeyValue,
        definitions: &mut Definitions,
    ) -> Result<Self, CorruptValueError> {
        let corrupt = |reason: &dyn std::fmt::Display| {
            CorruptValueError::new(kv.key.to_text_lossy(), &reason)
        };
        let form: Form = decode(FIRST_FORMAT, &kv.value).map_err(|error| corrupt(&error))?;
        let definition = definitions.read(form.saga).map_err(|error| corrupt(&error))?;
        if form.steps.len() != definition.plan.steps.len() {
            return Err(corrupt(&"it has other steps than its definition"));
        }
        let count = form.steps.len();
        let (mut steps, mut told) = (Vec::with_capacity(count), Vec::with_capacity(count));
        for entry in form.steps {
            let EntryForm { stage: StageForm(stage), since_ms, failures, next_ms, .. } = entry;
            let (is_away, is_held, may_be_done) = (entry.away, entry.held, entry.open);
            steps.push(StepEntry {
                stage,
                failures,
                next_ms,
                since_ms,
                is_unavailable: is_away,
                is_held,
                is_overdue: entry.overdue,
                may_be_done,
            });
            told.push(entry.told);
        }
        let (begun_ms, turned) = (form.begun_ms, form.turned.map(Into::into));
        let (is_restored, resumed_ms) = (form.restored, form.resumed_ms);
        let journal = SagaJournal {
            started_ms: begun_ms,
            abort_reason: turned,
            is_restored,
            resumed_ms,
            steps,
        };
        let saga = SagaMachine::resume(Arc::clone(&definition.plan), journal);
        let (input, given, from) = (form.input, form.given, Position::new(form.from));
        let (above, is_marked) = (form.above, form.marked);
        let (subject, refusal) = (form.subject, form.refusal);
        Ok(Self {
            definition,
            input,
            given,
            above,
            subject,
            refusal,
            from,
            is_marked,
            timebase: form.timebase,
            saga,
            told,
        })
    }
}

#[cfg(test)]
mod tests {
    use synod_store::Revision;

    use super::*;

    #[test]
    fn sagas_of_release_0_2_0_are_written_back_unchanged() {
        let store = include_str!("../../../../testdata/released/0.2.0/store.txt");
        let sagas: Vec<_> = store.lines().filter(|line| line.starts_with(SAGAS)).collect();
        assert!(!sagas.is_empty());
        for line in sagas {
            let (key, value) = line.split_once(' ').unwrap();
            let kv = KeyValue {
                key: key.into(),
                value: value.into(),
                create_revision: Revision::ZERO,
                mod_revision: Revision::ZERO,
                version: 1,
                lease: None,
            };
            let record = Record::read(&kv, &mut Definitions::default()).unwrap();
            assert_eq!(String::from_utf8(record.write()).unwrap(), value);
        }
    }
}
