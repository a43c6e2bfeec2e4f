//! Waiting for a change of some keys, for calls that the server answers by watching itself.

use std::sync::Arc;

use synod_store::{KeyRange, Revision};

use super::hub::{Hub, Watcher};
use super::outbox::{Outbox, Parcel};
use crate::Error;
use crate::convert::revision_number;

/// Watchers that end with their first event.
pub(crate) struct Waiting<'a> {
    hub: &'a Arc<Hub>,
    outbox: Arc<Outbox>,
    ids: Vec<u64>,
}

impl<'a> Waiting<'a> {
    pub(crate) fn new(hub: &'a Arc<Hub>) -> Self {
        Self { hub, outbox: Arc::default(), ids: Vec::new() }
    }

    /// Waits for changes of `range` after `revision`, too.
    pub(crate) fn or_for(self, range: KeyRange, revision: Revision) -> Self {
        self.add(range, revision, true)
    }

    /// Waits for deletions in `range` after `revision`, too.
    pub(crate) fn or_for_deletion(self, range: KeyRange, revision: Revision) -> Self {
        self.add(range, revision, false)
    }

    fn add(mut self, range: KeyRange, revision: Revision, wants_puts: bool) -> Self {
        let id = self.hub.add(Watcher {
            watch_id: 0,
            range,
            from: revision_number(revision.next()),
            wants_deletes: true,
            wants_puts,
            outbox: Arc::clone(&self.outbox),
            next: Revision::ZERO,
            had_events: false,
        });
        self.ids.push(id);
        self
    }

    /// Completes once there may be a change: whoever waits looks for it.
    pub(crate) async fn end(self) -> Result<(), Error> {
        let _following = self.hub.follow().await;
        loop {
            match self.outbox.next().await.0 {
                Parcel::Changes { .. } | Parcel::Overtaken { .. } => return Ok(()),
                Parcel::End(error) => return Err(error),
                Parcel::Word(..) => {}
            }
        }
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.ids.iter().for_each(|id| self.hub.remove(*id));
    }
}
