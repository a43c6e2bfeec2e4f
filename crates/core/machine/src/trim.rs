//! Trimming in idle time: what was compacted is freed a little at a time, so that nobody waits
//! behind it.
//!
//! Entries trim as they apply, about as much as they add. That keeps a busy store small and leaves
//! an idle one with whatever the last compaction gave up; a timer frees the rest.

use alloc::collections::BTreeSet;
use core::time::Duration;

use synod_base::{KeyspaceId, Revision, Time};
use synod_keyspace::{Keyspaces, WatchCursor};

use crate::scan::Scans;
use crate::state::State;
use crate::watch::Watches;

/// Events freed in one step: well below a millisecond.
const EVENTS_MAX: usize = 500;

/// Time left to others between two steps.
const PAUSE: Duration = Duration::from_millis(5);

/// When to look again at what is spared for watchers.
const SPARED_PAUSE: Duration = Duration::from_secs(5);

/// How far a watcher may be behind to be spared from compaction.
const SPARED_FOR: Duration = Duration::from_secs(60);

/// When to trim next, and what is spared.
#[derive(Debug, Default)]
pub(crate) struct Trimmer {
    due: Option<Time>,
    /// Keyspaces with spared events.
    spared: BTreeSet<KeyspaceId>,
}

/// Those who have yet to see some of the history.
#[derive(Clone, Copy)]
pub(crate) struct Readers<'a> {
    pub(crate) watches: &'a Watches,
    pub(crate) scans: &'a Scans,
}

impl Trimmer {
    pub(crate) fn next_timeout(&self) -> Option<Time> {
        self.due
    }

    /// Starts the timer if there is something to free.
    pub(crate) fn schedule(&mut self, now: Time, keyspaces: &mut Keyspaces) {
        if self.due.is_none() {
            self.due = self.trim_again(now, keyspaces, 0);
        }
    }

    pub(crate) fn on_timeout(&mut self, now: Time, state: &mut State, readers: Readers<'_>) {
        if self.due.take_if(|due| *due <= now).is_some() {
            self.spare(now, state, readers);
            self.due = self.trim_again(now, &mut state.keyspaces, EVENTS_MAX);
        }
    }

    /// Has the history kept that slow watchers and long reads have yet to see.
    pub(crate) fn spare(&mut self, now: Time, state: &mut State, readers: Readers<'_>) {
        if !readers.watches.is_any_behind() && self.spared.is_empty() && readers.scans.is_empty() {
            return;
        }
        let behind = readers.watches.behind().map(|cursor| cursor.keyspace);
        let reading = readers.scans.needs().map(|(keyspace, _)| keyspace);
        let mut keyspaces: BTreeSet<KeyspaceId> = behind.chain(reading).collect();
        keyspaces.append(&mut self.spared);
        for keyspace in keyspaces {
            let spared = readers.spared(now, state, keyspace);
            state.keyspaces.hold_history(keyspace, spared).expect("a watched keyspace exists");
            if spared.is_some() {
                self.spared.insert(keyspace);
            }
        }
    }

    fn trim_again(&self, now: Time, keyspaces: &mut Keyspaces, events_max: usize) -> Option<Time> {
        if keyspaces.trim(events_max) {
            Some(now + PAUSE)
        } else {
            (!self.spared.is_empty()).then(|| now + SPARED_PAUSE)
        }
    }
}

impl Readers<'_> {
    /// The oldest revision of `keyspace` that a watcher to be spared, or a read, has yet to see.
    fn spared(self, now: Time, state: &State, keyspace: KeyspaceId) -> Option<Revision> {
        let close = self.watches.behind().filter(|cursor| {
            cursor.keyspace == keyspace
                && age(now, state, cursor).is_some_and(|age| age < SPARED_FOR)
        });
        let read = self.scans.needs().filter(|(of, _)| *of == keyspace);
        close.map(|cursor| cursor.next).chain(read.map(|(_, revision)| revision)).min()
    }
}

/// How long ago the first revision was written that the cursor has not seen: by the agreed
/// clock as far as that has come, and by the timers' since then.
fn age(now: Time, state: &State, cursor: &WatchCursor) -> Option<Duration> {
    let written = state.keyspaces.time(cursor.keyspace, cursor.next)?;
    let idle = now.since(state.clock_moved);
    Some(state.keyspaces.clock().since(written).saturating_add(idle))
}
