//! Watch cursors, which are positions in the history. There are no per-watcher queues: lagging and
//! up-to-date watchers read the same events.

use alloc::sync::Arc;
use alloc::vec::Vec;

use synod_base::{KeyspaceId, Revision, mark};

use crate::{Error, Event, KeyRange, Keyspaces};

/// Maximum number of events that one poll scans, except to finish a revision.
const SCAN_MAX: usize = 10_000;

/// A watcher's position in the history of a keyspace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchCursor {
    pub keyspace: KeyspaceId,
    pub range: KeyRange,
    /// The next revision to deliver. It may be in the future.
    pub next: Revision,
}

/// Limits the size of one poll. A revision is never split, so the last one may exceed the limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PollBudget {
    pub events_max: usize,
    /// Limit on the total size of keys and values.
    pub bytes_max: u64,
}

impl Default for PollBudget {
    fn default() -> Self {
        Self { events_max: 1000, bytes_max: 1 << 20 }
    }
}

/// The next events of a cursor.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WatchPoll {
    /// The events of whole revisions, in order. It may be empty though the cursor moved.
    pub events: Vec<Arc<Event>>,
    /// Everything up to and including this revision was delivered.
    pub revision: Revision,
    /// Whether the cursor is up to date. If so, wait for a wake-up; otherwise poll again.
    pub caught_up: bool,
}

impl Keyspaces {
    /// Creates a cursor that starts at `from`, or after the newest revision.
    ///
    /// # Errors
    /// Fails if the keyspace is unknown, the single key is empty, or `from` is compacted.
    pub fn watch(
        &self,
        keyspace: KeyspaceId,
        range: KeyRange,
        from: Option<Revision>,
    ) -> Result<WatchCursor, Error> {
        let state = self.keyspace(keyspace)?;
        range.check()?;
        let next = from.unwrap_or(state.revision.next());
        if next < state.compaction {
            return Err(Error::Compacted { requested: next, compacted: state.compaction });
        }
        Ok(WatchCursor { keyspace, range, next })
    }

    /// Returns the next events and advances `cursor`. Compacted events are delivered as long as
    /// this member still holds them.
    ///
    /// # Errors
    /// Fails with `Compacted` if the cursor's next events were freed. The cursor does not move in
    /// that case.
    pub fn poll(&self, cursor: &mut WatchCursor, budget: PollBudget) -> Result<WatchPoll, Error> {
        let keyspace = self.keyspace(cursor.keyspace)?;
        let history = &keyspace.history;
        // Revisions 0 and 1 have no events, so a cursor that starts there misses nothing.
        if cursor.next < history.floor() && cursor.next < keyspace.compaction {
            mark!(KeyspaceWatchOvertaken);
            let (requested, compacted) = (cursor.next, keyspace.compaction);
            return Err(Error::Compacted { requested, compacted });
        }
        let mut next = cursor.next.max(history.floor());
        let (mut events, mut bytes, mut scanned) = (Vec::new(), 0, 0);
        while next < history.next()
            && events.len() < budget.events_max
            && bytes < budget.bytes_max
            && scanned < SCAN_MAX
        {
            for event in history.events(next) {
                scanned += 1;
                if cursor.range.contains(&event.kv.key) {
                    bytes += event.kv.key.len() as u64 + event.kv.value.len() as u64;
                    events.push(Arc::clone(event));
                }
            }
            next = next.next();
        }
        if next < history.next() {
            mark!(KeyspaceWatchBehind);
        }
        cursor.next = next;
        let caught_up = next >= history.next();
        let revision = if caught_up { keyspace.revision } else { Revision::new(next.get() - 1) };
        Ok(WatchPoll { events, revision, caught_up })
    }
}
