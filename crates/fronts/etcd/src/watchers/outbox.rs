//! The queue of watch responses for one client.
//!
//! An outbox is full once its events reach [`BYTES_MAX`]. If a watcher finds it full, the history
//! reader is woken after it has drained to half. Control responses and cancellations are always
//! accepted.

use std::collections::VecDeque;
use std::sync::{Arc, PoisonError};

use synod_etcd_proto::etcdserverpb::WatchResponse;
use synod_store::Revision;
use tokio::sync::Notify;

use super::shared_event::SharedEvent;
use crate::Error;
use crate::sync::{Mutex, MutexGuard};

/// The limit on queued event bytes, which bounds the memory used by a slow client.
const BYTES_MAX: usize = 8 << 20;

/// The size up to which queued events are merged into one response. Some clients reject responses
/// of 4 MB.
const MERGE_BYTES_MAX: usize = 64 << 10;

#[derive(Debug, Default)]
pub(crate) struct WatchOutbox {
    queue: Mutex<OutboxQueue>,
    item_added: Notify,
}

#[derive(Debug, Default)]
struct OutboxQueue {
    items: VecDeque<OutboxItem>,
    bytes: usize,
    /// Whether a watcher found the outbox full, and is waiting for it to drain.
    has_blocked_watcher: bool,
}

#[derive(Debug)]
pub(crate) enum OutboxItem {
    Events {
        /// The hub id. The client may have reused its own watch id in the meantime.
        watcher: u64,
        /// Events of whole revisions.
        events: Vec<Arc<SharedEvent>>,
        /// All events up to this revision are in this item or an earlier one.
        revision: Revision,
    },
    /// Ends the stream with an error.
    Closed(Error),
    /// A watcher was cancelled, because events that it needed were compacted.
    Compacted {
        /// The hub id.
        watcher: u64,
        /// The oldest revision that is left.
        compacted: Revision,
    },
    /// A created, canceled or progress response, and the revision for its header.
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
    /// Queues a control response, even if the outbox is full. There is only one per request or
    /// cancelled watcher.
    pub(crate) fn send_control(&self, response: WatchResponse, revision: Revision) {
        self.push(OutboxItem::Control(response, revision));
    }

    /// Ends the stream.
    pub(crate) fn close(&self, error: Error) {
        self.push(OutboxItem::Closed(error));
    }

    /// Queues a watcher's events. Check [`Self::has_capacity`] first.
    pub(super) fn send_events(
        &self,
        watcher: u64,
        events: Vec<Arc<SharedEvent>>,
        revision: Revision,
    ) {
        self.push(OutboxItem::Events { watcher, events, revision });
    }

    pub(super) fn send_compacted(&self, watcher: u64, compacted: Revision) {
        self.push(OutboxItem::Compacted { watcher, compacted });
    }

    /// Returns whether events may be queued. If not, [`Self::next`] reports when the outbox has
    /// drained.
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

    /// Returns the next item, and whether blocked watchers should now resume. Cancel safe.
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
        // Wait until half is free, because each resumption costs a read of the history.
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
