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

use crate::definition::DefinitionCache;
use crate::id;
use crate::record::{SagaRecord, StepDetails};
use crate::repr::StageRepr;
use crate::view::SagaView;

/// The beginning of the types of what sagas publish of themselves.
pub(crate) const EVENT_TYPE_PREFIX: &str = "synod.saga.";

pub(crate) fn stream(id: &str) -> String {
    format!("\0sagas/{id}")
}

/// Needs a saga never to have ended.
pub(crate) fn require_none(keyspace: KeyspaceId, id: &str) -> Op {
    require_count(keyspace, id, Revision::ZERO)
}

/// Needs a saga to have ended so many times. One that is taken back ends twice.
pub(crate) fn require_count(keyspace: KeyspaceId, id: &str, end_count: Revision) -> Op {
    let (stream, records) = (stream(id).into(), Vec::new());
    Op::Append(Append { keyspace, stream, expect: AppendCondition::Revision(end_count), records })
}

/// What the end of a saga is, or that it needs somebody.
pub(crate) fn build(view: &SagaView, state: SagaState, at_ms: u64) -> CloudEvent {
    let kind = format!("{EVENT_TYPE_PREFIX}{}", crate::view::state_name(state));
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
pub(crate) fn append(keyspace: KeyspaceId, id: &str, event: &CloudEvent) -> Op {
    Op::Append(Append::new(keyspace, stream(id), vec![event.to_record()]))
}

/// Appends that a saga is stuck. The stream of its subject is the app's, and that of its ends counts them.
pub(crate) fn append_stuck(keyspace: KeyspaceId, id: &str, event: &CloudEvent) -> Op {
    Op::Append(Append::new(keyspace, format!("\0stuck/{id}"), vec![event.to_record()]))
}

/// A saga that has ended, as it was shown then, and how many times it has.
pub(crate) struct EndedSaga {
    pub(crate) view: Box<RawValue>,
    pub(crate) end_count: Revision,
}

/// What a reader needs of what was shown.
#[derive(Deserialize)]
pub(crate) struct EndSummary {
    pub(crate) state: String,
    #[serde(default)]
    #[serde(rename = "why")]
    pub(crate) reason: Option<String>,
    steps: Vec<StepResponse>,
}

#[derive(Deserialize)]
struct StepResponse {
    name: String,
    #[serde(default)]
    #[serde(rename = "answer")]
    response: Option<Box<RawValue>>,
}

impl EndSummary {
    /// What its steps answered: an object by their names.
    pub(crate) fn responses(&self) -> Box<RawValue> {
        let pairs =
            self.steps.iter().filter_map(|step| Some((&step.name, step.response.as_ref()?)));
        let responses: BTreeMap<_, _> = pairs.collect();
        to_raw_value(&responses).expect("texts are keys")
    }
}

/// What it takes to undo a saga that was done.
#[derive(Deserialize)]
struct ArchivedSaga {
    #[serde(rename = "begun_ms")]
    started_ms: u64,
    resumed_ms: Option<u64>,
    input: Box<RawValue>,
    #[serde(default)]
    #[serde(rename = "given")]
    original_input: Option<Box<RawValue>>,
    #[serde(default)]
    #[serde(rename = "above")]
    parent_responses: Option<Box<RawValue>>,
    #[serde(default)]
    subject: Option<Box<str>>,
    steps: Vec<ArchivedStep>,
    definition: Box<RawValue>,
}

#[derive(Deserialize)]
struct ArchivedStep {
    state: StageRepr,
    may_be_done: Option<bool>,
    saga: Option<String>,
    since_ms: u64,
    attempts: u32,
    #[serde(rename = "begun_ms")]
    started_ms: Option<u64>,
    #[serde(rename = "answer")]
    response: Option<Box<RawValue>>,
}

impl EndedSaga {
    /// The saga as it was before it ended.
    pub(crate) fn to_record(&self, id: &str) -> Result<SagaRecord, CorruptValueError> {
        let corrupt = |error: serde_json::Error| CorruptValueError::new(id, &error);
        let archived: ArchivedSaga = serde_json::from_str(self.view.get()).map_err(corrupt)?;
        let definition =
            DefinitionCache::default().get_or_decode(archived.definition).map_err(corrupt)?;
        let (steps, details) = archived
            .steps
            .into_iter()
            .map(|step| {
                let ArchivedStep {
                    state: StageRepr(stage),
                    may_be_done,
                    since_ms,
                    attempts,
                    started_ms,
                    response,
                    saga,
                } = step;
                // Older ends lack the mark.
                let may_be_done =
                    may_be_done.unwrap_or(stage == StepStage::Skipped && started_ms.is_some());
                let restarts = saga.as_deref().map_or(0, id::restarts);
                let details = StepDetails {
                    started_ms,
                    attempts,
                    restarts,
                    response,
                    ..StepDetails::default()
                };
                (StepEntry { stage, since_ms, may_be_done, ..StepEntry::default() }, details)
            })
            .unzip();
        let journal = SagaJournal {
            started_ms: archived.started_ms,
            abort_reason: None,
            is_restored: false,
            resumed_ms: archived.resumed_ms,
            steps,
        };
        let saga = SagaMachine::resume(Arc::clone(&definition.plan), journal);
        let ArchivedSaga { input, original_input, parent_responses, subject, .. } = archived;
        let (refused_reason, start_position, is_marked_stuck) = (None, Position::ZERO, false);
        Ok(SagaRecord {
            definition,
            input,
            original_input,
            parent_responses,
            subject,
            refused_reason,
            start_position,
            is_marked_stuck,
            timebase: None,
            saga,
            details,
        })
    }

    pub(crate) fn summary(&self) -> EndSummary {
        parse_summary(&self.view)
    }
}

/// What a reader needs of what was shown.
pub(crate) fn parse_summary(view: &RawValue) -> EndSummary {
    serde_json::from_str(view.get()).expect("what was shown has all that")
}

/// The end of a saga; `None` when it has none that is kept.
pub(crate) async fn read(
    store: &dyn Store,
    keyspace: KeyspaceId,
    id: &str,
) -> Result<Option<EndedSaga>, Error> {
    let (pick, wait) = (RecordSelector::Last(stream(id).into()), Duration::ZERO);
    let request = RecordsRequest { keyspace, selector: pick, bytes_max: 1, wait };
    let response = store.records(request, Consistency::Linearizable).await?;
    let event = response.records.first().and_then(|record| CloudEvent::from_record(record).ok());
    let view = event.as_ref().and_then(|event| match event.data() {
        EventData::Json(json) => Some(json.clone()),
        _ => None,
    });
    let view = match view {
        None => crate::nested_ends::read(store, keyspace, id).await?,
        view => view,
    };
    Ok(view.map(|view| EndedSaga { view, end_count: response.revision }))
}
