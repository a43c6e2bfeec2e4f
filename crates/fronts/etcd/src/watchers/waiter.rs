//! Lets a handler, such as `Lock`, wait until some keys change.

use std::sync::Arc;

use synod_store::{KeyRange, Revision};

use super::hub::{RangeWatcher, WatchHub};
use super::outbox::{OutboxItem, WatchOutbox};
use crate::Error;
use crate::convert::revision_number;

/// Waits for the first event in any of several ranges.
pub(crate) struct ChangeWaiter<'a> {
    hub: &'a Arc<WatchHub>,
    outbox: Arc<WatchOutbox>,
    ids: Vec<u64>,
}

impl<'a> ChangeWaiter<'a> {
    pub(crate) fn new(hub: &'a Arc<WatchHub>) -> Self {
        Self { hub, outbox: Arc::default(), ids: Vec::new() }
    }

    /// Also waits for any change in `range` after `revision`.
    pub(crate) fn or_change(self, range: KeyRange, revision: Revision) -> Self {
        self.add(range, revision, true)
    }

    /// Also waits for a deletion in `range` after `revision`.
    pub(crate) fn or_deletion(self, range: KeyRange, revision: Revision) -> Self {
        self.add(range, revision, false)
    }

    fn add(mut self, range: KeyRange, revision: Revision, wants_puts: bool) -> Self {
        let id = self.hub.add(RangeWatcher {
            watch_id: 0,
            range,
            start_revision: revision_number(revision.next()),
            wants_deletes: true,
            wants_puts,
            outbox: Arc::clone(&self.outbox),
            next_revision: Revision::ZERO,
            had_events: false,
        });
        self.ids.push(id);
        self
    }

    /// Completes once a change may have happened. The caller must read the keys again.
    pub(crate) async fn wait(self) -> Result<(), Error> {
        let _subscription = self.hub.subscribe().await;
        loop {
            match self.outbox.next().await.0 {
                OutboxItem::Events { .. } | OutboxItem::Compacted { .. } => return Ok(()),
                OutboxItem::Closed(error) => return Err(error),
                OutboxItem::Control(..) => {}
            }
        }
    }
}

impl Drop for ChangeWaiter<'_> {
    fn drop(&mut self) {
        self.ids.iter().for_each(|id| self.hub.remove(*id));
    }
}
