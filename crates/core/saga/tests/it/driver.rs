//! A test driver that can crash at any time, and fake services.

use std::sync::Arc;
use std::time::Duration;

use synod_saga::{
    OperatorDecision, PlanStep, SagaInput, SagaJournal, SagaMachine, SagaOutputs, SagaPlan,
    SagaState, StepDirection, StepKind, StepOutcome, StepRequest, StepStage,
};

/// Creates a step that depends on the steps in `after`.
pub(crate) fn step(after: &[usize]) -> PlanStep {
    PlanStep {
        after: after.to_vec(),
        kind: StepKind::Call,
        can_undo: true,
        is_pivot: false,
        retry_min: Duration::from_millis(200),
        retry_max: Duration::from_secs(30),
    }
}

pub(crate) fn pivot(after: &[usize]) -> PlanStep {
    PlanStep { is_pivot: true, can_undo: false, ..step(after) }
}

pub(crate) fn plan(steps: Vec<PlanStep>) -> Arc<SagaPlan> {
    Arc::new(SagaPlan { deadline: Some(Duration::from_secs(600)), steps })
}

/// The service of one step. As `docs/apps/sagas.md` requires, it is idempotent, and an undo is final.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct FakeStepService {
    pub(crate) is_done: bool,
    pub(crate) is_undone: bool,
    /// The number of requests that had an effect.
    pub(crate) changes: u32,
}

impl FakeStepService {
    pub(crate) fn handle(&mut self, direction: StepDirection) -> StepOutcome {
        match direction {
            StepDirection::Do if self.is_undone => return StepOutcome::Refused,
            StepDirection::Do if self.is_done => {}
            StepDirection::Do => (self.is_done, self.changes) = (true, self.changes + 1),
            StepDirection::Undo if self.is_done => {
                (self.is_done, self.is_undone, self.changes) = (false, true, self.changes + 1);
            }
            StepDirection::Undo => self.is_undone = true,
        }
        StepOutcome::Done
    }
}

/// Drives one saga against fake services.
pub(crate) struct TestDriver {
    pub(crate) now_ms: u64,
    pub(crate) plan: Arc<SagaPlan>,
    pub(crate) stored_journal: SagaJournal,
    pub(crate) saga: SagaMachine,
    /// The requests sent since the last crash that have no response yet.
    pub(crate) in_flight: Vec<StepRequest>,
    pub(crate) services: Vec<FakeStepService>,
}

impl TestDriver {
    pub(crate) fn new(steps: Vec<PlanStep>) -> Self {
        let plan = plan(steps);
        let saga = SagaMachine::new(Arc::clone(&plan), 0);
        let services = vec![FakeStepService::default(); plan.steps.len()];
        let stored = saga.journal().clone();
        let mut this =
            Self { now_ms: 0, plan, stored_journal: stored, saga, in_flight: Vec::new(), services };
        this.input(SagaInput::Timeout);
        this
    }

    /// Applies `input`, stores the journal and sends the requests.
    pub(crate) fn input(&mut self, input: SagaInput) {
        let SagaOutputs { is_changed, requests } = self.saga.step(self.now_ms, input);
        assert_eq!(
            is_changed,
            self.stored_journal != *self.saga.journal(),
            "`is_changed` must match the journal"
        );
        self.stored_journal = self.saga.journal().clone();
        self.in_flight.extend(requests);
    }

    /// Restarts from the stored journal. `input` is applied before the crash, but its effect is not
    /// stored.
    pub(crate) fn crash(&mut self, input: Option<SagaInput>) {
        if let Some(input) = input {
            let _ = self.saga.step(self.now_ms, input);
        }
        self.in_flight.clear();
        self.saga = SagaMachine::resume(Arc::clone(&self.plan), self.stored_journal.clone());
        self.input(SagaInput::Timeout);
    }

    pub(crate) fn respond(&mut self, request: StepRequest, outcome: StepOutcome) {
        self.in_flight.retain(|other| *other != request);
        let StepRequest { step, direction, .. } = request;
        self.input(SagaInput::Response { step, direction, outcome });
    }

    /// Returns the only request in flight.
    pub(crate) fn sole_request(&self) -> StepRequest {
        let [request] = self.in_flight[..] else {
            panic!("expected one request: {:?}", self.in_flight)
        };
        request
    }

    /// Delivers the only request in flight, and its response.
    pub(crate) fn serve(&mut self) {
        let request = self.sole_request();
        let outcome = self.services[request.step].handle(request.direction);
        self.respond(request, outcome);
    }

    /// Advances the clock to the next timer.
    pub(crate) fn sleep(&mut self) {
        self.now_ms = self.now_ms.max(self.saga.next_timeout().expect("a timer is set"));
        self.input(SagaInput::Timeout);
    }

    pub(crate) fn decide(&mut self, decision: OperatorDecision) {
        self.input(SagaInput::Decision(decision));
    }

    pub(crate) fn stages(&self) -> Vec<StepStage> {
        self.saga.journal().steps.iter().map(|entry| entry.stage).collect()
    }

    /// Whether all steps are in effect if the saga is done, and none otherwise.
    pub(crate) fn is_atomic(&self) -> bool {
        let is_done = self.saga.state() == SagaState::Done;
        self.services.iter().all(|service| service.is_done == is_done)
    }
}
