//! What waits to be sent to one client.
//!
//! An outbox *has room* until its events weigh [`BYTES_MAX`], and is *full* from then on. Once a watcher
//! was turned away, its room is *awaited*: when half of it is free, the past reader is woken. Answers and
//! ends of watchers are always taken.

use std::collections::VecDeque;
use std::sync::{Arc, PoisonError};

use synod_etcd_proto::etcdserverpb::WatchResponse;
use synod_store::Revision;
use tokio::sync::Notify;

use super::change::Change;
use crate::Error;
use crate::sync::{Mutex, MutexGuard};

/// Bytes of events that may wait for one client. It is what a slow client can cost.
const BYTES_MAX: usize = 8 << 20;

/// Bytes of events that are told together if they have gathered. Some clients refuse responses of
/// four megabytes.
const TOGETHER_MAX: usize = 64 << 10;

/// The client's responses in order.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    queue: Mutex<Queue>,
    filled: Notify,
}

#[derive(Debug, Default)]
struct Queue {
    parcels: VecDeque<Parcel>,
    bytes: usize,
    /// A watcher was turned away, and goes on when there is room.
    is_room_awaited: bool,
}

#[derive(Debug)]
pub(crate) enum Parcel {
    /// What happened to a watcher's keys.
    Changes {
        /// The watcher, by the hub's number: the client may have used its own for another since.
        watcher: u64,
        /// Events of whole revisions.
        changes: Vec<Arc<Change>>,
        /// Everything up to here is in this parcel or was sent before.
        revision: Revision,
    },
    /// Nothing comes any more.
    End(Error),
    /// A watcher has ended, because history that it had yet to see was compacted.
    Overtaken {
        /// The watcher, by the hub's number.
        watcher: u64,
        /// The oldest revision that is left.
        compacted: Revision,
    },
    /// A word about watchers, as of a revision.
    Word(WatchResponse, Revision),
}

impl Parcel {
    fn weight(&self) -> usize {
        match self {
            Self::Changes { changes, .. } => weight_of(changes),
            Self::End(_) | Self::Overtaken { .. } | Self::Word(..) => 0,
        }
    }
}

impl Outbox {
    /// Adds a word, for which there is always room: there is one for each request, and one for each
    /// end of a watcher.
    pub(crate) fn say(&self, word: WatchResponse, revision: Revision) {
        self.push(Parcel::Word(word, revision));
    }

    /// Ends the stream.
    pub(crate) fn end(&self, error: Error) {
        self.push(Parcel::End(error));
    }

    /// Adds a watcher's events. To be asked for [room](Self::has_room) first.
    pub(super) fn send(&self, watcher: u64, changes: Vec<Arc<Change>>, revision: Revision) {
        self.push(Parcel::Changes { watcher, changes, revision });
    }

    /// Tells that a watcher was overtaken by compaction.
    pub(super) fn overtaken(&self, watcher: u64, compacted: Revision) {
        self.push(Parcel::Overtaken { watcher, compacted });
    }

    /// Whether events are taken. If not, whoever takes parcels [hears](Self::next) when there is room.
    pub(super) fn has_room(&self) -> bool {
        let mut queue = self.queue();
        queue.is_room_awaited |= queue.bytes >= BYTES_MAX;
        queue.bytes < BYTES_MAX
    }

    fn push(&self, parcel: Parcel) {
        let mut queue = self.queue();
        queue.bytes += parcel.weight();
        queue.parcels.push_back(parcel);
        drop(queue);
        self.filled.notify_one();
    }

    /// The next parcel, and whether someone awaits the room that there is now. Cancel safe.
    pub(crate) async fn next(&self) -> (Parcel, bool) {
        loop {
            if let Some(next) = self.pop() {
                return next;
            }
            self.filled.notified().await;
        }
    }

    fn pop(&self) -> Option<(Parcel, bool)> {
        let mut queue = self.queue();
        let mut parcel = queue.parcels.pop_front()?;
        let mut weight = parcel.weight();
        while let Parcel::Changes { watcher, changes, revision } = &mut parcel
            && let Some(Parcel::Changes { watcher: of, changes: more, revision: later }) =
                queue.parcels.front_mut()
            && watcher == of
            && weight + weight_of(more) <= TOGETHER_MAX
        {
            weight += weight_of(more);
            changes.append(more);
            *revision = *later;
            queue.parcels.pop_front();
        }
        queue.bytes -= weight;
        // Not at the first free byte: who comes back reads the history for it.
        let is_due = queue.is_room_awaited && queue.bytes <= BYTES_MAX / 2;
        queue.is_room_awaited &= !is_due;
        Some((parcel, is_due))
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn weight_of(changes: &[Arc<Change>]) -> usize {
    changes.iter().map(|change| change.weight()).sum()
}
