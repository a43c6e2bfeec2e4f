//! A driver that may die at any moment, and services that keep accounts.

use std::sync::Arc;
use std::time::Duration;

use synod_saga::{
    OperatorDecision, PlanStep, SagaInput, SagaJournal, SagaMachine, SagaOutputs, SagaPlan,
    SagaState, StepDirection, StepKind, StepOutcome, StepRequest, StepStage,
};

/// A step that follows those `after`.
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

/// What a service did for one step. It knows a request again, and what was undone stays so: the few lines that
/// `docs/sagas.md` asks of services.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct FakeStepService {
    pub(crate) is_done: bool,
    pub(crate) is_undone: bool,
    /// How often something really changed.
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

/// One saga with its driver and services.
pub(crate) struct TestDriver {
    pub(crate) now_ms: u64,
    pub(crate) plan: Arc<SagaPlan>,
    pub(crate) stored: SagaJournal,
    pub(crate) saga: SagaMachine,
    /// What the present driver has asked, and nobody has answered.
    pub(crate) in_flight: Vec<StepRequest>,
    pub(crate) services: Vec<FakeStepService>,
}

impl TestDriver {
    pub(crate) fn new(steps: Vec<PlanStep>) -> Self {
        let plan = plan(steps);
        let saga = SagaMachine::new(Arc::clone(&plan), 0);
        let services = vec![FakeStepService::default(); plan.steps.len()];
        let stored = saga.journal().clone();
        let mut this = Self { now_ms: 0, plan, stored, saga, in_flight: Vec::new(), services };
        this.input(SagaInput::Timeout);
        this
    }

    /// The driver stores what has changed, and then asks.
    pub(crate) fn input(&mut self, input: SagaInput) {
        let SagaOutputs { is_changed, requests } = self.saga.step(self.now_ms, input);
        assert_eq!(is_changed, self.stored != *self.saga.journal(), "a change is told");
        self.stored = self.saga.journal().clone();
        self.in_flight.extend(requests);
    }

    /// The driver dies, before it has stored what `input` changes if there is one, and another one goes on.
    pub(crate) fn crash(&mut self, input: Option<SagaInput>) {
        if let Some(input) = input {
            let _ = self.saga.step(self.now_ms, input);
        }
        self.in_flight.clear();
        self.saga = SagaMachine::resume(Arc::clone(&self.plan), self.stored.clone());
        self.input(SagaInput::Timeout);
    }

    pub(crate) fn respond(&mut self, request: StepRequest, outcome: StepOutcome) {
        self.in_flight.retain(|other| *other != request);
        let StepRequest { step, direction, .. } = request;
        self.input(SagaInput::Response { step, direction, outcome });
    }

    /// The only one who is asked now.
    pub(crate) fn sole_request(&self) -> StepRequest {
        let [request] = self.in_flight[..] else { panic!("one is asked: {:?}", self.in_flight) };
        request
    }

    /// The step that is asked for does what it is asked, and says so.
    pub(crate) fn serve(&mut self) {
        let request = self.sole_request();
        let outcome = self.services[request.step].handle(request.direction);
        self.respond(request, outcome);
    }

    /// Time passes until something is due.
    pub(crate) fn sleep(&mut self) {
        self.now_ms = self.now_ms.max(self.saga.next_timeout().expect("something will be due"));
        self.input(SagaInput::Timeout);
    }

    pub(crate) fn decide(&mut self, decision: OperatorDecision) {
        self.input(SagaInput::Decision(decision));
    }

    pub(crate) fn stages(&self) -> Vec<StepStage> {
        self.saga.journal().steps.iter().map(|entry| entry.stage).collect()
    }

    /// Every step took effect, or none.
    pub(crate) fn is_atomic(&self) -> bool {
        let is_done = self.saga.state() == SagaState::Done;
        self.services.iter().all(|service| service.is_done == is_done)
    }
}
