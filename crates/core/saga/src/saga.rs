//! The state of one saga.

mod progress;
mod restore;

use std::sync::Arc;
use std::time::Duration;

use crate::journal::STUCK_AFTER;
use crate::order::free;
use crate::plan::millis;
use crate::{Entry, Journal, Kind, Plan, Stage, Step, Turn};

/// The first pause when nobody is there to be asked, and the longest.
const AWAY_MIN_MS: u64 = 50;
const AWAY_MAX_MS: u64 = 2000;
/// After so many looks that is shown to people.
const AWAYS_MAX: u32 = 12;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Input {
    /// Whoever was asked answered, or could not be asked.
    Answered {
        step: usize,
        way: Way,
        outcome: Outcome,
    },
    Decided(Decision),
    /// The [time](Saga::next_timeout) has come.
    Timeout,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    Do,
    Undo,
}

/// What came of asking somebody.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// They left it half done, and only a person can say how it goes on.
    Abandoned,
    /// Nobody was there. So nothing was done.
    Away,
    /// They are at it, and want to be asked again.
    Busy {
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
pub enum Decision {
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
pub struct Outputs {
    /// Whether the journal has changed. Then it is stored before anybody is asked.
    pub is_changed: bool,
    /// Whom to ask. Each is to be answered.
    pub ask: Vec<Ask>,
}

/// Somebody to be asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ask {
    pub step: usize,
    pub way: Way,
    /// Counts the attempts of this stage, from 1.
    pub attempt: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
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
struct Call {
    /// Somebody was asked for this, and has not answered.
    asked: Option<Way>,
    /// All that were asked in this stage were asked by this driver, and nobody was there.
    is_unheard: bool,
    /// All that were asked to do it were asked by this driver, and said whether it was done.
    is_certain: bool,
    /// How often in a row nobody was there, and when to look again.
    aways: u32,
    looks_ms: u64,
}

#[derive(Clone, Debug)]
pub struct Saga {
    plan: Arc<Plan>,
    journal: Journal,
    calls: Box<[Call]>,
}

impl Saga {
    /// One that begins now.
    #[must_use]
    pub fn new(plan: Arc<Plan>, now_ms: u64) -> Self {
        let steps = vec![Entry::begin(Stage::Waiting, now_ms); plan.steps.len()];
        let (turned, is_restored, resumed_ms) = (None, false, None);
        Self::resume(plan, Journal { begun_ms: now_ms, turned, is_restored, resumed_ms, steps })
    }

    /// One that goes on from its journal.
    ///
    /// # Panics
    /// When the journal is of another plan.
    #[must_use]
    pub fn resume(plan: Arc<Plan>, journal: Journal) -> Self {
        assert_eq!(plan.steps.len(), journal.steps.len(), "each step has an entry");
        let calls = vec![Call::default(); plan.steps.len()].into();
        Self { plan, journal, calls }
    }

    /// Goes on from a journal that somebody else has written. Who was asked still answers.
    ///
    /// # Panics
    /// When the journal is of another plan.
    pub fn follow(&mut self, journal: Journal) {
        assert_eq!(self.plan.steps.len(), journal.steps.len(), "each step has an entry");
        self.journal = journal;
        self.calls.iter_mut().for_each(|call| call.looks_ms = 0);
    }

    /// Takes note again of an answer that the journal which is [followed](Self::follow) lacks. Whoever was asked since
    /// that answer is still waited for.
    pub fn recall(&mut self, now_ms: u64, step: usize, way: Way, outcome: Outcome) {
        let call = self.calls[step];
        // Somebody may be there by now.
        if outcome != Outcome::Away || call.asked.is_none() {
            self.on_answer(now_ms, step, way, outcome);
            self.calls[step] = call;
        }
    }

    /// Looks whether somebody is there for a step no sooner than then: many sagas may wait for the same service.
    pub fn look_later(&mut self, step: usize, at_ms: u64) {
        let call = &mut self.calls[step];
        call.looks_ms = call.looks_ms.max(at_ms);
    }

    /// Looks at the next [`step`](Self::step): somebody is there again.
    pub fn look_now(&mut self, step: usize) {
        self.calls[step].looks_ms = 0;
    }

    /// What is to be stored.
    #[must_use]
    pub fn journal(&self) -> &Journal {
        &self.journal
    }

    /// Takes note of `input`, and says what is to be done now.
    pub fn step(&mut self, now_ms: u64, input: Input) -> Outputs {
        let before = self.journal.clone();
        self.keep_time(now_ms);
        self.note(now_ms, input);
        if self.journal.is_restored {
            return Outputs { is_changed: self.journal != before, ask: Vec::new() };
        }
        self.go_on(now_ms);
        self.go_back(now_ms);
        let ask = self.ask(now_ms);
        Outputs { is_changed: self.journal != before, ask }
    }

    /// Takes note of `input` for somebody else, who drives the saga and finds it in the journal.
    pub fn note(&mut self, now_ms: u64, input: Input) {
        match input {
            Input::Answered { step, way, outcome } => self.on_answer(now_ms, step, way, outcome),
            Input::Decided(Decision::GiveUp) => self.on_give_up(now_ms),
            Input::Decided(Decision::Retry(step)) => self.on_retry(now_ms, step),
            Input::Decided(Decision::Skip(step)) => self.on_skip(now_ms, step),
            Input::Decided(Decision::Undo) if self.can_be_undone() => self.on_undo(now_ms),
            Input::Decided(Decision::Undo) => self.confirm_refusal(now_ms),
            Input::Timeout => {}
        }
    }

    /// When something is due that waits for nothing but time, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn next_timeout(&self) -> Option<u64> {
        if self.journal.is_restored {
            return None;
        }
        let wakes = (0..self.plan.steps.len()).filter_map(|step| self.wakes_ms(step));
        let asks = self.askable().map(|(step, _)| self.due_ms(step));
        self.turns_ms().into_iter().chain(wakes).chain(asks).min()
    }

    /// When its deadline has it undone, while that can happen.
    #[must_use]
    pub fn turns_ms(&self) -> Option<u64> {
        self.deadline_ms().filter(|_| self.can_return() && self.state() != State::Done)
    }

    /// How it stands.
    #[must_use]
    pub fn state(&self) -> State {
        let Journal { turned, steps, .. } = &self.journal;
        let is_over = match turned {
            Some(Turn::GivenUp) => return State::GivenUp,
            _ if self.journal.is_restored => return State::Stuck,
            None => steps.iter().all(|entry| entry.stage.is_finished()),
            Some(_) => (0..steps.len()).all(|step| self.is_back(step)),
        };
        match turned {
            None if is_over => State::Done,
            Some(_) if is_over => State::Undone,
            _ if steps.iter().any(Entry::is_stuck) => State::Stuck,
            _ => State::Running,
        }
    }

    /// Whether it goes forward, and all can still be undone.
    #[must_use]
    pub fn can_return(&self) -> bool {
        self.journal.turned.is_none()
            && !self.journal.is_restored
            && self.can_be_undone()
            && !self.is_pivot_in_doubt()
    }

    /// Whether a person can have it undone: it is not being undone, and its pivot is known not to be done.
    /// After a restore, the operator decides about a pivot that had not started at the backup.
    #[must_use]
    pub fn can_be_undone(&self) -> bool {
        let pivot = self.plan.pivot().map(|step| self.journal.steps[step].stage);
        matches!(self.journal.turned, None | Some(Turn::GivenUp))
            && matches!(
                pivot,
                None | Some(Stage::Dropped | Stage::Ready | Stage::Refused | Stage::Waiting)
            )
    }

    /// Returns the pivot if it is held because it was refused after an attempt with an unknown outcome. No request is
    /// in flight then, and [`Decision::Undo`] confirms the refusal.
    #[must_use]
    pub fn unconfirmed_refusal(&self) -> Option<usize> {
        self.plan.pivot().filter(|pivot| {
            self.plan.steps[*pivot].kind == Kind::Asks && self.journal.steps[*pivot].is_held
        })
    }

    /// Whether a request that has not been sent yet is still needed. If not, the driver reports [`Outcome::Away`].
    #[must_use]
    pub fn needs(&self, ask: Ask) -> bool {
        let stage = self.journal.steps[ask.step].stage;
        match ask.way {
            Way::Do => stage == Stage::Open && self.journal.turned.is_none(),
            Way::Undo => stage == Stage::Undoing,
        }
    }

    /// Whether nothing of a step is left to undo.
    fn is_back(&self, step: usize) -> bool {
        let stage = self.journal.steps[step].stage;
        let is_done = stage == Stage::Done && self.plan.steps[step].can_undo;
        stage.is_settled() && !is_done && !self.is_skipped_open(step)
    }

    /// Whether a step was skipped that may have been done, and that undoing the saga is about.
    fn is_skipped_open(&self, step: usize) -> bool {
        let (spec, entry) = (&self.plan.steps[step], &self.journal.steps[step]);
        entry.may_be_done && (spec.can_undo || spec.kind == Kind::Asks)
    }

    /// Moves all times by as much as the clock was set back since the journal was written. So pauses stay as long as they
    /// are.
    fn keep_time(&mut self, now_ms: u64) {
        let ahead_ms = self.last_progress_ms().saturating_sub(now_ms);
        if ahead_ms > 0 {
            self.shift(0i64.saturating_sub_unsigned(ahead_ms));
        }
    }

    /// Moves all times, after the wall clock was set by as much.
    pub fn shift(&mut self, by_ms: i64) {
        let Journal { begun_ms, resumed_ms, steps, .. } = &mut self.journal;
        let times = steps.iter_mut().flat_map(|entry| [&mut entry.since_ms, &mut entry.next_ms]);
        let polls = self.calls.iter_mut().map(|call| &mut call.looks_ms);
        // Zero means that no time is set.
        for time_ms in times.chain(polls).chain([begun_ms]).chain(resumed_ms).filter(|ms| **ms > 0)
        {
            *time_ms = time_ms.saturating_add_signed(by_ms);
        }
    }

    fn deadline_ms(&self) -> Option<u64> {
        let deadline = self.plan.deadline?;
        let start_ms = self.journal.resumed_ms.unwrap_or(self.journal.begun_ms);
        Some(start_ms.saturating_add(millis(deadline)))
    }

    /// When a step has slept enough, or what it expects is late.
    fn wakes_ms(&self, step: usize) -> Option<u64> {
        let Entry { stage, since_ms, is_held, .. } = self.journal.steps[step];
        match self.plan.steps[step].kind {
            _ if stage != Stage::Open || is_held => None,
            Kind::Expects(limit) => {
                let start_ms = since_ms.max(self.journal.resumed_ms.unwrap_or(0));
                Some(start_ms.saturating_add(millis(limit)))
            }
            Kind::Sleeps(pause) => Some(since_ms.saturating_add(millis(pause))),
            _ => self.wait_overdue_ms(step),
        }
    }

    fn on_answer(&mut self, now_ms: u64, step: usize, way: Way, outcome: Outcome) {
        let call = &mut self.calls[step];
        call.asked.take_if(|asked| *asked == way);
        let is_final = outcome == Outcome::RefusedFinally;
        call.is_certain |= is_final && self.plan.steps[step].is_pivot;
        let outcome = if is_final { Outcome::Refused } else { outcome };
        if outcome != Outcome::Away {
            (call.is_unheard, call.aways) = (false, 0);
            self.journal.steps[step].is_away = false;
        }
        let is_forward = self.journal.turned.is_none();
        match (self.journal.steps[step].stage, way, outcome) {
            (Stage::Open, Way::Do, Outcome::Done) => self.enter(now_ms, step, Stage::Done),
            (Stage::Open, Way::Do, Outcome::Refused) if is_forward => self.on_refusal(now_ms, step),
            (Stage::Open | Stage::Undoing, Way::Do, Outcome::Refused) => self.refuse(now_ms, step),
            (Stage::Undoing, Way::Undo, Outcome::Done) => self.enter(now_ms, step, Stage::Undone),
            (Stage::Undoing, Way::Undo, Outcome::Refused) => {
                self.journal.steps[step].is_held = true;
            }
            (Stage::Open, Way::Do, _) if is_forward => self.on_failure(now_ms, step, outcome),
            (Stage::Undoing, Way::Undo, _) => self.on_failure(now_ms, step, outcome),
            // Somebody has decided meanwhile, or it is about to be undone.
            _ => {}
        }
    }

    fn on_refusal(&mut self, now_ms: u64, step: usize) {
        let Step { kind, is_pivot, .. } = self.plan.steps[step];
        if self.plan.pivot().is_some_and(|pivot| pivot < step) || self.is_pivot_in_doubt() {
            self.journal.steps[step].is_held = true;
        } else if is_pivot && kind == Kind::Asks && !self.calls[step].is_certain {
            // The service may refuse because an earlier attempt is still running, or has succeeded.
            self.on_failure(now_ms, step, Outcome::Unknown { retry_after: None });
            let entry = &mut self.journal.steps[step];
            entry.is_held = entry.failures >= STUCK_AFTER;
        } else {
            self.refuse(now_ms, step);
            self.journal.turned = Some(Turn::Refused(step));
        }
    }

    fn confirm_refusal(&mut self, now_ms: u64) {
        if let Some(pivot) = self.unconfirmed_refusal() {
            self.resume_restored(now_ms);
            self.enter(now_ms, pivot, Stage::Refused);
            self.journal.turned = Some(Turn::Refused(pivot));
        }
    }

    /// What is not done need not be undone. But an earlier attempt may have done it.
    fn refuse(&mut self, now_ms: u64, step: usize) {
        let Step { kind, can_undo, .. } = self.plan.steps[step];
        let is_certain = kind != Kind::Asks || self.calls[step].is_certain;
        let stage = match (is_certain, can_undo) {
            (true, _) => Stage::Refused,
            (false, true) => Stage::Undoing,
            (false, false) => Stage::Dropped,
        };
        self.enter(now_ms, step, stage);
    }

    fn on_failure(&mut self, now_ms: u64, step: usize, outcome: Outcome) {
        let (spec, entry) = (&self.plan.steps[step], &mut self.journal.steps[step]);
        let (call, seed) = (&mut self.calls[step], self.journal.begun_ms);
        match outcome {
            Outcome::Abandoned => entry.is_held = true,
            Outcome::Away => {
                call.looks_ms = now_ms + (AWAY_MIN_MS << call.aways.min(6)).min(AWAY_MAX_MS);
                call.aways += 1;
                entry.is_away |= call.aways >= AWAYS_MAX;
                // So nothing keeps the saga from being undone.
                if spec.is_pivot && call.is_unheard {
                    entry.stage = Stage::Ready;
                }
            }
            Outcome::Busy { retry_after } => {
                entry.next_ms = now_ms + spec.pause_ms(1, retry_after, seed);
                self.check_progress(now_ms, step);
            }
            Outcome::Unknown { retry_after } => {
                call.is_certain = false;
                entry.failures += 1;
                entry.next_ms = now_ms + spec.pause_ms(entry.failures, retry_after, seed);
            }
            Outcome::Done | Outcome::Refused | Outcome::RefusedFinally => {
                unreachable!("these are no failures")
            }
        }
    }

    fn on_give_up(&mut self, now_ms: u64) {
        self.resume_restored(now_ms);
        for step in 0..self.plan.steps.len() {
            match self.journal.steps[step].stage {
                // Nobody was asked.
                Stage::Ready => self.enter(now_ms, step, Stage::Waiting),
                // Unlike an undo that a person skips, nobody has seen to this one.
                Stage::Open | Stage::Undoing => {
                    self.skip(now_ms, step);
                    self.journal.steps[step].may_be_done = true;
                }
                _ => {}
            }
        }
        self.journal.turned = Some(Turn::GivenUp);
    }

    fn on_undo(&mut self, now_ms: u64) {
        self.resume_restored(now_ms);
        self.journal.turned = Some(Turn::Wanted);
    }

    fn on_retry(&mut self, now_ms: u64, step: usize) {
        let entry = &mut self.journal.steps[step];
        if !entry.stage.is_settled() {
            (entry.is_held, entry.failures, entry.next_ms) = (false, 0, 0);
            self.calls[step].looks_ms = 0;
        }
        let was_overdue = std::mem::take(&mut entry.is_overdue);
        if was_overdue || matches!(self.plan.steps[step].kind, Kind::Expects(_)) {
            entry.since_ms = now_ms;
        }
    }

    fn on_skip(&mut self, now_ms: u64, step: usize) {
        if !self.journal.steps[step].stage.is_settled() {
            self.skip(now_ms, step);
        }
    }

    fn skip(&mut self, now_ms: u64, step: usize) {
        let may_be_done = self.journal.steps[step].stage == Stage::Open;
        self.enter(now_ms, step, Stage::Skipped);
        self.journal.steps[step].may_be_done = may_be_done;
    }

    fn enter(&mut self, now_ms: u64, step: usize, stage: Stage) {
        self.journal.steps[step] = Entry::begin(stage, now_ms);
    }

    /// Begins what can begin, unless it is too late.
    fn go_on(&mut self, now_ms: u64) {
        let is_late = self.deadline_ms().is_some_and(|deadline_ms| deadline_ms <= now_ms);
        if is_late && self.can_return() && self.state() != State::Done {
            self.journal.turned = Some(Turn::Late);
        }
        if self.journal.turned.is_some() {
            return;
        }
        let is_first = self.journal.resumed_ms.is_none();
        for step in 0..self.plan.steps.len() {
            let mut before = self.plan.steps[step].after.iter();
            let is_next = before.all(|one| self.journal.steps[*one].stage.is_finished());
            match self.journal.steps[step].stage {
                Stage::Waiting if is_next => {
                    self.enter(now_ms, step, Stage::Open);
                    (self.calls[step].is_unheard, self.calls[step].is_certain) =
                        (is_first, is_first);
                }
                Stage::Ready if now_ms >= self.calls[step].looks_ms => {
                    self.journal.steps[step].stage = Stage::Open;
                    (self.calls[step].is_unheard, self.calls[step].is_certain) =
                        (is_first, is_first);
                }
                _ => {}
            }
            if self.wakes_ms(step).is_some_and(|wakes_ms| wakes_ms <= now_ms) {
                match self.plan.steps[step].kind {
                    Kind::Expects(_) => self.journal.steps[step].is_held = true,
                    Kind::Waits => self.journal.steps[step].is_overdue = true,
                    _ => self.enter(now_ms, step, Stage::Done),
                }
            }
        }
    }

    /// Has everything undone that was done, or may have been, also when somebody skipped it since. Whoever is at work on a
    /// step is heard out first: nobody undoes what is being done.
    fn go_back(&mut self, now_ms: u64) {
        if matches!(self.journal.turned, None | Some(Turn::GivenUp)) {
            return;
        }
        for (step, spec) in self.plan.steps.iter().enumerate() {
            if self.is_skipped_open(step) {
                self.journal.steps[step] = Entry::begin(Stage::Open, now_ms);
            }
            let (call, entry) = (&mut self.calls[step], &mut self.journal.steps[step]);
            let next = match (entry.stage, spec.kind) {
                (Stage::Open, Kind::Asks) if call.asked.is_some() => continue,
                // Nobody was there to be asked.
                (Stage::Open, Kind::Asks) if call.is_unheard => Stage::Waiting,
                (Stage::Done | Stage::Open, _) if spec.can_undo => Stage::Undoing,
                (Stage::Open, Kind::Asks) => Stage::Dropped,
                (Stage::Open | Stage::Ready, _) => Stage::Waiting,
                _ => continue,
            };
            call.asked = None;
            *entry = Entry::begin(next, now_ms);
        }
    }

    /// Who can be asked for what, apart from the time.
    fn askable(&self) -> impl Iterator<Item = (usize, Way)> {
        let is_forward = self.journal.turned.is_none();
        let is_settled = |step: usize| self.journal.steps[step].stage.is_settled();
        let free = if is_forward { Vec::new() } else { free(&self.plan, is_settled) };
        (0..self.plan.steps.len()).filter_map(move |step| {
            let Entry { stage, is_held, .. } = self.journal.steps[step];
            let sleeps = matches!(self.plan.steps[step].kind, Kind::Sleeps(_));
            match stage {
                _ if is_held || self.calls[step].asked.is_some() => None,
                Stage::Open | Stage::Ready if is_forward && !sleeps => Some((step, Way::Do)),
                Stage::Undoing if free[step] => Some((step, Way::Undo)),
                _ => None,
            }
        })
    }

    fn due_ms(&self, step: usize) -> u64 {
        self.journal.steps[step].next_ms.max(self.calls[step].looks_ms)
    }

    fn ask(&mut self, now_ms: u64) -> Vec<Ask> {
        let due = self.askable().filter(|(step, _)| self.due_ms(*step) <= now_ms);
        let attempt = |step: usize| self.journal.steps[step].failures + 1;
        let ask: Vec<_> =
            due.map(|(step, way)| Ask { step, way, attempt: attempt(step) }).collect();
        ask.iter().for_each(|ask| self.calls[ask.step].asked = Some(ask.way));
        ask
    }
}
