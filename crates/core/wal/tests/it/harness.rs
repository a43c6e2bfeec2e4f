//! Runs a log beside a reference model that records each of its states.

use std::fmt;

use synod_base::{HardState, LogIndex, LogPosition, MemberId, Term};
use synod_wal::{DamagePolicy, DiskOp, ModelDisk, RecoverError, RecoveredLog, Wal, WalRecord};

use crate::log::{CONFIG, position, recover_from};

/// The logical content of a log.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct ModelLog {
    pub(crate) start: LogPosition,
    pub(crate) entries: Vec<(LogPosition, Vec<u8>)>,
    pub(crate) hard_state: HardState,
    pub(crate) maybe_lost: LogPosition,
}

impl fmt::Debug for ModelLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "after {}:", self.start)?;
        for (position, payload) in &self.entries {
            write!(f, " {position}({})", payload.len())?;
        }
        let HardState { term, vote } = self.hard_state;
        write!(f, ", term {term} vote {vote:?}, maybe lost {}", self.maybe_lost)
    }
}

impl ModelLog {
    pub(crate) fn last(&self) -> LogPosition {
        self.entries.last().map_or(self.start, |entry| entry.0)
    }

    fn contains(&self, position: LogPosition) -> bool {
        position == self.start || self.entries.iter().any(|entry| entry.0 == position)
    }

    /// Returns the state expected after recovering from a snapshot at `base`.
    pub(crate) fn after(&self, base: LogPosition) -> Self {
        let mut state = self.clone();
        state.start = base;
        if self.contains(base) {
            state.entries.retain(|entry| entry.0.index > base.index);
        } else {
            state.entries.clear();
        }
        if state.maybe_lost <= state.last() {
            state.maybe_lost = LogPosition::ZERO;
        }
        state
    }

    pub(crate) fn from_recovered(base: LogPosition, recovered: &RecoveredLog) -> Self {
        let entries: Vec<_> = recovered
            .entries
            .iter()
            .map(|entry| (entry.position, entry.payload.to_vec()))
            .collect();
        let state = Self {
            start: base,
            entries,
            hard_state: recovered.hard_state,
            maybe_lost: recovered.maybe_lost,
        };
        assert_eq!(recovered.wal.last(), state.last());
        assert_eq!(recovered.wal.hard_state(), state.hard_state);
        assert_eq!(recovered.wal.maybe_lost(), state.maybe_lost);
        state
    }
}

/// A log, its disk, and every state since the last start.
#[derive(Debug)]
pub(crate) struct WalHarness {
    pub(crate) wal: Wal,
    pub(crate) disk: ModelDisk,
    /// The newest snapshot, which is durable.
    pub(crate) base: LogPosition,
    /// The state after each record, oldest first.
    pub(crate) states: Vec<ModelLog>,
    /// The index of the newest durable state.
    pub(crate) durable_index: usize,
    /// The number of disk operations left before the run stops.
    budget: usize,
    /// A counter that makes payloads unique.
    payload_counter: u64,
}

impl WalHarness {
    pub(crate) fn new() -> Self {
        Self::with_budget(usize::MAX)
    }

    /// Creates a harness that stops after `budget` disk operations.
    pub(crate) fn with_budget(budget: usize) -> Self {
        Self {
            wal: Wal::new(CONFIG),
            disk: ModelDisk::new(),
            base: LogPosition::ZERO,
            states: vec![ModelLog::default()],
            durable_index: 0,
            budget,
            payload_counter: 0,
        }
    }

    pub(crate) fn is_exhausted(&self) -> bool {
        self.budget == 0
    }

    pub(crate) fn state(&self) -> &ModelLog {
        self.states.last().expect("states is never empty")
    }

    pub(crate) fn append_entry(&mut self, term: u64, len: usize) {
        self.payload_counter += 1;
        let mut payload = vec![self.payload_counter as u8; len];
        payload.extend_from_slice(&self.payload_counter.to_le_bytes());
        let mut state = self.state().clone();
        let index = state.last().index.next();
        let term = Term::new(term.max(state.last().term.get()));
        self.wal.append(WalRecord::Entry { index, term, payload: &payload });
        state.entries.push((LogPosition::new(term, index), payload));
        self.states.push(state);
    }

    pub(crate) fn vote(&mut self, term: u64, vote: u64) {
        let hard_state = HardState { term: Term::new(term), vote: Some(MemberId::new(vote)) };
        self.wal.append(WalRecord::HardState(hard_state));
        self.states.push(ModelLog { hard_state, ..self.state().clone() });
    }

    pub(crate) fn set_maybe_lost(&mut self, maybe_lost: LogPosition) {
        self.wal.append(WalRecord::MaybeLost(maybe_lost));
        self.states.push(ModelLog { maybe_lost, ..self.state().clone() });
    }

    /// Drops the newest entries, but none that the snapshot holds.
    pub(crate) fn truncate(&mut self, count: usize) {
        let mut state = self.state().clone();
        let keep = state.entries.len().saturating_sub(count);
        let covered = state.entries.iter().filter(|entry| entry.0.index <= self.base.index).count();
        state.entries.truncate(keep.max(covered));
        self.wal.append(WalRecord::Last(state.last()));
        self.states.push(state);
    }

    /// Installs a snapshot that the log does not reach, or that belongs to another history.
    pub(crate) fn install(&mut self, base: LogPosition) {
        if self.is_exhausted() {
            return;
        }
        self.base = base;
        self.wal.append(WalRecord::Last(base));
        let state = ModelLog { start: base, entries: Vec::new(), ..self.state().clone() };
        self.states.push(state);
        self.append_marker();
    }

    /// Takes a snapshot at an entry that survives any crash.
    pub(crate) fn snapshot(&mut self, entries_back: usize) {
        let survives_any_crash = |position: LogPosition| {
            self.states[self.durable_index..].iter().all(|state| state.contains(position))
        };
        let state = &self.states[self.durable_index];
        let candidates: Vec<_> = state.entries.iter().map(|entry| entry.0).rev().collect();
        let base = candidates
            .into_iter()
            .skip(entries_back)
            .find(|position| survives_any_crash(*position));
        if let Some(base) = base.filter(|position| position.index > self.base.index) {
            self.base = base;
            for op in self.wal.remove_until(base.index) {
                self.disk.execute(&op);
            }
            self.append_marker();
        }
    }

    fn append_marker(&mut self) {
        let LogPosition { term, index } = self.base;
        self.wal.append(WalRecord::SnapshotMarker { index, term });
    }

    /// Executes the next batch. Returns whether a batch completed.
    pub(crate) fn sync(&mut self) -> bool {
        let Some(batch) = self.wal.next_batch() else { return false };
        let newest = self.states.len() - 1;
        for op in &batch.ops {
            if self.is_exhausted() {
                return false;
            }
            self.budget -= 1;
            self.disk.execute(op);
        }
        self.wal.on_durable(batch.ticket);
        self.durable_index = newest;
        true
    }

    /// Executes all batches, including the final ring write.
    pub(crate) fn sync_all(&mut self) {
        while self.sync() {}
    }

    /// Returns the next batch's operations and leaves the batch in flight.
    pub(crate) fn take_ops(&mut self) -> Vec<DiskOp> {
        self.wal.next_batch().map_or(Vec::new(), |batch| batch.ops)
    }

    /// Recovers after a power loss.
    pub(crate) fn recover(&mut self) -> Result<ModelLog, RecoverError> {
        let state = self.restart()?;
        self.states = vec![state.clone()];
        self.durable_index = 0;
        Ok(state)
    }

    /// Recovers after a process kill. Unsynced writes stay visible but are still not durable.
    pub(crate) fn restart(&mut self) -> Result<ModelLog, RecoverError> {
        let strict_result = recover_from(&self.disk, self.base, DamagePolicy::Refuse);
        let recovered = recover_from(&self.disk, self.base, DamagePolicy::Repair)?;
        assert_eq!(recovered.damage, None);
        let state = ModelLog::from_recovered(self.base, &recovered);
        match strict_result {
            Ok(recovered) => assert_eq!(ModelLog::from_recovered(self.base, &recovered), state),
            // The log ends before an installed snapshot, which only happens with peers.
            Err(RecoverError::EndsEarly { .. }) => assert!(state.entries.is_empty()),
            Err(error) => return Err(error),
        }
        self.wal = recovered.wal;
        self.states.push(state.clone());
        Ok(state)
    }
}

/// Writes a mix of records across several segments, in small batches. The newest batch holds two
/// entries.
pub(crate) fn mixed_log(with_snapshot: bool, budget: usize) -> WalHarness {
    let mut harness = WalHarness::with_budget(budget);
    harness.vote(1, 1);
    for round in 0..4 {
        for len in [10, 300, 40] {
            harness.append_entry(1, len + round);
            harness.sync();
        }
    }
    harness.vote(2, 3);
    harness.sync();
    harness.vote(2, 4);
    harness.sync();
    harness.truncate(2);
    harness.append_entry(2, 100);
    harness.append_entry(2, 700);
    harness.sync();
    // Truncate into an older segment.
    harness.vote(3, 2);
    harness.truncate(8);
    harness.sync();
    for len in [20, 600, 600] {
        harness.append_entry(3, len);
        harness.append_entry(3, 5);
        harness.sync();
    }
    if with_snapshot {
        harness.install(position(3, 20));
        harness.sync();
    }
    for len in [50, 900, 900, 60] {
        harness.append_entry(4, len);
        harness.sync();
    }
    harness.vote(5, 1);
    harness.sync();
    harness.append_entry(5, 30);
    harness.append_entry(5, 31);
    harness.sync();
    harness
}

/// Returns a position `count` entries past the end, in the next term.
pub(crate) fn position_past_end(state: &ModelLog, count: u64) -> LogPosition {
    let last = state.last();
    let index = LogIndex::new(last.index.get() + count);
    LogPosition::new(Term::new(last.term.get() + 1), index)
}
