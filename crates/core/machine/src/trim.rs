//! Frees compacted history in idle time, in small steps that do not delay requests.
//!
//! Applying an entry trims about as much as it adds. That keeps a busy store small, but leaves an
//! idle one holding its last compacted events, so a timer frees the rest.

use alloc::collections::BTreeSet;
use core::time::Duration;

use synod_base::{KeyspaceId, Revision, Time};
use synod_keyspace::{Keyspaces, WatchCursor};

use crate::scan::ScanQueue;
use crate::state::MachineState;
use crate::watch::WatchTable;

/// Events freed in one step: well below a millisecond.
const EVENTS_MAX: usize = 500;

/// Delay between steps, which leaves time for other work.
const STEP_DELAY: Duration = Duration::from_millis(5);

/// Interval at which the holds for watchers are reevaluated.
const HOLD_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// History is held only for watchers that lag by less than this.
const WATCH_LAG_MAX: Duration = Duration::from_secs(60);

/// Schedules trimming, and tracks history holds.
#[derive(Debug, Default)]
pub(crate) struct HistoryTrimmer {
    due: Option<Time>,
    /// Keyspaces with a history hold.
    held_keyspaces: BTreeSet<KeyspaceId>,
}

/// The watches and scans that may still need history.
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

    /// Holds a keyspace's coming revisions until the next [update](Self::update_holds). An existing
    /// hold already covers them.
    pub(crate) fn hold_next_revisions(&mut self, keyspaces: &mut Keyspaces, keyspace: KeyspaceId) {
        if let Ok(newest) = keyspaces.revision(keyspace)
            && self.held_keyspaces.insert(keyspace)
        {
            keyspaces.hold_history(keyspace, Some(newest.next())).expect("the keyspace exists");
        }
    }

    /// Holds the history that slow watchers and long reads still need.
    pub(crate) fn update_holds(
        &mut self,
        now: Time,
        state: &mut MachineState,
        readers: HistoryReaders<'_>,
    ) {
        if !readers.watches.is_any_behind()
            && self.held_keyspaces.is_empty()
            && readers.scans.is_empty()
        {
            return;
        }
        let behind = readers.watches.lagging_cursors().map(|cursor| cursor.keyspace);
        let reading = readers.scans.required_history().map(|(keyspace, _)| keyspace);
        self.held_keyspaces.extend(behind.chain(reading));
        self.held_keyspaces.retain(|&keyspace| {
            let hold = readers.oldest_needed(now, state, keyspace);
            state.keyspaces.hold_history(keyspace, hold).expect("a watched keyspace exists");
            hold.is_some()
        });
    }

    fn trim_step(&self, now: Time, keyspaces: &mut Keyspaces, events_max: usize) -> Option<Time> {
        if keyspaces.trim(events_max) {
            Some(now + STEP_DELAY)
        } else {
            (!self.held_keyspaces.is_empty()).then(|| now + HOLD_CHECK_INTERVAL)
        }
    }
}

impl HistoryReaders<'_> {
    /// Returns the oldest revision of `keyspace` needed by a scan, or by a watcher within
    /// [`WATCH_LAG_MAX`].
    fn oldest_needed(
        self,
        now: Time,
        state: &MachineState,
        keyspace: KeyspaceId,
    ) -> Option<Revision> {
        let within_lag = self.watches.lagging_cursors().filter(|cursor| {
            cursor.keyspace == keyspace
                && age(now, state, cursor).is_some_and(|age| age < WATCH_LAG_MAX)
        });
        let read =
            self.scans.required_history().filter(|(scan_keyspace, _)| *scan_keyspace == keyspace);
        within_lag.map(|cursor| cursor.next).chain(read.map(|(_, revision)| revision)).min()
    }
}

/// Returns the age of the cursor's next revision: by the replicated clock, plus the local time
/// since that clock last advanced.
fn age(now: Time, state: &MachineState, cursor: &WatchCursor) -> Option<Duration> {
    let written = state.keyspaces.time(cursor.keyspace, cursor.next)?;
    let idle = now.since(state.clock_advanced_at);
    Some(state.keyspaces.clock().since(written).saturating_add(idle))
}
