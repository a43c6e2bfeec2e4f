//! The state of one saga.

mod progress;
mod restore;

use std::sync::Arc;
use std::time::Duration;

use crate::journal::STUCK_AFTER;
use crate::plan::millis;
use crate::undo_order::ready_to_undo;
use crate::{AbortReason, PlanStep, SagaJournal, SagaPlan, StepEntry, StepKind, StepStage};

/// The first pause when nobody is there to be asked, and the longest.
const MIN_POLL_INTERVAL_MS: u64 = 50;
const MAX_POLL_INTERVAL_MS: u64 = 2000;
/// After so many looks that is shown to people.
const STUCK_AFTER_POLLS: u32 = 12;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SagaInput {
    /// Whoever was asked answered, or could not be asked.
    Response {
        step: usize,
        direction: StepDirection,
        outcome: StepOutcome,
    },
    Decision(OperatorDecision),
    /// The [time](Saga::next_timeout) has come.
    Timeout,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepDirection {
    Do,
    Undo,
}

/// What came of asking somebody.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepOutcome {
    /// They left it half done, and only a person can say how it goes on.
    Abandoned,
    /// Nobody was there. So nothing was done.
    Unavailable,
    /// They are at it, and want to be asked again.
    InProgress {
        /// How long they want to be left alone.
        retry_after: Option<Duration>,
    },
    Done,
    /// They never will, and nothing was done.
    Refused,
    /// Refused, and the service guarantees that no other attempt took effect or will.
    RefusedFinally,
    /// It may be done or not.
    Unknown {
        /// How long they want to be left alone.
        retry_after: Option<Duration>,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperatorDecision {
    /// It ends as it is: nothing more is done or undone.
    GiveUp,
    /// What failed is tried again, now.
    Retry(usize),
    /// What was to be done or undone need not be.
    Skip(usize),
    /// All is undone.
    Undo,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SagaOutputs {
    /// Whether the journal has changed. Then it is stored before anybody is asked.
    pub is_changed: bool,
    /// Whom to ask. Each is to be answered.
    pub requests: Vec<StepRequest>,
}

/// Somebody to be asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StepRequest {
    pub step: usize,
    pub direction: StepDirection,
    /// Counts the attempts of this stage, from 1.
    pub attempt: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SagaState {
    /// All is done.
    Done,
    /// It ended as it was, since somebody wanted that.
    GivenUp,
    /// It goes on by itself.
    Running,
    /// It needs a person, or a service that works again.
    Stuck,
    /// All is undone.
    Undone,
}

/// What is known of a step while its driver lives.
#[derive(Clone, Copy, Debug, Default)]
struct CallState {
    /// Somebody was asked for this, and has not answered.
    in_flight: Option<StepDirection>,
    /// All that were asked in this stage were asked by this driver, and nobody was there.
    is_undelivered: bool,
    /// All that were asked to do it were asked by this driver, and said whether it was done.
    is_certain: bool,
    /// How often in a row nobody was there, and when to look again.
    failed_polls: u32,
    next_poll_ms: u64,
}

#[derive(Clone, Debug)]
pub struct SagaMachine {
    plan: Arc<SagaPlan>,
    journal: SagaJournal,
    calls: Box<[CallState]>,
}

impl SagaMachine {
    /// One that begins now.
    #[must_use]
    pub fn new(plan: Arc<SagaPlan>, now_ms: u64) -> Self {
        let steps = vec![StepEntry::new(StepStage::Waiting, now_ms); plan.steps.len()];
        let (abort_reason, is_restored, resumed_ms) = (None, false, None);
        Self::resume(
            plan,
            SagaJournal { started_ms: now_ms, abort_reason, is_restored, resumed_ms, steps },
        )
    }

    /// One that goes on from its journal.
    ///
    /// # Panics
    /// When the journal is of another plan.
    #[must_use]
    pub fn resume(plan: Arc<SagaPlan>, journal: SagaJournal) -> Self {
        assert_eq!(plan.steps.len(), journal.steps.len(), "each step has an entry");
        let calls = vec![CallState::default(); plan.steps.len()].into();
        Self { plan, journal, calls }
    }

    /// Goes on from a journal that somebody else has written. Who was asked still answers.
    ///
    /// # Panics
    /// When the journal is of another plan.
    pub fn replace_journal(&mut self, journal: SagaJournal) {
        assert_eq!(self.plan.steps.len(), journal.steps.len(), "each step has an entry");
        self.journal = journal;
        self.calls.iter_mut().for_each(|call| call.next_poll_ms = 0);
    }

    /// Takes note again of an answer that the journal which is [followed](Self::follow) lacks. Whoever was asked since
    /// that answer is still waited for.
    pub fn replay_response(
        &mut self,
        now_ms: u64,
        step: usize,
        direction: StepDirection,
        outcome: StepOutcome,
    ) {
        let call = self.calls[step];
        // Somebody may be there by now.
        if outcome != StepOutcome::Unavailable || call.in_flight.is_none() {
            self.on_response(now_ms, step, direction, outcome);
            self.calls[step] = call;
        }
    }

    /// Looks whether somebody is there for a step no sooner than then: many sagas may wait for the same service.
    pub fn defer_poll(&mut self, step: usize, at_ms: u64) {
        let call = &mut self.calls[step];
        call.next_poll_ms = call.next_poll_ms.max(at_ms);
    }

    /// Looks at the next [`step`](Self::step): somebody is there again.
    pub fn poll_now(&mut self, step: usize) {
        self.calls[step].next_poll_ms = 0;
    }

    /// What is to be stored.
    #[must_use]
    pub fn journal(&self) -> &SagaJournal {
        &self.journal
    }

    /// Takes note of `input`, and says what is to be done now.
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

    /// Takes note of `input` for somebody else, who drives the saga and finds it in the journal.
    pub fn apply(&mut self, now_ms: u64, input: SagaInput) {
        match input {
            SagaInput::Response { step, direction, outcome } => {
                self.on_response(now_ms, step, direction, outcome)
            }
            SagaInput::Decision(OperatorDecision::GiveUp) => self.on_give_up(now_ms),
            SagaInput::Decision(OperatorDecision::Retry(step)) => self.on_retry(now_ms, step),
            SagaInput::Decision(OperatorDecision::Skip(step)) => self.on_skip(now_ms, step),
            SagaInput::Decision(OperatorDecision::Undo) if self.can_be_undone() => {
                self.on_undo(now_ms)
            }
            SagaInput::Decision(OperatorDecision::Undo) => self.confirm_refusal(now_ms),
            SagaInput::Timeout => {}
        }
    }

    /// When something is due that waits for nothing but time, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn next_timeout(&self) -> Option<u64> {
        if self.journal.is_restored {
            return None;
        }
        let wakes = (0..self.plan.steps.len()).filter_map(|step| self.wake_at_ms(step));
        let requests = self.pending_requests().map(|(step, _)| self.due_ms(step));
        self.undo_deadline_ms().into_iter().chain(wakes).chain(requests).min()
    }

    /// When its deadline has it undone, while that can happen.
    #[must_use]
    pub fn undo_deadline_ms(&self) -> Option<u64> {
        self.deadline_ms().filter(|_| self.can_auto_undo() && self.state() != SagaState::Done)
    }

    /// How it stands.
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

    /// Whether it goes forward, and all can still be undone.
    #[must_use]
    pub fn can_auto_undo(&self) -> bool {
        self.journal.abort_reason.is_none()
            && !self.journal.is_restored
            && self.can_be_undone()
            && !self.is_pivot_in_doubt()
    }

    /// Whether a person can have it undone: it is not being undone, and its pivot is known not to be done.
    /// After a restore, the operator decides about a pivot that had not started at the backup.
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

    /// Returns the pivot if it is held because it was refused after an attempt with an unknown outcome. No request is
    /// in flight then, and [`OperatorDecision::Undo`] confirms the refusal.
    #[must_use]
    pub fn unconfirmed_refusal(&self) -> Option<usize> {
        self.plan.pivot().filter(|pivot| {
            self.plan.steps[*pivot].kind == StepKind::Call && self.journal.steps[*pivot].is_held
        })
    }

    /// Whether a request that has not been sent yet is still needed. If not, the driver reports [`StepOutcome::Unavailable`].
    #[must_use]
    pub fn needs(&self, request: StepRequest) -> bool {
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

    /// Whether a step was skipped that may have been done, and that undoing the saga is about.
    fn is_skipped_in_doubt(&self, step: usize) -> bool {
        let (spec, entry) = (&self.plan.steps[step], &self.journal.steps[step]);
        entry.may_be_done && (spec.can_undo || spec.kind == StepKind::Call)
    }

    /// Moves all times by as much as the clock was set back since the journal was written. So pauses stay as long as they
    /// are.
    fn adjust_for_clock_rewind(&mut self, now_ms: u64) {
        let ahead_ms = self.last_progress_ms().saturating_sub(now_ms);
        if ahead_ms > 0 {
            self.shift(0i64.saturating_sub_unsigned(ahead_ms));
        }
    }

    /// Moves all times, after the wall clock was set by as much.
    pub fn shift(&mut self, by_ms: i64) {
        let SagaJournal { started_ms, resumed_ms, steps, .. } = &mut self.journal;
        let times = steps.iter_mut().flat_map(|entry| [&mut entry.since_ms, &mut entry.next_ms]);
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

    /// When a step has slept enough, or what it expects is late.
    fn wake_at_ms(&self, step: usize) -> Option<u64> {
        let StepEntry { stage, since_ms, is_held, .. } = self.journal.steps[step];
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
        call.is_certain |= is_final && self.plan.steps[step].is_pivot;
        let outcome = if is_final { StepOutcome::Refused } else { outcome };
        if outcome != StepOutcome::Unavailable {
            (call.is_undelivered, call.failed_polls) = (false, 0);
            self.journal.steps[step].is_unavailable = false;
        }
        let is_forward = self.journal.abort_reason.is_none();
        match (self.journal.steps[step].stage, direction, outcome) {
            (StepStage::Running, StepDirection::Do, StepOutcome::Done) => {
                self.enter(now_ms, step, StepStage::Done)
            }
            (StepStage::Running, StepDirection::Do, StepOutcome::Refused) if is_forward => {
                self.on_refused(now_ms, step)
            }
            (StepStage::Running | StepStage::Undoing, StepDirection::Do, StepOutcome::Refused) => {
                self.refuse(now_ms, step)
            }
            (StepStage::Undoing, StepDirection::Undo, StepOutcome::Done) => {
                self.enter(now_ms, step, StepStage::Undone)
            }
            (StepStage::Undoing, StepDirection::Undo, StepOutcome::Refused) => {
                self.journal.steps[step].is_held = true;
            }
            (StepStage::Running, StepDirection::Do, _) if is_forward => {
                self.on_failure(now_ms, step, outcome)
            }
            (StepStage::Undoing, StepDirection::Undo, _) => self.on_failure(now_ms, step, outcome),
            // Somebody has decided meanwhile, or it is about to be undone.
            _ => {}
        }
    }

    fn on_refused(&mut self, now_ms: u64, step: usize) {
        let PlanStep { kind, is_pivot, .. } = self.plan.steps[step];
        if self.plan.pivot().is_some_and(|pivot| pivot < step) || self.is_pivot_in_doubt() {
            self.journal.steps[step].is_held = true;
        } else if is_pivot && kind == StepKind::Call && !self.calls[step].is_certain {
            // The service may refuse because an earlier attempt is still running, or has succeeded.
            self.on_failure(now_ms, step, StepOutcome::Unknown { retry_after: None });
            let entry = &mut self.journal.steps[step];
            entry.is_held = entry.failures >= STUCK_AFTER;
        } else {
            self.refuse(now_ms, step);
            self.journal.abort_reason = Some(AbortReason::Refused(step));
        }
    }

    fn confirm_refusal(&mut self, now_ms: u64) {
        if let Some(pivot) = self.unconfirmed_refusal() {
            self.resume_restored(now_ms);
            self.enter(now_ms, pivot, StepStage::Refused);
            self.journal.abort_reason = Some(AbortReason::Refused(pivot));
        }
    }

    /// What is not done need not be undone. But an earlier attempt may have done it.
    fn refuse(&mut self, now_ms: u64, step: usize) {
        let PlanStep { kind, can_undo, .. } = self.plan.steps[step];
        let is_certain = kind != StepKind::Call || self.calls[step].is_certain;
        let stage = match (is_certain, can_undo) {
            (true, _) => StepStage::Refused,
            (false, true) => StepStage::Undoing,
            (false, false) => StepStage::Unknown,
        };
        self.enter(now_ms, step, stage);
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
                // So nothing keeps the saga from being undone.
                if spec.is_pivot && call.is_undelivered {
                    entry.stage = StepStage::Ready;
                }
            }
            StepOutcome::InProgress { retry_after } => {
                entry.next_ms = now_ms + spec.retry_delay_ms(1, retry_after, seed);
                self.check_progress(now_ms, step);
            }
            StepOutcome::Unknown { retry_after } => {
                call.is_certain = false;
                entry.failures += 1;
                entry.next_ms = now_ms + spec.retry_delay_ms(entry.failures, retry_after, seed);
            }
            StepOutcome::Done | StepOutcome::Refused | StepOutcome::RefusedFinally => {
                unreachable!("these are no failures")
            }
        }
    }

    fn on_give_up(&mut self, now_ms: u64) {
        self.resume_restored(now_ms);
        for step in 0..self.plan.steps.len() {
            match self.journal.steps[step].stage {
                // Nobody was asked.
                StepStage::Ready => self.enter(now_ms, step, StepStage::Waiting),
                // Unlike an undo that a person skips, nobody has seen to this one.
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
            (entry.is_held, entry.failures, entry.next_ms) = (false, 0, 0);
            self.calls[step].next_poll_ms = 0;
        }
        let was_overdue = std::mem::take(&mut entry.is_overdue);
        if was_overdue || matches!(self.plan.steps[step].kind, StepKind::Expect(_)) {
            entry.since_ms = now_ms;
        }
    }

    fn on_skip(&mut self, now_ms: u64, step: usize) {
        if !self.journal.steps[step].stage.is_settled() {
            self.skip(now_ms, step);
        }
    }

    fn skip(&mut self, now_ms: u64, step: usize) {
        let may_be_done = self.journal.steps[step].stage == StepStage::Running;
        self.enter(now_ms, step, StepStage::Skipped);
        self.journal.steps[step].may_be_done = may_be_done;
    }

    fn enter(&mut self, now_ms: u64, step: usize, stage: StepStage) {
        self.journal.steps[step] = StepEntry::new(stage, now_ms);
    }

    /// Begins what can begin, unless it is too late.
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
                    self.enter(now_ms, step, StepStage::Running);
                    (self.calls[step].is_undelivered, self.calls[step].is_certain) =
                        (is_first_run, is_first_run);
                }
                StepStage::Ready if now_ms >= self.calls[step].next_poll_ms => {
                    self.journal.steps[step].stage = StepStage::Running;
                    (self.calls[step].is_undelivered, self.calls[step].is_certain) =
                        (is_first_run, is_first_run);
                }
                _ => {}
            }
            if self.wake_at_ms(step).is_some_and(|wake_at_ms| wake_at_ms <= now_ms) {
                match self.plan.steps[step].kind {
                    StepKind::Expect(_) => self.journal.steps[step].is_held = true,
                    StepKind::Wait => self.journal.steps[step].is_overdue = true,
                    _ => self.enter(now_ms, step, StepStage::Done),
                }
            }
        }
    }

    /// Has everything undone that was done, or may have been, also when somebody skipped it since. Whoever is at work on a
    /// step is heard out first: nobody undoes what is being done.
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
                // Nobody was there to be asked.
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

    /// Who can be asked for what, apart from the time.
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
        self.journal.steps[step].next_ms.max(self.calls[step].next_poll_ms)
    }

    fn issue_due_requests(&mut self, now_ms: u64) -> Vec<StepRequest> {
        let due = self.pending_requests().filter(|(step, _)| self.due_ms(*step) <= now_ms);
        let attempt = |step: usize| self.journal.steps[step].failures + 1;
        let request: Vec<_> = due
            .map(|(step, direction)| StepRequest { step, direction, attempt: attempt(step) })
            .collect();
        request
            .iter()
            .for_each(|request| self.calls[request.step].in_flight = Some(request.direction));
        request
    }
}
