//! Trimming in idle time: what was compacted is freed a little at a time, so that nobody waits
//! behind it.
//!
//! Entries trim as they apply, about as much as they add. That keeps a busy store small and leaves
//! an idle one with whatever the last compaction gave up; a timer frees the rest.

use alloc::collections::BTreeSet;
use core::time::Duration;

use synod_base::{KeyspaceId, Revision, Time};
use synod_keyspace::{Keyspaces, WatchCursor};

use crate::scan::ScanQueue;
use crate::state::MachineState;
use crate::watch::WatchTable;

/// Events freed in one step: well below a millisecond.
const EVENTS_MAX: usize = 500;

/// Time left to others between two steps.
const STEP_DELAY: Duration = Duration::from_millis(5);

/// When to look again at what is spared for watchers.
const HOLD_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// How far a watcher may be behind to be spared from compaction.
const WATCH_LAG_MAX: Duration = Duration::from_secs(60);

/// When to trim next, and what is spared.
#[derive(Debug, Default)]
pub(crate) struct HistoryTrimmer {
    due: Option<Time>,
    /// Keyspaces with spared events.
    held: BTreeSet<KeyspaceId>,
}

/// Those who have yet to see some of the history.
#[derive(Clone, Copy)]
pub(crate) struct HistoryReaders<'a> {
    pub(crate) watches: &'a WatchTable,
    pub(crate) scans: &'a ScanQueue,
}

impl HistoryTrimmer {
    pub(crate) fn next_timeout(&self) -> Option<Time> {
        self.due
    }

    /// Starts the timer if there is something to free.
    pub(crate) fn schedule(&mut self, now: Time, keyspaces: &mut Keyspaces) {
        if self.due.is_none() {
            self.due = self.trim_step(now, keyspaces, 0);
        }
    }

    pub(crate) fn on_timeout(
        &mut self,
        now: Time,
        state: &mut MachineState,
        readers: HistoryReaders<'_>,
    ) {
        if self.due.take_if(|due| *due <= now).is_some() {
            self.update_holds(now, state, readers);
            self.due = self.trim_step(now, &mut state.keyspaces, EVENTS_MAX);
        }
    }

    /// Has the history kept that slow watchers and long reads have yet to see.
    pub(crate) fn update_holds(
        &mut self,
        now: Time,
        state: &mut MachineState,
        readers: HistoryReaders<'_>,
    ) {
        if !readers.watches.is_any_behind() && self.held.is_empty() && readers.scans.is_empty() {
            return;
        }
        let behind = readers.watches.behind().map(|cursor| cursor.keyspace);
        let reading = readers.scans.required_history().map(|(keyspace, _)| keyspace);
        let mut keyspaces: BTreeSet<KeyspaceId> = behind.chain(reading).collect();
        keyspaces.append(&mut self.held);
        for keyspace in keyspaces {
            let hold = readers.oldest_needed(now, state, keyspace);
            state.keyspaces.hold_history(keyspace, hold).expect("a watched keyspace exists");
            if hold.is_some() {
                self.held.insert(keyspace);
            }
        }
    }

    fn trim_step(&self, now: Time, keyspaces: &mut Keyspaces, events_max: usize) -> Option<Time> {
        if keyspaces.trim(events_max) {
            Some(now + STEP_DELAY)
        } else {
            (!self.held.is_empty()).then(|| now + HOLD_CHECK_INTERVAL)
        }
    }
}

impl HistoryReaders<'_> {
    /// The oldest revision of `keyspace` that a watcher to be spared, or a read, has yet to see.
    fn oldest_needed(
        self,
        now: Time,
        state: &MachineState,
        keyspace: KeyspaceId,
    ) -> Option<Revision> {
        let within_lag = self.watches.behind().filter(|cursor| {
            cursor.keyspace == keyspace
                && age(now, state, cursor).is_some_and(|age| age < WATCH_LAG_MAX)
        });
        let read =
            self.scans.required_history().filter(|(scan_keyspace, _)| *scan_keyspace == keyspace);
        within_lag.map(|cursor| cursor.next).chain(read.map(|(_, revision)| revision)).min()
    }
}

/// How long ago the first revision was written that the cursor has not seen: by the agreed
/// clock as far as that has come, and by the timers' since then.
fn age(now: Time, state: &MachineState, cursor: &WatchCursor) -> Option<Duration> {
    let written = state.keyspaces.time(cursor.keyspace, cursor.next)?;
    let idle = now.since(state.clock_advanced_at);
    Some(state.keyspaces.clock().since(written).saturating_add(idle))
}
