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

use super::change::SharedEvent;
use crate::Error;
use crate::sync::{Mutex, MutexGuard};

/// Bytes of events that may wait for one client. It is what a slow client can cost.
const BYTES_MAX: usize = 8 << 20;

/// Bytes of events that are told together if they have gathered. Some clients refuse responses of
/// four megabytes.
const MERGE_BYTES_MAX: usize = 64 << 10;

/// The client's responses in order.
#[derive(Debug, Default)]
pub(crate) struct WatchOutbox {
    queue: Mutex<OutboxQueue>,
    item_added: Notify,
}

#[derive(Debug, Default)]
struct OutboxQueue {
    items: VecDeque<OutboxItem>,
    bytes: usize,
    /// A watcher was turned away, and goes on when there is room.
    has_blocked_watcher: bool,
}

#[derive(Debug)]
pub(crate) enum OutboxItem {
    /// What happened to a watcher's keys.
    Events {
        /// The watcher, by the hub's number: the client may have used its own for another since.
        watcher: u64,
        /// Events of whole revisions.
        events: Vec<Arc<SharedEvent>>,
        /// Everything up to here is in this parcel or was sent before.
        revision: Revision,
    },
    /// Nothing comes any more.
    Closed(Error),
    /// A watcher has ended, because history that it had yet to see was compacted.
    Compacted {
        /// The watcher, by the hub's number.
        watcher: u64,
        /// The oldest revision that is left.
        compacted: Revision,
    },
    /// A word about watchers, as of a revision.
    Control(WatchResponse, Revision),
}

impl OutboxItem {
    fn weight(&self) -> usize {
        match self {
            Self::Events { events, .. } => weight_of(events),
            Self::Closed(_) | Self::Compacted { .. } | Self::Control(..) => 0,
        }
    }
}

impl WatchOutbox {
    /// Adds a word, for which there is always room: there is one for each request, and one for each
    /// end of a watcher.
    pub(crate) fn send_control(&self, response: WatchResponse, revision: Revision) {
        self.push(OutboxItem::Control(response, revision));
    }

    /// Ends the stream.
    pub(crate) fn close(&self, error: Error) {
        self.push(OutboxItem::Closed(error));
    }

    /// Adds a watcher's events. To be asked for [room](Self::has_room) first.
    pub(super) fn send_events(
        &self,
        watcher: u64,
        events: Vec<Arc<SharedEvent>>,
        revision: Revision,
    ) {
        self.push(OutboxItem::Events { watcher, events, revision });
    }

    /// Tells that a watcher was overtaken by compaction.
    pub(super) fn send_compacted(&self, watcher: u64, compacted: Revision) {
        self.push(OutboxItem::Compacted { watcher, compacted });
    }

    /// Whether events are taken. If not, whoever takes parcels [hears](Self::next) when there is room.
    pub(super) fn has_capacity(&self) -> bool {
        let mut queue = self.queue();
        queue.has_blocked_watcher |= queue.bytes >= BYTES_MAX;
        queue.bytes < BYTES_MAX
    }

    fn push(&self, item: OutboxItem) {
        let mut queue = self.queue();
        queue.bytes += item.weight();
        queue.items.push_back(item);
        drop(queue);
        self.item_added.notify_one();
    }

    /// The next parcel, and whether someone awaits the room that there is now. Cancel safe.
    pub(crate) async fn next(&self) -> (OutboxItem, bool) {
        loop {
            if let Some(next) = self.pop() {
                return next;
            }
            self.item_added.notified().await;
        }
    }

    fn pop(&self) -> Option<(OutboxItem, bool)> {
        let mut queue = self.queue();
        let mut item = queue.items.pop_front()?;
        let mut weight = item.weight();
        while let OutboxItem::Events { watcher, events, revision } = &mut item
            && let Some(OutboxItem::Events { watcher: next_watcher, events: more, revision: later }) =
                queue.items.front_mut()
            && watcher == next_watcher
            && weight + weight_of(more) <= MERGE_BYTES_MAX
        {
            weight += weight_of(more);
            events.append(more);
            *revision = *later;
            queue.items.pop_front();
        }
        queue.bytes -= weight;
        // Not at the first free byte: who comes back reads the history for it.
        let should_resume = queue.has_blocked_watcher && queue.bytes <= BYTES_MAX / 2;
        queue.has_blocked_watcher &= !should_resume;
        Some((item, should_resume))
    }

    fn queue(&self) -> MutexGuard<'_, OutboxQueue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn weight_of(events: &[Arc<SharedEvent>]) -> usize {
    events.iter().map(|event| event.weight()).sum()
}
