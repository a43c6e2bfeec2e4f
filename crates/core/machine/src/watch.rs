//! Watches: cursors over the history, with credit-based flow control.
//!
//! A watcher grants one credit per batch that it can accept. Nothing else is queued, because the
//! history is the queue. A lagging watcher's unread events are protected from trimming until the
//! oldest is a minute old.
//!
//! A watch on few keys may have a long history to scan. It does so in separate steps, so that it
//! does not block writes.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::mem;

use synod_base::{KeyspaceId, Revision, Time, mark};
use synod_keyspace::{Keyspaces, PollBudget, WatchCursor, WatchIndex};

use crate::load::KeyspaceHeads;
use crate::outbox::MachineOutbox;
use crate::output::{Error, MachineOutput, MachineResponse};
use crate::request::{OpenWatchRequest, RequestToken, WatchId};

#[derive(Debug, Default)]
pub(crate) struct WatchTable {
    watches: BTreeMap<WatchId, ActiveWatch>,
    index: WatchIndex,
    /// Watches that have not caught up.
    behind: BTreeSet<WatchId>,
    /// Watches with credit and more history to scan.
    scanning: BTreeSet<WatchId>,
    /// The time of the next scan step.
    scan_due: Time,
    /// Watches to feed, each with its first new matching revision.
    woken: BTreeMap<WatchId, Revision>,
}

#[derive(Debug)]
struct ActiveWatch {
    cursor: WatchCursor,
    credit: u32,
    /// Whether all matching events were delivered. If so, the cursor does not advance until the
    /// next match.
    caught_up: bool,
}

impl WatchTable {
    /// Removes all watches and returns their ids.
    pub(crate) fn drain(&mut self) -> impl Iterator<Item = WatchId> + use<> {
        mem::take(self).watches.into_keys()
    }

    pub(crate) fn remove(&mut self, id: WatchId) {
        self.watches.remove(&id);
        self.behind.remove(&id);
        self.scanning.remove(&id);
        self.index.remove(id.get());
    }

    /// Returns the time of the next scan step, if any.
    pub(crate) fn next_timeout(&self) -> Option<Time> {
        if self.scanning.is_empty() { None } else { Some(self.scan_due) }
    }

    /// Returns the cursors of the watches that have not caught up.
    pub(crate) fn lagging_cursors(&self) -> impl Iterator<Item = &WatchCursor> {
        self.behind.iter().map(|id| &self.watches[id].cursor)
    }

    pub(crate) fn is_any_behind(&self) -> bool {
        !self.behind.is_empty()
    }

    /// Marks the watches that match the events of a new revision.
    pub(crate) fn wake(&mut self, keyspaces: &Keyspaces, keyspace: KeyspaceId, revision: Revision) {
        if self.index.is_empty() {
            return;
        }
        if keyspaces.events(keyspace, revision).next().is_none() {
            // The entry exceeded the hold limits, and has freed its own first revisions. Any watch
            // may have matched them, so each must fail.
            let affected =
                self.watches.iter().filter(|(_, watch)| watch.cursor.keyspace == keyspace);
            for (id, _) in affected {
                self.woken.entry(*id).or_insert(revision);
            }
        }
        for event in keyspaces.events(keyspace, revision) {
            for watcher in self.index.matching(keyspace, &event.kv.key) {
                self.woken.entry(WatchId::new(watcher)).or_insert(revision);
            }
        }
    }
}

/// Feeds watches from the history.
pub(crate) struct WatchFeeder<'a, M> {
    pub(crate) watches: &'a mut WatchTable,
    pub(crate) keyspaces: &'a Keyspaces,
    pub(crate) budget: PollBudget,
    pub(crate) out: &'a mut MachineOutbox<M>,
}

impl<M> WatchFeeder<'_, M> {
    pub(crate) fn open(&mut self, now: Time, token: RequestToken, request: OpenWatchRequest) {
        let OpenWatchRequest { watch: id, keyspace, range, from, credit } = request;
        match self.keyspaces.watch(keyspace, range, from) {
            Ok(cursor) => {
                let start = cursor.next;
                self.watches.index.add(id.get(), keyspace, &cursor.range);
                let watch = ActiveWatch { cursor, credit, caught_up: false };
                self.watches.watches.insert(id, watch);
                self.out.reply(token, Ok(MachineResponse::WatchOpened { start }));
                self.feed_watch(now, id);
            }
            Err(error) => self.out.reply(token, Err(Error::Rejected(error))),
        }
    }

    /// Credit for a watch that has ended meanwhile is ignored.
    pub(crate) fn on_credit(&mut self, now: Time, id: WatchId, batches: u32) {
        if let Some(watch) = self.watches.watches.get_mut(&id) {
            watch.credit = watch.credit.saturating_add(batches);
            self.feed_watch(now, id);
        }
    }

    pub(crate) fn feed_woken(&mut self, now: Time) {
        for (id, revision) in &mem::take(&mut self.watches.woken) {
            // The watch may have been closed since it was woken.
            let Some(watch) = self.watches.watches.get_mut(id) else { continue };
            if watch.caught_up {
                watch.cursor.next = watch.cursor.next.max(*revision);
                watch.caught_up = false;
            }
            self.feed_watch(now, *id);
        }
    }

    fn feed_watch(&mut self, now: Time, id: WatchId) {
        let watch = self.watches.watches.get_mut(&id).expect("the caller found it");
        self.watches.scanning.remove(&id);
        while watch.credit > 0 && !watch.caught_up {
            match self.keyspaces.poll(&mut watch.cursor, self.budget) {
                Ok(poll) => {
                    watch.caught_up = poll.caught_up;
                    if !poll.events.is_empty() {
                        watch.credit -= 1;
                        let (events, revision) = (poll.events, poll.revision);
                        self.out.push(MachineOutput::WatchBatch { watch: id, events, revision });
                    } else if !poll.caught_up {
                        self.watches.scanning.insert(id);
                        self.watches.scan_due = now;
                        break;
                    }
                }
                Err(error) => {
                    self.watches.remove(id);
                    let error = Error::Rejected(error);
                    self.out.push(MachineOutput::WatchEnded { watch: id, error });
                    return;
                }
            }
        }
        if watch.caught_up {
            self.watches.behind.remove(&id);
        } else {
            self.watches.behind.insert(id);
        }
    }

    /// Resumes every watch after a snapshot has replaced the state. A watch that the new history
    /// does not reach fails with `Compacted`.
    ///
    /// A caught-up watch has seen everything up to `previous_heads`, however old its cursor is. If
    /// the events between the two states are compacted, it is unknown whether they matched.
    pub(crate) fn resume_after_snapshot(&mut self, now: Time, previous_heads: &KeyspaceHeads) {
        let ids: Vec<WatchId> = self.watches.watches.keys().copied().collect();
        for id in ids {
            mark!(ReplicaWatchReseated);
            if let Some(watch) = self.watches.watches.get_mut(&id) {
                if watch.caught_up
                    && let Some(seen) = previous_heads.revision(watch.cursor.keyspace)
                {
                    watch.cursor.next = watch.cursor.next.max(seen.next());
                }
                watch.caught_up = false;
                self.feed_watch(now, id);
            }
        }
    }

    /// Advances one watch's scan of the history.
    pub(crate) fn on_timeout(&mut self, now: Time) {
        if let Some(id) = self.watches.scanning.first().copied() {
            self.feed_watch(now, id);
        }
    }
}
