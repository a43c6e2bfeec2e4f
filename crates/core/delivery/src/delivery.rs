//! The state of one subscription.

use std::collections::{BTreeMap, BTreeSet};

use synod_base::Position;

use crate::input::{Answer, Arrival, Input, Sent};
use crate::lanes::{Lane, Lanes};
use crate::policy::millis;
use crate::{Checkpoint, OnDead, Open, Policy};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outputs {
    /// Attempts to make now. Each is to be answered.
    pub send: Vec<Sent>,
    /// Records that nobody tries any more. They are to be kept in the transaction that stores the checkpoint.
    pub dead: Vec<Dead>,
}

/// A record that was refused or given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Dead {
    pub position: Position,
    /// Since when it had failed; `None` for one that was refused.
    pub since_ms: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wanted {
    /// What comes after this position, as soon as there is something.
    After(Position),
    /// These records: an earlier driver had not finished them.
    At(Vec<Position>),
    /// Nothing, until something is finished.
    Nothing,
}

#[derive(Clone, Debug)]
struct Record {
    lane: Lane,
    attempt: u32,
    /// In a row.
    failures: u32,
    since_ms: Option<u64>,
    state: State,
    /// When to send it next, if it waits.
    next_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Held,
    Sent,
    Waiting,
}

#[derive(Clone, Debug)]
pub struct Delivery {
    policy: Policy,
    /// What an earlier driver left open and nobody has read yet.
    left: BTreeMap<Position, Open>,
    read: Position,
    /// How often its position was moved before.
    moves: u32,
    /// The newest record that was finished or has failed: what a later driver must know of.
    touched: Position,
    open: BTreeMap<Position, Record>,
    lanes: Lanes,
    /// The first record of each lane that is neither on its way nor held, by the time of its next attempt.
    due: BTreeSet<(u64, Position)>,
    /// How many are on their way.
    sent: usize,
    /// How many may be. Half as many after each answer that did not come in time, and one more for each record that is
    /// taken: else a slow subscriber would be kept busy by attempts that nobody waits for any more.
    room: usize,
    is_suspended: bool,
}

impl Delivery {
    /// Goes on from a checkpoint.
    #[must_use]
    pub fn new(policy: Policy, checkpoint: Checkpoint) -> Self {
        let Checkpoint { done, open: left, behind, moves, .. } = checkpoint;
        Self {
            policy,
            left,
            read: done,
            moves,
            touched: done,
            open: BTreeMap::new(),
            lanes: Lanes::new(behind),
            due: BTreeSet::new(),
            sent: 0,
            room: policy.side_by_side,
            is_suspended: false,
        }
    }

    /// Takes note of `input`, and says what is to be done now.
    pub fn step(&mut self, now_ms: u64, input: Input) -> Outputs {
        let mut outputs = Outputs::default();
        match input {
            Input::Abandoned(position) => self.on_abandoned(position),
            Input::Answered { sent, answer } => self.on_answer(now_ms, sent, answer, &mut outputs),
            Input::Finished(position) => self.on_finished(position),
            Input::Read { arrivals, to } => self.on_read(arrivals, to),
            Input::ReadAgain { after, arrivals, to } => self.on_read_again(after, arrivals, to),
            Input::Renewed => self.on_renewed(),
            Input::Retried(position) => self.on_retried(position),
            Input::Skipped(position) => self.on_skipped(position),
            Input::Timeout => {}
        }
        self.send_due(now_ms, &mut outputs);
        outputs
    }

    /// Treats the subscriber otherwise from now on. What is held stays so.
    pub fn treat(&mut self, policy: Policy) {
        let is_slow = self.room < self.policy.side_by_side;
        self.room = if is_slow { self.room.min(policy.side_by_side) } else { policy.side_by_side };
        self.policy = policy;
    }

    /// Applies or releases backpressure. While it is suspended, the delivery reads and sends nothing.
    pub fn set_suspended(&mut self, is_suspended: bool) {
        self.is_suspended = is_suspended;
    }

    fn can_send(&self) -> bool {
        !self.is_suspended && self.sent < self.room
    }

    /// Nothing new is sent any more. The next driver is to know also of what is on its way.
    pub fn leave(&mut self) {
        let mut sent = self.open.iter().filter(|(_, record)| record.state == State::Sent);
        self.touched = sent.next_back().map_or(self.touched, |(last, _)| self.touched.max(*last));
    }

    /// When the next attempt is due that waits for nothing but time, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn next_timeout(&self) -> Option<u64> {
        let (at_ms, _) = self.due.first().filter(|_| self.can_send())?;
        Some(*at_ms)
    }

    #[must_use]
    pub fn wanted(&self) -> Wanted {
        if !self.left.is_empty() {
            return Wanted::At(self.left.keys().copied().collect());
        }
        let has_room = !self.is_full() && self.can_send();
        if has_room { Wanted::After(self.read) } else { Wanted::Nothing }
    }

    /// After which position to read again, beside what is [`wanted`](Self::wanted): it is the turn of records of a key
    /// of which too many waited to know them all.
    #[must_use]
    pub fn lacked(&self) -> Option<Position> {
        let from = self.lanes.hungry().filter(|_| self.left.is_empty() && self.can_send())?;
        Some(Position::new(from.get() - 1))
    }

    /// How far it has come, but for copies and what was removed: these are the driver's.
    #[must_use]
    pub fn checkpoint(&self) -> Checkpoint {
        let done = if self.open.is_empty() { self.read } else { self.touched };
        let open = self.open.range(..=done).map(|(position, record)| {
            let is_held = record.state == State::Held;
            (*position, Open { since_ms: record.since_ms, is_held, lent: None })
        });
        let open = self.left.clone().into_iter().chain(open).collect();
        let behind = self.lanes.behind().iter().filter(|(_, behind)| behind.from <= done);
        let behind = behind.map(|(key, behind)| (key.clone(), *behind)).collect();
        Checkpoint { done, open, behind, moves: self.moves, ..Checkpoint::default() }
    }

    /// The first record that is not finished, of those that are known.
    #[must_use]
    pub fn first_open(&self) -> Option<Position> {
        self.left.keys().next().into_iter().chain(self.open.keys().next()).min().copied()
    }

    /// Whether a record is known that is not finished.
    #[must_use]
    pub fn is_open(&self, position: Position) -> bool {
        self.open.contains_key(&position) || self.left.contains_key(&position)
    }

    /// Whether an unfinished record has failed at least once.
    #[must_use]
    pub fn has_failed(&self, position: Position) -> bool {
        self.open.get(&position).is_some_and(|record| record.since_ms.is_some())
            || self.left.get(&position).is_some_and(|open| open.since_ms.is_some())
    }

    /// How many records are not finished, of those that were looked at.
    #[must_use]
    pub fn count_open(&self) -> u64 {
        let behind = self.lanes.behind().values().map(|behind| behind.count);
        (self.left.len() + self.open.len()) as u64 + behind.sum::<u64>()
    }

    /// Whether some keys have more records that wait than are known one by one.
    #[must_use]
    pub fn is_behind(&self) -> bool {
        !self.lanes.behind().is_empty()
    }

    /// Whether so many records are not finished that no other one is read, which may be of another key.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.open.len() >= self.policy.known_max
    }

    /// Whether a record was sent before and waits to be sent again.
    #[must_use]
    pub fn waits_again(&self, position: Position) -> bool {
        let record = self.open.get(&position);
        record.is_some_and(|record| record.state == State::Waiting && record.attempt > 0)
    }

    /// Up to where it has read.
    #[must_use]
    pub fn read(&self) -> Position {
        self.read
    }

    fn on_read(&mut self, arrivals: Vec<Arrival>, to: Position) {
        for Arrival { position, key } in arrivals {
            if let Some(open) = self.left.remove(&position) {
                self.add(&key, position, &open);
            } else if position > self.read && self.lanes.takes(&key, position, self.lane_max()) {
                self.add(&key, position, &Open::default());
            }
        }
        // What was left and is there no longer has nobody to be delivered to.
        self.left.retain(|position, _| *position > to);
        self.read = self.read.max(to);
    }

    fn on_read_again(&mut self, after: Position, arrivals: Vec<Arrival>, to: Position) {
        let records = arrivals.into_iter().map(|Arrival { position, key }| (position, key));
        let lane_max = self.lane_max();
        for (position, lane) in self.lanes.catch_up(after, records, to, self.read, lane_max) {
            self.open_up(&lane, position, &Open::default());
        }
    }

    /// So many records of one key are known one by one. Where many keys are stuck, each has one.
    fn lane_max(&self) -> usize {
        let Policy { known_max, .. } = self.policy;
        if self.open.len() < known_max / 2 { (known_max / 100).max(1) } else { 1 }
    }

    fn add(&mut self, lane: &Lane, position: Position, open: &Open) {
        let first = self.lanes.first(lane).map(|first| (first, &self.open[&first]));
        let is_busy = first.is_some_and(|(_, record)| record.state == State::Sent);
        if let Some((first, record)) = first {
            self.due.remove(&(record.next_ms, first));
        }
        self.lanes.insert(lane, position, is_busy);
        self.open_up(lane, position, open);
    }

    /// A record that is in its lane is open.
    fn open_up(&mut self, lane: &Lane, position: Position, open: &Open) {
        let Open { since_ms, is_held, .. } = *open;
        let state = if is_held { State::Held } else { State::Waiting };
        let (attempt, failures, next_ms) = (0, 0, 0);
        let record = Record { lane: lane.clone(), attempt, failures, since_ms, state, next_ms };
        self.open.insert(position, record);
        self.offer(lane);
    }

    /// Has the first record of a lane sent when it is time.
    fn offer(&mut self, lane: &Lane) {
        let Some(first) = self.lanes.first(lane) else { return };
        let record = &self.open[&first];
        if record.state == State::Waiting {
            self.due.insert((record.next_ms, first));
        }
    }

    fn on_renewed(&mut self) {
        for (_, position) in std::mem::take(&mut self.due) {
            let record = self.open.get_mut(&position).expect("what is due is open");
            (record.next_ms, record.failures) = (0, 0);
            self.due.insert((0, position));
        }
    }

    fn on_retried(&mut self, position: Position) {
        match self.open.get_mut(&position) {
            Some(record) if record.state == State::Held => {
                (record.state, record.since_ms, record.next_ms) = (State::Waiting, None, 0);
                record.failures = 0;
                let lane = record.lane.clone();
                self.offer(&lane);
            }
            // It is tried as it is.
            Some(_) => {}
            // Its key is known when it has been read again.
            None if position <= self.read => drop(self.left.insert(position, Open::default())),
            None => {}
        }
    }

    fn on_skipped(&mut self, position: Position) {
        self.left.remove(&position);
        if self.open.get(&position).is_some_and(|record| record.state != State::Sent) {
            self.finish(position);
        }
    }

    fn on_abandoned(&mut self, position: Position) {
        self.left.remove(&position);
        if let Some(record) = self.open.get(&position) {
            self.sent -= usize::from(record.state == State::Sent);
            self.finish(position);
        }
    }

    /// Keeps a forward jump of the clock from counting towards `give_up`.
    pub fn on_clock_jump(&mut self, ahead_ms: u64) {
        let read = self.open.values_mut().map(|record| &mut record.since_ms);
        let unread = self.left.values_mut().map(|open| &mut open.since_ms);
        for since_ms in read.chain(unread).flatten() {
            *since_ms = since_ms.saturating_add(ahead_ms);
        }
    }

    fn on_answer(&mut self, now_ms: u64, sent: Sent, answer: Answer, outputs: &mut Outputs) {
        let Sent { position, attempt } = sent;
        let is_it = |record: &&mut Record| record.state == State::Sent && record.attempt == attempt;
        let Some(record) = self.open.get_mut(&position).filter(is_it) else { return };
        self.sent -= 1;
        self.touched = self.touched.max(position);
        match answer {
            Answer::Taken => {
                self.room = (self.room + 1).min(self.policy.side_by_side);
                return self.finish(position);
            }
            Answer::Failed { .. } | Answer::Late => {
                let mut retry_after = None;
                match answer {
                    Answer::Failed { retry_after: asked } => retry_after = asked,
                    _ => self.room = (self.room / 2).max(1),
                }
                // One that lies ahead was noted by a clock that was wrong.
                let since_ms = record.since_ms.map_or(now_ms, |since_ms| since_ms.min(now_ms));
                record.since_ms = Some(since_ms);
                if now_ms.saturating_sub(since_ms) < millis(self.policy.give_up) {
                    record.failures += 1;
                    record.state = State::Waiting;
                    let pause_ms = self.policy.pause_ms(record.failures, retry_after);
                    record.next_ms = now_ms.saturating_add(pause_ms);
                    self.due.insert((record.next_ms, position));
                    return;
                }
                outputs.dead.push(Dead { position, since_ms: Some(since_ms) });
            }
            Answer::Refused => outputs.dead.push(Dead { position, since_ms: None }),
        }
        match self.policy.on_dead {
            OnDead::GoOn => self.finish(position),
            OnDead::Hold => record.state = State::Held,
        }
    }

    fn on_finished(&mut self, position: Position) {
        if self.waits_again(position) {
            self.touched = self.touched.max(position);
            self.finish(position);
        }
    }

    /// A record is finished, and the next one of its lane follows.
    fn finish(&mut self, position: Position) {
        let record = self.open.remove(&position).expect("the caller found it");
        self.due.remove(&(record.next_ms, position));
        self.lanes.remove(&record.lane, position);
        self.offer(&record.lane);
    }

    fn send_due(&mut self, now_ms: u64, outputs: &mut Outputs) {
        while self.can_send()
            && let Some((at_ms, position)) = self.due.first().copied()
            && at_ms <= now_ms
        {
            self.due.pop_first();
            let record = self.open.get_mut(&position).expect("what is due is open");
            record.attempt += 1;
            record.state = State::Sent;
            self.sent += 1;
            outputs.send.push(Sent { position, attempt: record.attempt });
        }
    }
}

#[cfg(test)]
mod tests;
