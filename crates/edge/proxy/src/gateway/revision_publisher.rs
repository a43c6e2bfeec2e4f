//! Publishes the gateway's progress, which agents wait for. A store revision is *routed* once
//! requests follow it, and *applied* once the endpoints that it removed have also drained.

use std::collections::VecDeque;
use std::future::pending;
use std::sync::Arc;

use synod_store::Revision;
use tokio::sync::watch;

use crate::Withdrawal;

/// Publishes revisions in order: as routed immediately, and as applied once their withdrawn
/// endpoints have drained.
pub(super) struct RevisionPublisher {
    routed: Arc<watch::Sender<Revision>>,
    applied: Arc<watch::Sender<Revision>>,
    /// Unfinished withdrawals, each with the revision to publish when it completes.
    pending: VecDeque<(Withdrawal, Revision)>,
}

impl RevisionPublisher {
    pub(super) fn new(
        routed: Arc<watch::Sender<Revision>>,
        applied: Arc<watch::Sender<Revision>>,
    ) -> Self {
        Self { routed, applied, pending: VecDeque::new() }
    }

    /// Delays publishing later revisions as applied until `withdrawal` completes.
    pub(super) fn add_withdrawal(&mut self, withdrawal: Withdrawal) {
        if !withdrawal.is_drained() {
            let last = self.pending.back().map_or(*self.applied.borrow(), |(_, last)| *last);
            self.pending.push_back((withdrawal, last));
        }
    }

    /// Records that requests are now routed by `revision`.
    pub(super) fn set_routed(&mut self, revision: Revision) {
        self.routed.send_replace(revision);
        match self.pending.back_mut() {
            Some((_, last)) => *last = revision,
            None => drop(self.applied.send_replace(revision)),
        }
    }

    /// Waits for the oldest withdrawal and publishes its revision. Never completes if there is
    /// none.
    ///
    /// Cancel safety: may be dropped and called again.
    pub(super) async fn publish_next(&mut self) {
        let Some((withdrawal, revision)) = self.pending.front() else { return pending().await };
        withdrawal.drained().await;
        self.applied.send_replace(*revision);
        self.pending.pop_front();
    }
}
