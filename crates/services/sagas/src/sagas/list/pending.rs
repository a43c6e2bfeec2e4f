//! Summaries of an app's unfinished sagas, and of the events that have yet to start one.

use std::collections::{BTreeMap, BTreeSet};

use synod_saga::{SagaState, StepStage};
use synod_spec::{SagaAction, SagaStep};
use synod_store::{BoxFuture, Consistency, KeyRange, KeyspaceId, RangeRequest};

use crate::error::SagaError;
use crate::record::{SAGAS_PREFIX, STUCK_PREFIX, SagaRecord};
use crate::running_pages::RunningPages;
use crate::sagas::Sagas;
use crate::trigger_consumer::{backlog, checkpoint};

/// The numbers of an app's unfinished sagas, including nested ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SagaCounts {
    /// Unfinished sagas that are not stuck.
    pub running: u64,
    pub stuck: u64,
    /// Whether events wait to start their sagas because the app's keyspace is full.
    pub are_starts_paused: bool,
}

/// An unfinished saga.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunningSaga {
    pub id: String,
    /// The name of its definition.
    pub saga: String,
    pub is_stuck: bool,
    /// The services that it may still call, to finish or to be undone.
    pub services: BTreeSet<String>,
}

/// Acknowledged events that have yet to start their sagas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TriggerBacklog {
    /// The number of events, by saga name. No count is zero.
    pub events: BTreeMap<String, u64>,
    /// The services that those sagas call, by saga name.
    pub services: BTreeMap<String, BTreeSet<String>>,
    /// Whether the backlog was too long to read, so that the counts are lower bounds.
    pub is_partial: bool,
}

impl Sagas {
    /// Counts the unfinished sagas without reading them.
    ///
    /// # Errors
    /// Fails if the store fails.
    pub async fn counts(&self, keyspace: KeyspaceId) -> Result<SagaCounts, SagaError> {
        let count = |prefix: &str| {
            let mut request = RangeRequest::new(keyspace, KeyRange::prefix(prefix));
            request.count_only = true;
            self.store.range(request, Consistency::Linearizable)
        };
        let all = count(SAGAS_PREFIX).await?.count as u64;
        let stuck = count(STUCK_PREFIX).await?.count as u64;
        let are_starts_paused = checkpoint::load(&*self.store, keyspace).await?.triggers.is_paused;
        Ok(SagaCounts { running: all.saturating_sub(stuck), stuck, are_starts_paused })
    }

    /// Reads all unfinished sagas, in the order of their ids.
    ///
    /// # Errors
    /// Fails if the store fails.
    pub fn running(
        &self,
        keyspace: KeyspaceId,
    ) -> BoxFuture<'_, Result<Vec<RunningSaga>, SagaError>> {
        Box::pin(async move {
            let (mut pages, mut sagas) =
                (RunningPages::read(&*self.store, keyspace).await?, Vec::new());
            while let Some(page) = pages.next().await {
                sagas.extend(page.into_iter().map(|(id, record)| RunningSaga {
                    id,
                    saga: record.definition.spec.name.clone(),
                    is_stuck: record.machine.state() == SagaState::Stuck,
                    services: needed_services(&record),
                }));
            }
            Ok(sagas)
        })
    }

    /// Counts the events that have yet to start their sagas. Reads a bounded number of bytes.
    ///
    /// # Errors
    /// Fails if the store fails.
    pub fn backlog(
        &self,
        keyspace: KeyspaceId,
    ) -> BoxFuture<'_, Result<TriggerBacklog, SagaError>> {
        Box::pin(async move {
            let (sagas, is_partial) = backlog::count(&*self.store, keyspace).await?;
            let mut summary = TriggerBacklog { is_partial, ..TriggerBacklog::default() };
            for (definition, count) in sagas {
                let (spec, nested) = (&definition.spec, &definition.nested);
                *summary.events.entry(spec.name.clone()).or_default() += count;
                let steps = nested.values().chain([spec]).flat_map(|saga| &saga.steps);
                let services = steps.flat_map(|step| services(step, true, true));
                summary.services.entry(spec.name.clone()).or_default().extend(services);
            }
            Ok(summary)
        })
    }

    /// Activates the saga triggers (`on`) of the app's stored manifest for all events published
    /// from now on.
    ///
    /// # Errors
    /// Fails if the store fails.
    pub async fn sync_triggers(&self, app: &str, keyspace: KeyspaceId) -> Result<(), SagaError> {
        checkpoint::sync(&self.store, app, keyspace).await.map(drop)
    }
}

fn needed_services(record: &SagaRecord) -> BTreeSet<String> {
    let (definition, journal) = (&record.definition, record.machine.journal());
    let is_past_pivot =
        definition.plan.pivot().is_some_and(|pivot| journal.steps[pivot].stage == StepStage::Done);
    let mut needed = BTreeSet::new();
    for (step, entry) in definition.spec.steps.iter().zip(&journal.steps) {
        let is_ahead = matches!(entry.stage, StepStage::Waiting | StepStage::Ready);
        let may_call =
            entry.stage == StepStage::Running || is_ahead && journal.abort_reason.is_none();
        let has_effect =
            matches!(entry.stage, StepStage::Done | StepStage::Undoing) || entry.may_be_done;
        let may_undo = !is_past_pivot && (may_call || has_effect);
        let (mut remaining, mut seen) = (vec![step], BTreeSet::new());
        while let Some(step) = remaining.pop() {
            needed.extend(services(step, may_call, may_undo));
            if let SagaAction::Saga(name) = &step.action
                && let Some(nested) = definition.nested.get(name)
                && seen.insert(name)
            {
                remaining.extend(&nested.steps);
            }
        }
    }
    needed
}

fn services(step: &SagaStep, may_call: bool, may_undo: bool) -> impl Iterator<Item = String> {
    let call = match &step.action {
        SagaAction::Call(to) if may_call => Some(to),
        _ => None,
    };
    call.into_iter().chain(step.undo.as_ref().filter(|_| may_undo)).map(|to| to.service.clone())
}
