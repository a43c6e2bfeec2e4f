//! The state transitions of a saga.

mod progress;
mod restore;

use std::sync::Arc;
use std::time::Duration;

use crate::journal::STUCK_AFTER_FAILURES;
use crate::plan::millis;
use crate::undo_order::ready_to_undo;
use crate::{AbortReason, PlanStep, SagaJournal, SagaPlan, StepEntry, StepKind, StepStage};

/// The initial interval for polling an unavailable service.
const MIN_POLL_INTERVAL_MS: u64 = 50;
const MAX_POLL_INTERVAL_MS: u64 = 2000;
/// The number of failed polls after which a step is reported as stuck.
const STUCK_AFTER_POLLS: u32 = 12;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SagaInput {
    /// A request completed, or could not be sent.
    Response {
        step: usize,
        direction: StepDirection,
        outcome: StepOutcome,
    },
    Decision(OperatorDecision),
    /// The time returned by [`SagaMachine::next_timeout`] has been reached.
    Timeout,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepDirection {
    Do,
    Undo,
}

/// The outcome of a [`StepRequest`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepOutcome {
    /// The step was left partly done, and needs an operator's decision.
    Abandoned,
    /// The request was not delivered, so it had no effect.
    Unavailable,
    /// The service is still working on the step, and the request must be repeated.
    InProgress {
        retry_after: Option<Duration>,
    },
    Done,
    /// The service refused the request, which had no effect.
    Refused,
    /// Refused, and the service guarantees that no other attempt took effect or will.
    RefusedFinally,
    /// The request may or may not have taken effect.
    Unknown {
        retry_after: Option<Duration>,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperatorDecision {
    /// Ends the saga without doing or undoing any more steps.
    GiveUp,
    /// Retries the step with this index immediately.
    Retry(usize),
    /// Skips the step with this index, or its undo.
    Skip(usize),
    /// Undoes the whole saga.
    Undo,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SagaOutputs {
    /// Whether the journal has changed. If so, the driver must store it before sending any request.
    pub is_changed: bool,
    /// The requests to send. The driver must report an outcome for each.
    pub requests: Vec<StepRequest>,
}

/// A request to do or undo a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StepRequest {
    pub step: usize,
    pub direction: StepDirection,
    /// Counts the attempts of this stage, from 1.
    pub attempt: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SagaState {
    Done,
    /// An operator ended the saga without undoing it.
    GivenUp,
    Running,
    /// The saga needs an operator, or needs a service to recover.
    Stuck,
    Undone,
}

/// The in-memory state of a step, which is lost when the driver restarts.
#[derive(Clone, Copy, Debug, Default)]
struct CallState {
    /// The direction of the request in flight.
    in_flight: Option<StepDirection>,
    /// Whether this driver made all attempts of the current stage, and none was delivered.
    is_undelivered: bool,
    /// Whether this driver made all attempts to do the step, and none had an unknown outcome.
    all_outcomes_known: bool,
    /// Consecutive attempts that found the service unavailable.
    failed_polls: u32,
    next_poll_ms: u64,
}

/// The state machine of one saga.
#[derive(Clone, Debug)]
pub struct SagaMachine {
    plan: Arc<SagaPlan>,
    journal: SagaJournal,
    calls: Box<[CallState]>,
}

impl SagaMachine {
    /// Creates a saga that starts at `now_ms`.
    #[must_use]
    pub fn new(plan: Arc<SagaPlan>, now_ms: u64) -> Self {
        let steps = vec![StepEntry::new(StepStage::Waiting, now_ms); plan.steps.len()];
        let (abort_reason, is_restored, resumed_ms) = (None, false, None);
        Self::resume(
            plan,
            SagaJournal { started_ms: now_ms, abort_reason, is_restored, resumed_ms, steps },
        )
    }

    /// Resumes a saga from its stored journal.
    ///
    /// # Panics
    /// Panics if the journal and the plan have different numbers of steps.
    #[must_use]
    pub fn resume(plan: Arc<SagaPlan>, journal: SagaJournal) -> Self {
        assert_eq!(plan.steps.len(), journal.steps.len(), "each step has an entry");
        let calls = vec![CallState::default(); plan.steps.len()].into();
        Self { plan, journal, calls }
    }

    /// Adopts a journal that another writer stored. Requests in flight are still awaited.
    ///
    /// # Panics
    /// Panics if the journal and the plan have different numbers of steps.
    pub fn replace_journal(&mut self, journal: SagaJournal) {
        assert_eq!(self.plan.steps.len(), journal.steps.len(), "each step has an entry");
        self.journal = journal;
        self.calls.iter_mut().for_each(|call| call.next_poll_ms = 0);
    }

    /// Reapplies a response that the journal passed to [`replace_journal`](Self::replace_journal)
    /// lacks. A request sent since that response stays in flight.
    pub fn replay_response(
        &mut self,
        now_ms: u64,
        step: usize,
        direction: StepDirection,
        outcome: StepOutcome,
    ) {
        let call = self.calls[step];
        // `Unavailable` is stale if a newer request is in flight, because that one may be
        // delivered.
        if outcome != StepOutcome::Unavailable || call.in_flight.is_none() {
            self.on_response(now_ms, step, direction, outcome);
            self.calls[step] = call;
        }
    }

    /// Delays the next poll of a step's unavailable service until `at_ms`, because many sagas may
    /// wait for that service.
    pub fn defer_poll(&mut self, step: usize, at_ms: u64) {
        let call = &mut self.calls[step];
        call.next_poll_ms = call.next_poll_ms.max(at_ms);
    }

    /// Makes the next [`step`](Self::step) poll the step's service, which is available again.
    pub fn poll_now(&mut self, step: usize) {
        self.calls[step].next_poll_ms = 0;
    }

    #[must_use]
    pub fn journal(&self) -> &SagaJournal {
        &self.journal
    }

    /// Applies `input`, advances the saga and returns the work for the driver.
    pub fn step(&mut self, now_ms: u64, input: SagaInput) -> SagaOutputs {
        let before = self.journal.clone();
        self.adjust_for_clock_rewind(now_ms);
        self.apply(now_ms, input);
        if self.journal.is_restored {
            return SagaOutputs { is_changed: self.journal != before, requests: Vec::new() };
        }
        self.advance(now_ms);
        self.roll_back(now_ms);
        let requests = self.issue_due_requests(now_ms);
        SagaOutputs { is_changed: self.journal != before, requests }
    }

    /// Records `input` in the journal without advancing the saga. The driver acts on it when it
    /// reads the journal.
    pub fn apply(&mut self, now_ms: u64, input: SagaInput) {
        match input {
            SagaInput::Response { step, direction, outcome } => {
                self.on_response(now_ms, step, direction, outcome);
            }
            SagaInput::Decision(OperatorDecision::GiveUp) => self.on_give_up(now_ms),
            SagaInput::Decision(OperatorDecision::Retry(step)) => self.on_retry(now_ms, step),
            SagaInput::Decision(OperatorDecision::Skip(step)) => self.on_skip(now_ms, step),
            SagaInput::Decision(OperatorDecision::Undo) if self.can_be_undone() => {
                self.on_undo(now_ms);
            }
            SagaInput::Decision(OperatorDecision::Undo) => self.confirm_refusal(now_ms),
            SagaInput::Timeout => {}
        }
    }

    /// Returns the time of the next timer, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn next_timeout(&self) -> Option<u64> {
        if self.journal.is_restored {
            return None;
        }
        let wakes = (0..self.plan.steps.len()).filter_map(|step| self.wake_at_ms(step));
        let requests = self.pending_requests().map(|(step, _)| self.due_ms(step));
        self.undo_deadline_ms().into_iter().chain(wakes).chain(requests).min()
    }

    /// Returns the deadline, as long as it can still undo the saga.
    #[must_use]
    pub fn undo_deadline_ms(&self) -> Option<u64> {
        self.deadline_ms().filter(|_| self.can_auto_undo() && self.state() != SagaState::Done)
    }

    #[must_use]
    pub fn state(&self) -> SagaState {
        let SagaJournal { abort_reason, steps, .. } = &self.journal;
        let is_over = match abort_reason {
            Some(AbortReason::GivenUp) => return SagaState::GivenUp,
            _ if self.journal.is_restored => return SagaState::Stuck,
            None => steps.iter().all(|entry| entry.stage.is_finished()),
            Some(_) => (0..steps.len()).all(|step| self.is_rolled_back(step)),
        };
        match abort_reason {
            None if is_over => SagaState::Done,
            Some(_) if is_over => SagaState::Undone,
            _ if steps.iter().any(StepEntry::is_stuck) => SagaState::Stuck,
            _ => SagaState::Running,
        }
    }

    /// Whether the saga is moving forward and can still be undone without an operator.
    #[must_use]
    pub fn can_auto_undo(&self) -> bool {
        self.journal.abort_reason.is_none()
            && !self.journal.is_restored
            && self.can_be_undone()
            && !self.is_pivot_in_doubt()
    }

    /// Whether an operator can undo the saga: it is not being undone, and its pivot is known not to
    /// be done. After a restore, the operator decides about a pivot that had not started at the
    /// backup.
    #[must_use]
    pub fn can_be_undone(&self) -> bool {
        let pivot = self.plan.pivot().map(|step| self.journal.steps[step].stage);
        matches!(self.journal.abort_reason, None | Some(AbortReason::GivenUp))
            && matches!(
                pivot,
                None | Some(
                    StepStage::Unknown | StepStage::Ready | StepStage::Refused | StepStage::Waiting
                )
            )
    }

    /// Returns the pivot if it is held because it was refused after an attempt with an unknown
    /// outcome. No request is in flight then, and [`OperatorDecision::Undo`] confirms the refusal.
    #[must_use]
    pub fn unconfirmed_refusal(&self) -> Option<usize> {
        self.plan.pivot().filter(|pivot| {
            self.plan.steps[*pivot].kind == StepKind::Call && self.journal.steps[*pivot].is_held
        })
    }

    /// Whether a request that has not been sent yet is still needed. If not, the driver reports
    /// [`StepOutcome::Unavailable`].
    #[must_use]
    pub fn needs_request(&self, request: StepRequest) -> bool {
        let stage = self.journal.steps[request.step].stage;
        match request.direction {
            StepDirection::Do => stage == StepStage::Running && self.journal.abort_reason.is_none(),
            StepDirection::Undo => stage == StepStage::Undoing,
        }
    }

    /// Whether nothing of a step is left to undo.
    fn is_rolled_back(&self, step: usize) -> bool {
        let stage = self.journal.steps[step].stage;
        let is_done = stage == StepStage::Done && self.plan.steps[step].can_undo;
        stage.is_settled() && !is_done && !self.is_skipped_in_doubt(step)
    }

    /// Whether a skipped step may have had an effect that matters when the saga is undone.
    fn is_skipped_in_doubt(&self, step: usize) -> bool {
        let (spec, entry) = (&self.plan.steps[step], &self.journal.steps[step]);
        entry.may_be_done && (spec.can_undo || spec.kind == StepKind::Call)
    }

    /// Shifts all times back if the clock is behind the journal, so that delays keep their length.
    fn adjust_for_clock_rewind(&mut self, now_ms: u64) {
        let ahead_ms = self.last_progress_ms().saturating_sub(now_ms);
        if ahead_ms > 0 {
            self.shift_times(0i64.saturating_sub_unsigned(ahead_ms));
        }
    }

    /// Shifts all times after the wall clock jumped by `by_ms`.
    pub fn shift_times(&mut self, by_ms: i64) {
        let SagaJournal { started_ms, resumed_ms, steps, .. } = &mut self.journal;
        let times = steps
            .iter_mut()
            .flat_map(|entry| [&mut entry.stage_entered_ms, &mut entry.next_attempt_ms]);
        let polls = self.calls.iter_mut().map(|call| &mut call.next_poll_ms);
        // Zero means that no time is set.
        for time_ms in
            times.chain(polls).chain([started_ms]).chain(resumed_ms).filter(|ms| **ms > 0)
        {
            *time_ms = time_ms.saturating_add_signed(by_ms);
        }
    }

    fn deadline_ms(&self) -> Option<u64> {
        let deadline = self.plan.deadline?;
        let start_ms = self.journal.resumed_ms.unwrap_or(self.journal.started_ms);
        Some(start_ms.saturating_add(millis(deadline)))
    }

    /// Returns the time at which a step's sleep ends or its wait becomes overdue.
    fn wake_at_ms(&self, step: usize) -> Option<u64> {
        let StepEntry { stage, stage_entered_ms: since_ms, is_held, .. } = self.journal.steps[step];
        match self.plan.steps[step].kind {
            _ if stage != StepStage::Running || is_held => None,
            StepKind::Expect(limit) => {
                let start_ms = since_ms.max(self.journal.resumed_ms.unwrap_or(0));
                Some(start_ms.saturating_add(millis(limit)))
            }
            StepKind::Sleep(duration) => Some(since_ms.saturating_add(millis(duration))),
            _ => self.wait_overdue_ms(step),
        }
    }

    fn on_response(
        &mut self,
        now_ms: u64,
        step: usize,
        direction: StepDirection,
        outcome: StepOutcome,
    ) {
        let call = &mut self.calls[step];
        call.in_flight.take_if(|sent| *sent == direction);
        let is_final = outcome == StepOutcome::RefusedFinally;
        call.all_outcomes_known |= is_final && self.plan.steps[step].is_pivot;
        let outcome = if is_final { StepOutcome::Refused } else { outcome };
        if outcome != StepOutcome::Unavailable {
            (call.is_undelivered, call.failed_polls) = (false, 0);
            self.journal.steps[step].is_unavailable = false;
        }
        let is_forward = self.journal.abort_reason.is_none();
        match (self.journal.steps[step].stage, direction, outcome) {
            (StepStage::Running, StepDirection::Do, StepOutcome::Done) => {
                self.enter_stage(now_ms, step, StepStage::Done);
            }
            (StepStage::Running, StepDirection::Do, StepOutcome::Refused) if is_forward => {
                self.on_refused(now_ms, step);
            }
            (StepStage::Running | StepStage::Undoing, StepDirection::Do, StepOutcome::Refused) => {
                self.refuse(now_ms, step);
            }
            (StepStage::Undoing, StepDirection::Undo, StepOutcome::Done) => {
                self.enter_stage(now_ms, step, StepStage::Undone);
            }
            (StepStage::Undoing, StepDirection::Undo, StepOutcome::Refused) => {
                self.journal.steps[step].is_held = true;
            }
            (StepStage::Running, StepDirection::Do, _) if is_forward => {
                self.on_failure(now_ms, step, outcome);
            }
            (StepStage::Undoing, StepDirection::Undo, _) => self.on_failure(now_ms, step, outcome),
            // A decision made the response obsolete, or the step is about to be undone.
            _ => {}
        }
    }

    fn on_refused(&mut self, now_ms: u64, step: usize) {
        let PlanStep { kind, is_pivot, .. } = self.plan.steps[step];
        if self.plan.pivot().is_some_and(|pivot| pivot < step) || self.is_pivot_in_doubt() {
            self.journal.steps[step].is_held = true;
        } else if is_pivot && kind == StepKind::Call && !self.calls[step].all_outcomes_known {
            // The service may refuse because an earlier attempt is still running, or has succeeded.
            self.on_failure(now_ms, step, StepOutcome::Unknown { retry_after: None });
            let entry = &mut self.journal.steps[step];
            entry.is_held = entry.failures >= STUCK_AFTER_FAILURES;
        } else {
            self.refuse(now_ms, step);
            self.journal.abort_reason = Some(AbortReason::Refused(step));
        }
    }

    fn confirm_refusal(&mut self, now_ms: u64) {
        if let Some(pivot) = self.unconfirmed_refusal() {
            self.resume_restored(now_ms);
            self.enter_stage(now_ms, pivot, StepStage::Refused);
            self.journal.abort_reason = Some(AbortReason::Refused(pivot));
        }
    }

    /// Handles a refused step. It needs an undo only if an earlier attempt may have taken effect.
    fn refuse(&mut self, now_ms: u64, step: usize) {
        let PlanStep { kind, can_undo, .. } = self.plan.steps[step];
        let is_certain = kind != StepKind::Call || self.calls[step].all_outcomes_known;
        let stage = match (is_certain, can_undo) {
            (true, _) => StepStage::Refused,
            (false, true) => StepStage::Undoing,
            (false, false) => StepStage::Unknown,
        };
        self.enter_stage(now_ms, step, stage);
    }

    fn on_failure(&mut self, now_ms: u64, step: usize, outcome: StepOutcome) {
        let (spec, entry) = (&self.plan.steps[step], &mut self.journal.steps[step]);
        let (call, seed) = (&mut self.calls[step], self.journal.started_ms);
        match outcome {
            StepOutcome::Abandoned => entry.is_held = true,
            StepOutcome::Unavailable => {
                call.next_poll_ms = now_ms
                    + (MIN_POLL_INTERVAL_MS << call.failed_polls.min(6)).min(MAX_POLL_INTERVAL_MS);
                call.failed_polls += 1;
                entry.is_unavailable |= call.failed_polls >= STUCK_AFTER_POLLS;
                // An undelivered pivot must not keep the saga from being undone.
                if spec.is_pivot && call.is_undelivered {
                    entry.stage = StepStage::Ready;
                }
            }
            StepOutcome::InProgress { retry_after } => {
                entry.next_attempt_ms = now_ms + spec.retry_delay_ms(1, retry_after, seed);
                self.check_progress(now_ms, step);
            }
            StepOutcome::Unknown { retry_after } => {
                call.all_outcomes_known = false;
                entry.failures += 1;
                entry.next_attempt_ms =
                    now_ms + spec.retry_delay_ms(entry.failures, retry_after, seed);
            }
            StepOutcome::Done | StepOutcome::Refused | StepOutcome::RefusedFinally => {
                unreachable!("the outcome is not a failure")
            }
        }
    }

    fn on_give_up(&mut self, now_ms: u64) {
        self.resume_restored(now_ms);
        for step in 0..self.plan.steps.len() {
            match self.journal.steps[step].stage {
                // No request was delivered.
                StepStage::Ready => self.enter_stage(now_ms, step, StepStage::Waiting),
                // Unlike an undo that an operator skipped, an interrupted undo is still
                // outstanding.
                StepStage::Running | StepStage::Undoing => {
                    self.skip(now_ms, step);
                    self.journal.steps[step].may_be_done = true;
                }
                _ => {}
            }
        }
        self.journal.abort_reason = Some(AbortReason::GivenUp);
    }

    fn on_undo(&mut self, now_ms: u64) {
        self.resume_restored(now_ms);
        self.journal.abort_reason = Some(AbortReason::UndoRequested);
    }

    fn on_retry(&mut self, now_ms: u64, step: usize) {
        let entry = &mut self.journal.steps[step];
        if !entry.stage.is_settled() {
            (entry.is_held, entry.failures, entry.next_attempt_ms) = (false, 0, 0);
            self.calls[step].next_poll_ms = 0;
        }
        let was_overdue = std::mem::take(&mut entry.is_overdue);
        if was_overdue || matches!(self.plan.steps[step].kind, StepKind::Expect(_)) {
            entry.stage_entered_ms = now_ms;
        }
    }

    fn on_skip(&mut self, now_ms: u64, step: usize) {
        if !self.journal.steps[step].stage.is_settled() {
            self.skip(now_ms, step);
        }
    }

    fn skip(&mut self, now_ms: u64, step: usize) {
        let may_be_done = self.journal.steps[step].stage == StepStage::Running;
        self.enter_stage(now_ms, step, StepStage::Skipped);
        self.journal.steps[step].may_be_done = may_be_done;
    }

    fn enter_stage(&mut self, now_ms: u64, step: usize, stage: StepStage) {
        self.journal.steps[step] = StepEntry::new(stage, now_ms);
    }

    /// Starts the steps whose dependencies have finished, unless the deadline has passed.
    fn advance(&mut self, now_ms: u64) {
        let is_late = self.deadline_ms().is_some_and(|deadline_ms| deadline_ms <= now_ms);
        if is_late && self.can_auto_undo() && self.state() != SagaState::Done {
            self.journal.abort_reason = Some(AbortReason::DeadlineExceeded);
        }
        if self.journal.abort_reason.is_some() {
            return;
        }
        let is_first_run = self.journal.resumed_ms.is_none();
        for step in 0..self.plan.steps.len() {
            let mut dependencies = self.plan.steps[step].after.iter();
            let is_unblocked =
                dependencies.all(|dependency| self.journal.steps[*dependency].stage.is_finished());
            match self.journal.steps[step].stage {
                StepStage::Waiting if is_unblocked => {
                    self.enter_stage(now_ms, step, StepStage::Running);
                    (self.calls[step].is_undelivered, self.calls[step].all_outcomes_known) =
                        (is_first_run, is_first_run);
                }
                StepStage::Ready if now_ms >= self.calls[step].next_poll_ms => {
                    self.journal.steps[step].stage = StepStage::Running;
                    (self.calls[step].is_undelivered, self.calls[step].all_outcomes_known) =
                        (is_first_run, is_first_run);
                }
                _ => {}
            }
            if self.wake_at_ms(step).is_some_and(|wake_at_ms| wake_at_ms <= now_ms) {
                match self.plan.steps[step].kind {
                    StepKind::Expect(_) => self.journal.steps[step].is_held = true,
                    StepKind::Wait => self.journal.steps[step].is_overdue = true,
                    _ => self.enter_stage(now_ms, step, StepStage::Done),
                }
            }
        }
    }

    /// Schedules an undo for every step that may have taken effect, including skipped steps. A call
    /// in flight is awaited first, so that its undo cannot overtake it.
    fn roll_back(&mut self, now_ms: u64) {
        if matches!(self.journal.abort_reason, None | Some(AbortReason::GivenUp)) {
            return;
        }
        for (step, spec) in self.plan.steps.iter().enumerate() {
            if self.is_skipped_in_doubt(step) {
                self.journal.steps[step] = StepEntry::new(StepStage::Running, now_ms);
            }
            let (call, entry) = (&mut self.calls[step], &mut self.journal.steps[step]);
            let next = match (entry.stage, spec.kind) {
                (StepStage::Running, StepKind::Call) if call.in_flight.is_some() => continue,
                // No request was delivered.
                (StepStage::Running, StepKind::Call) if call.is_undelivered => StepStage::Waiting,
                (StepStage::Done | StepStage::Running, _) if spec.can_undo => StepStage::Undoing,
                (StepStage::Running, StepKind::Call) => StepStage::Unknown,
                (StepStage::Running | StepStage::Ready, _) => StepStage::Waiting,
                _ => continue,
            };
            call.in_flight = None;
            *entry = StepEntry::new(next, now_ms);
        }
    }

    /// Returns the steps that need a request, whether or not it is due yet.
    fn pending_requests(&self) -> impl Iterator<Item = (usize, StepDirection)> {
        let is_forward = self.journal.abort_reason.is_none();
        let is_settled = |step: usize| self.journal.steps[step].stage.is_settled();
        let can_start_undo =
            if is_forward { Vec::new() } else { ready_to_undo(&self.plan, is_settled) };
        (0..self.plan.steps.len()).filter_map(move |step| {
            let StepEntry { stage, is_held, .. } = self.journal.steps[step];
            let sleeps = matches!(self.plan.steps[step].kind, StepKind::Sleep(_));
            match stage {
                _ if is_held || self.calls[step].in_flight.is_some() => None,
                StepStage::Running | StepStage::Ready if is_forward && !sleeps => {
                    Some((step, StepDirection::Do))
                }
                StepStage::Undoing if can_start_undo[step] => Some((step, StepDirection::Undo)),
                _ => None,
            }
        })
    }

    fn due_ms(&self, step: usize) -> u64 {
        self.journal.steps[step].next_attempt_ms.max(self.calls[step].next_poll_ms)
    }

    fn issue_due_requests(&mut self, now_ms: u64) -> Vec<StepRequest> {
        let due = self.pending_requests().filter(|(step, _)| self.due_ms(*step) <= now_ms);
        let attempt = |step: usize| self.journal.steps[step].failures + 1;
        let requests: Vec<_> = due
            .map(|(step, direction)| StepRequest { step, direction, attempt: attempt(step) })
            .collect();
        requests
            .iter()
            .for_each(|request| self.calls[request.step].in_flight = Some(request.direction));
        requests
    }
}
