//! Sagas that have ended: events, each in a stream of its own that nothing else is in.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;
use serde_json::value::{RawValue, to_raw_value};
use synod_controller::CorruptValueError;
use synod_events::{CloudEvent, EventData};
use synod_saga::{SagaJournal, SagaMachine, SagaState, StepEntry, StepStage};
use synod_store::{
    Append, AppendCondition, Consistency, Error, KeyspaceId, Op, Position, RecordSelector,
    RecordsRequest, Revision, Store,
};

use crate::definition::Definitions;
use crate::id;
use crate::record::{Record, Told};
use crate::view::View;
use crate::words::StageForm;

/// The beginning of the types of what sagas publish of themselves.
pub(crate) const KINDS: &str = "synod.saga.";

pub(crate) fn stream(id: &str) -> String {
    format!("\0sagas/{id}")
}

/// Needs a saga never to have ended.
pub(crate) fn never(keyspace: KeyspaceId, id: &str) -> Op {
    at(keyspace, id, Revision::ZERO)
}

/// Needs a saga to have ended so many times. One that is taken back ends twice.
pub(crate) fn at(keyspace: KeyspaceId, id: &str, times: Revision) -> Op {
    let (stream, records) = (stream(id).into(), Vec::new());
    Op::Append(Append { keyspace, stream, expect: AppendCondition::Revision(times), records })
}

/// What the end of a saga is, or that it needs somebody.
pub(crate) fn event(view: &View, state: SagaState, at_ms: u64) -> CloudEvent {
    let kind = format!("{KINDS}{}", crate::view::state(state));
    let (source, id) = (id::source(&view.saga), format!("{}/{kind}/{at_ms}", view.id));
    // The end of a nested saga must not be taken for the end of the whole.
    let subject = view.subject.as_deref().filter(|_| id::parent(&view.id).is_none());
    let event = CloudEvent::new(&id, &source, &kind)
        .and_then(|event| event.with("subject", subject.unwrap_or_else(|| id::subject(&view.id))))
        .and_then(|event| event.with("correlationid", view.id.as_str()))
        .and_then(|event| event.with_data("application/json", view.to_json().get().as_bytes()));
    let event = event.expect("ids and names of sagas are what events may have");
    // An alert for a stuck saga must not wait for a decision.
    event.mark_restored(view.resumed_ms.is_some() && state != SagaState::Stuck)
}

/// Appends the end of a saga.
pub(crate) fn end(keyspace: KeyspaceId, id: &str, event: &CloudEvent) -> Op {
    Op::Append(Append::new(keyspace, stream(id), vec![event.to_record()]))
}

/// Appends that a saga is stuck. The stream of its subject is the app's, and that of its ends counts them.
pub(crate) fn stuck(keyspace: KeyspaceId, id: &str, event: &CloudEvent) -> Op {
    Op::Append(Append::new(keyspace, format!("\0stuck/{id}"), vec![event.to_record()]))
}

/// A saga that has ended, as it was shown then, and how many times it has.
pub(crate) struct Ended {
    pub(crate) view: Box<RawValue>,
    pub(crate) times: Revision,
}

/// What a reader needs of what was shown.
#[derive(Deserialize)]
pub(crate) struct Outline {
    pub(crate) state: String,
    #[serde(default)]
    pub(crate) why: Option<String>,
    steps: Vec<Answered>,
}

#[derive(Deserialize)]
struct Answered {
    name: String,
    #[serde(default)]
    answer: Option<Box<RawValue>>,
}

impl Outline {
    /// What its steps answered: an object by their names.
    pub(crate) fn answers(&self) -> Box<RawValue> {
        let answered =
            self.steps.iter().filter_map(|step| Some((&step.name, step.answer.as_ref()?)));
        let answers: BTreeMap<_, _> = answered.collect();
        to_raw_value(&answers).expect("texts are keys")
    }
}

/// What it takes to undo a saga that was done.
#[derive(Deserialize)]
struct Kept {
    begun_ms: u64,
    resumed_ms: Option<u64>,
    input: Box<RawValue>,
    #[serde(default)]
    given: Option<Box<RawValue>>,
    #[serde(default)]
    above: Option<Box<RawValue>>,
    #[serde(default)]
    subject: Option<Box<str>>,
    steps: Vec<KeptStep>,
    definition: Box<RawValue>,
}

#[derive(Deserialize)]
struct KeptStep {
    state: StageForm,
    may_be_done: Option<bool>,
    saga: Option<String>,
    since_ms: u64,
    attempts: u32,
    begun_ms: Option<u64>,
    answer: Option<Box<RawValue>>,
}

impl Ended {
    /// The saga as it was before it ended.
    pub(crate) fn record(&self, id: &str) -> Result<Record, CorruptValueError> {
        let corrupt = |error: serde_json::Error| CorruptValueError::new(id, &error);
        let kept: Kept = serde_json::from_str(self.view.get()).map_err(corrupt)?;
        let definition = Definitions::default().read(kept.definition).map_err(corrupt)?;
        let (steps, told) = kept
            .steps
            .into_iter()
            .map(|step| {
                let KeptStep {
                    state: StageForm(stage),
                    may_be_done,
                    since_ms,
                    attempts,
                    begun_ms,
                    answer,
                    saga,
                } = step;
                // Older ends lack the mark.
                let may_be_done =
                    may_be_done.unwrap_or(stage == StepStage::Skipped && begun_ms.is_some());
                let restarts = saga.as_deref().map_or(0, id::restarts);
                let told = Told { begun_ms, attempts, restarts, answer, ..Told::default() };
                (StepEntry { stage, since_ms, may_be_done, ..StepEntry::default() }, told)
            })
            .unzip();
        let journal = SagaJournal {
            started_ms: kept.begun_ms,
            abort_reason: None,
            is_restored: false,
            resumed_ms: kept.resumed_ms,
            steps,
        };
        let saga = SagaMachine::resume(Arc::clone(&definition.plan), journal);
        let Kept { input, given, above, subject, .. } = kept;
        let (refusal, from, is_marked) = (None, Position::ZERO, false);
        Ok(Record {
            definition,
            input,
            given,
            above,
            subject,
            refusal,
            from,
            is_marked,
            timebase: None,
            saga,
            told,
        })
    }

    pub(crate) fn outline(&self) -> Outline {
        outline(&self.view)
    }
}

/// What a reader needs of what was shown.
pub(crate) fn outline(view: &RawValue) -> Outline {
    serde_json::from_str(view.get()).expect("what was shown has all that")
}

/// The end of a saga; `None` when it has none that is kept.
pub(crate) async fn read(
    store: &dyn Store,
    keyspace: KeyspaceId,
    id: &str,
) -> Result<Option<Ended>, Error> {
    let (pick, wait) = (RecordSelector::Last(stream(id).into()), Duration::ZERO);
    let request = RecordsRequest { keyspace, selector: pick, bytes_max: 1, wait };
    let found = store.records(request, Consistency::Linearizable).await?;
    let event = found.records.first().and_then(|record| CloudEvent::from_record(record).ok());
    let view = event.as_ref().and_then(|event| match event.data() {
        EventData::Json(json) => Some(json.clone()),
        _ => None,
    });
    let view = match view {
        None => crate::nested_ends::read(store, keyspace, id).await?,
        view => view,
    };
    Ok(view.map(|view| Ended { view, times: found.revision }))
}
