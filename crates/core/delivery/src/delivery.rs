//! The delivery state machine of one subscription.

use std::collections::{BTreeMap, BTreeSet};

use synod_base::Position;

use crate::input::{AttemptOutcome, DeliveryAttempt, DeliveryInput, MatchedRecord};
use crate::lanes::{Lane, Lanes};
use crate::policy::millis;
use crate::{Checkpoint, DeliveryPolicy, OnDead, OpenRecord};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeliveryOutputs {
    /// Attempts to send now. The driver must report the outcome of each.
    pub send: Vec<DeliveryAttempt>,
    /// New dead letters. The driver must store them in the same transaction as the checkpoint.
    pub dead: Vec<DeadRecord>,
}

/// A record that was rejected or given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeadRecord {
    pub position: Position,
    /// The time of the first failure, or `None` if the record was rejected.
    pub first_failure_ms: Option<u64>,
}

/// The records that the driver should read next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NextRead {
    /// The records after this position, as soon as there are any.
    After(Position),
    /// These records, which an earlier driver left unfinished.
    At(Vec<Position>),
    /// No read is needed until a record finishes.
    Nothing,
}

#[derive(Clone, Debug)]
struct TrackedRecord {
    lane: Lane,
    attempt: u32,
    /// The number of consecutive failures.
    failures: u32,
    first_failure_ms: Option<u64>,
    state: RecordState,
    /// The time of the next attempt, if the record is waiting.
    next_attempt_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RecordState {
    Held,
    InFlight,
    Waiting,
}

/// Decides which records of a subscription to read, send, retry and give up.
#[derive(Clone, Debug)]
pub struct Delivery {
    policy: DeliveryPolicy,
    /// Open records from the checkpoint that have not been read yet.
    unloaded: BTreeMap<Position, OpenRecord>,
    read_position: Position,
    /// The number of times that an operator has moved the position.
    moves: u32,
    /// The newest record that has finished or failed. The checkpoint must cover it.
    high_water_mark: Position,
    open: BTreeMap<Position, TrackedRecord>,
    lanes: Lanes,
    /// The head of each lane, unless it is in flight or held, ordered by the time of its next
    /// attempt.
    due: BTreeSet<(u64, Position)>,
    in_flight: usize,
    /// The limit on `in_flight`. It halves after each timeout and grows by one with each success,
    /// so that a slow subscriber is not kept busy by attempts that have already timed out.
    window: usize,
    is_suspended: bool,
}

impl Delivery {
    /// Resumes from a checkpoint.
    #[must_use]
    pub fn new(policy: DeliveryPolicy, checkpoint: Checkpoint) -> Self {
        let Checkpoint { done, open: unloaded, backlogs, moves, .. } = checkpoint;
        Self {
            policy,
            unloaded,
            read_position: done,
            moves,
            high_water_mark: done,
            open: BTreeMap::new(),
            lanes: Lanes::new(backlogs),
            due: BTreeSet::new(),
            in_flight: 0,
            window: policy.concurrency,
            is_suspended: false,
        }
    }

    /// Applies `input` and returns the actions that are due.
    pub fn step(&mut self, now_ms: u64, input: DeliveryInput) -> DeliveryOutputs {
        let mut outputs = DeliveryOutputs::default();
        match input {
            DeliveryInput::Abandoned(position) => self.on_abandoned(position),
            DeliveryInput::AttemptEnded { sent, outcome } => {
                self.on_outcome(now_ms, sent, outcome, &mut outputs);
            }
            DeliveryInput::LateAck(position) => self.on_late_ack(position),
            DeliveryInput::Read { records, to } => self.on_read(records, to),
            DeliveryInput::BacklogRead { after, records, to } => {
                self.on_backlog_read(after, records, to);
            }
            DeliveryInput::SubscriberChanged => self.on_subscriber_changed(),
            DeliveryInput::Retried(position) => self.on_retried(position),
            DeliveryInput::Skipped(position) => self.on_skipped(position),
            DeliveryInput::Timeout => {}
        }
        self.send_due(now_ms, &mut outputs);
        outputs
    }

    /// Replaces the policy. Held records stay held.
    pub fn set_policy(&mut self, policy: DeliveryPolicy) {
        let is_slow = self.window < self.policy.concurrency;
        self.window =
            if is_slow { self.window.min(policy.concurrency) } else { policy.concurrency };
        self.policy = policy;
    }

    /// Applies or releases backpressure. While it is suspended, the delivery reads and sends nothing.
    pub fn set_suspended(&mut self, is_suspended: bool) {
        self.is_suspended = is_suspended;
    }

    fn can_send(&self) -> bool {
        !self.is_suspended && self.in_flight < self.window
    }

    /// Makes the checkpoint cover the records in flight, for the next driver. The caller must send
    /// nothing afterwards.
    pub fn prepare_stop(&mut self) {
        let mut sent = self.open.iter().filter(|(_, record)| record.state == RecordState::InFlight);
        self.high_water_mark = sent
            .next_back()
            .map_or(self.high_water_mark, |(last, _)| self.high_water_mark.max(*last));
    }

    /// Returns the time of the next attempt in milliseconds since the Unix epoch, or `None` if none
    /// can be sent.
    #[must_use]
    pub fn next_timeout(&self) -> Option<u64> {
        let (at_ms, _) = self.due.first().filter(|_| self.can_send())?;
        Some(*at_ms)
    }

    #[must_use]
    pub fn next_read(&self) -> NextRead {
        if !self.unloaded.is_empty() {
            return NextRead::At(self.unloaded.keys().copied().collect());
        }
        let has_capacity = !self.is_full() && self.can_send();
        if has_capacity { NextRead::After(self.read_position) } else { NextRead::Nothing }
    }

    /// Returns the position after which to reread, if a key has run out of tracked records and
    /// still has a backlog. This read is in addition to [`next_read`](Self::next_read).
    #[must_use]
    pub fn next_backlog_read(&self) -> Option<Position> {
        let from =
            self.lanes.first_starved().filter(|_| self.unloaded.is_empty() && self.can_send())?;
        Some(Position::new(from.get() - 1))
    }

    /// Returns the current progress. The driver fills in `copies` and `removed`.
    #[must_use]
    pub fn checkpoint(&self) -> Checkpoint {
        let done = if self.open.is_empty() { self.read_position } else { self.high_water_mark };
        let open = self.open.range(..=done).map(|(position, record)| {
            let is_held = record.state == RecordState::Held;
            (
                *position,
                OpenRecord { first_failure_ms: record.first_failure_ms, is_held, lease: None },
            )
        });
        let open = self.unloaded.clone().into_iter().chain(open).collect();
        let backlog = self.lanes.backlogs().iter().filter(|(_, backlog)| backlog.from <= done);
        let backlog = backlog.map(|(key, backlog)| (key.clone(), *backlog)).collect();
        Checkpoint { done, open, backlogs: backlog, moves: self.moves, ..Checkpoint::default() }
    }

    /// Returns the oldest tracked unfinished record.
    #[must_use]
    pub fn first_open(&self) -> Option<Position> {
        self.unloaded.keys().next().into_iter().chain(self.open.keys().next()).min().copied()
    }

    /// Returns whether the record is tracked and unfinished.
    #[must_use]
    pub fn is_open(&self, position: Position) -> bool {
        self.open.contains_key(&position) || self.unloaded.contains_key(&position)
    }

    /// Returns whether an unfinished record has failed at least once.
    #[must_use]
    pub fn has_failed(&self, position: Position) -> bool {
        self.open.get(&position).is_some_and(|record| record.first_failure_ms.is_some())
            || self.unloaded.get(&position).is_some_and(|open| open.first_failure_ms.is_some())
    }

    /// Counts the unfinished records up to the read position, including backlogs.
    #[must_use]
    pub fn count_open(&self) -> u64 {
        let backlog = self.lanes.backlogs().values().map(|backlog| backlog.count);
        (self.unloaded.len() + self.open.len()) as u64 + backlog.sum::<u64>()
    }

    /// Returns whether any key has pending records that are not tracked individually.
    #[must_use]
    pub fn has_backlog(&self) -> bool {
        !self.lanes.backlogs().is_empty()
    }

    /// Returns whether the limit of tracked records is reached, which stops reading for all keys.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.open.len() >= self.policy.max_tracked
    }

    #[must_use]
    pub fn is_awaiting_retry(&self, position: Position) -> bool {
        let record = self.open.get(&position);
        record.is_some_and(|record| record.state == RecordState::Waiting && record.attempt > 0)
    }

    #[must_use]
    pub fn read_position(&self) -> Position {
        self.read_position
    }

    fn on_read(&mut self, records: Vec<MatchedRecord>, to: Position) {
        for MatchedRecord { position, key } in records {
            if let Some(open) = self.unloaded.remove(&position) {
                self.add(&key, position, &open);
            } else if position > self.read_position
                && self.lanes.admit(&key, position, self.lane_max())
            {
                self.add(&key, position, &OpenRecord::default());
            }
        }
        // An open record that the read did not return was removed and cannot be delivered.
        self.unloaded.retain(|position, _| *position > to);
        self.read_position = self.read_position.max(to);
    }

    fn on_backlog_read(&mut self, after: Position, page: Vec<MatchedRecord>, to: Position) {
        let records = page.into_iter().map(|MatchedRecord { position, key }| (position, key));
        let lane_max = self.lane_max();
        for (position, lane) in
            self.lanes.catch_up(after, records, to, self.read_position, lane_max)
        {
            self.track(&lane, position, &OpenRecord::default());
        }
    }

    /// Returns the maximum number of tracked records per key. It drops to one when many keys are
    /// blocked.
    fn lane_max(&self) -> usize {
        let DeliveryPolicy { max_tracked, .. } = self.policy;
        if self.open.len() < max_tracked / 2 { (max_tracked / 100).max(1) } else { 1 }
    }

    fn add(&mut self, lane: &Lane, position: Position, open: &OpenRecord) {
        let first = self.lanes.first(lane).map(|first| (first, &self.open[&first]));
        let head_in_flight = first.is_some_and(|(_, record)| record.state == RecordState::InFlight);
        if let Some((first, record)) = first {
            self.due.remove(&(record.next_attempt_ms, first));
        }
        self.lanes.insert(lane, position, head_in_flight);
        self.track(lane, position, open);
    }

    /// Starts tracking a record that is already in its lane.
    fn track(&mut self, lane: &Lane, position: Position, open: &OpenRecord) {
        let OpenRecord { first_failure_ms, is_held, .. } = *open;
        let state = if is_held { RecordState::Held } else { RecordState::Waiting };
        let (attempt, failures, next_attempt_ms) = (0, 0, 0);
        let record = TrackedRecord {
            lane: lane.clone(),
            attempt,
            failures,
            first_failure_ms,
            state,
            next_attempt_ms,
        };
        self.open.insert(position, record);
        self.schedule_head(lane);
    }

    /// Schedules the head of a lane, unless it is in flight or held.
    fn schedule_head(&mut self, lane: &Lane) {
        let Some(first) = self.lanes.first(lane) else { return };
        let record = &self.open[&first];
        if record.state == RecordState::Waiting {
            self.due.insert((record.next_attempt_ms, first));
        }
    }

    fn on_subscriber_changed(&mut self) {
        for (_, position) in std::mem::take(&mut self.due) {
            let record = self.open.get_mut(&position).expect("a due record is open");
            (record.next_attempt_ms, record.failures) = (0, 0);
            self.due.insert((0, position));
        }
    }

    fn on_retried(&mut self, position: Position) {
        match self.open.get_mut(&position) {
            Some(record) if record.state == RecordState::Held => {
                (record.state, record.first_failure_ms, record.next_attempt_ms) =
                    (RecordState::Waiting, None, 0);
                record.failures = 0;
                let lane = record.lane.clone();
                self.schedule_head(&lane);
            }
            // The record is already being delivered.
            Some(_) => {}
            // The record must be reread to learn its key.
            None if position <= self.read_position => {
                drop(self.unloaded.insert(position, OpenRecord::default()));
            }
            None => {}
        }
    }

    fn on_skipped(&mut self, position: Position) {
        self.unloaded.remove(&position);
        if self.open.get(&position).is_some_and(|record| record.state != RecordState::InFlight) {
            self.finish(position);
        }
    }

    fn on_abandoned(&mut self, position: Position) {
        self.unloaded.remove(&position);
        if let Some(record) = self.open.get(&position) {
            self.in_flight -= usize::from(record.state == RecordState::InFlight);
            self.finish(position);
        }
    }

    /// Keeps a forward jump of the clock from counting towards `give_up`.
    pub fn on_clock_jump(&mut self, ahead_ms: u64) {
        let read = self.open.values_mut().map(|record| &mut record.first_failure_ms);
        let unread = self.unloaded.values_mut().map(|open| &mut open.first_failure_ms);
        for first_failure_ms in read.chain(unread).flatten() {
            *first_failure_ms = first_failure_ms.saturating_add(ahead_ms);
        }
    }

    fn on_outcome(
        &mut self,
        now_ms: u64,
        sent: DeliveryAttempt,
        outcome: AttemptOutcome,
        outputs: &mut DeliveryOutputs,
    ) {
        let DeliveryAttempt { position, attempt } = sent;
        let is_current = |record: &&mut TrackedRecord| {
            record.state == RecordState::InFlight && record.attempt == attempt
        };
        let Some(record) = self.open.get_mut(&position).filter(is_current) else { return };
        self.in_flight -= 1;
        self.high_water_mark = self.high_water_mark.max(position);
        match outcome {
            AttemptOutcome::Accepted => {
                self.window = (self.window + 1).min(self.policy.concurrency);
                return self.finish(position);
            }
            AttemptOutcome::Failed { .. } | AttemptOutcome::TimedOut => {
                let mut retry_after = None;
                match outcome {
                    AttemptOutcome::Failed { retry_after: requested } => retry_after = requested,
                    _ => self.window = (self.window / 2).max(1),
                }
                // A time in the future was recorded by a clock that ran ahead.
                let first_failure_ms = record
                    .first_failure_ms
                    .map_or(now_ms, |first_failure_ms| first_failure_ms.min(now_ms));
                record.first_failure_ms = Some(first_failure_ms);
                if now_ms.saturating_sub(first_failure_ms) < millis(self.policy.give_up) {
                    record.failures += 1;
                    record.state = RecordState::Waiting;
                    let backoff_ms = self.policy.backoff_ms(record.failures, retry_after);
                    record.next_attempt_ms = now_ms.saturating_add(backoff_ms);
                    self.due.insert((record.next_attempt_ms, position));
                    return;
                }
                outputs
                    .dead
                    .push(DeadRecord { position, first_failure_ms: Some(first_failure_ms) });
            }
            AttemptOutcome::Rejected => {
                outputs.dead.push(DeadRecord { position, first_failure_ms: None });
            }
        }
        match self.policy.on_dead {
            OnDead::Continue => self.finish(position),
            OnDead::Hold => record.state = RecordState::Held,
        }
    }

    fn on_late_ack(&mut self, position: Position) {
        if self.is_awaiting_retry(position) {
            self.high_water_mark = self.high_water_mark.max(position);
            self.finish(position);
        }
    }

    /// Removes a finished record and schedules the next one in its lane.
    fn finish(&mut self, position: Position) {
        let record = self.open.remove(&position).expect("the record is open");
        self.due.remove(&(record.next_attempt_ms, position));
        self.lanes.remove(&record.lane, position);
        self.schedule_head(&record.lane);
    }

    fn send_due(&mut self, now_ms: u64, outputs: &mut DeliveryOutputs) {
        while self.can_send()
            && let Some((at_ms, position)) = self.due.first().copied()
            && at_ms <= now_ms
        {
            self.due.pop_first();
            let record = self.open.get_mut(&position).expect("a due record is open");
            record.attempt += 1;
            record.state = RecordState::InFlight;
            self.in_flight += 1;
            outputs.send.push(DeliveryAttempt { position, attempt: record.attempt });
        }
    }
}

#[cfg(test)]
mod tests;
