//! Which revisions may be told: one is applied, and then its withdrawn endpoints are done, too.

use std::collections::VecDeque;
use std::future::pending;
use std::sync::Arc;

use synod_store::Revision;
use tokio::sync::watch;

use crate::Withdrawal;

/// Tells revisions in their order: as routed at once, and as applied when what they withdrew is over.
pub(super) struct RevisionPublisher {
    routed: Arc<watch::Sender<Revision>>,
    applied: Arc<watch::Sender<Revision>>,
    /// What is waited for, and the newest revision that waits for nothing more.
    pending: VecDeque<(Withdrawal, Revision)>,
}

impl RevisionPublisher {
    pub(super) fn new(
        routed: Arc<watch::Sender<Revision>>,
        applied: Arc<watch::Sender<Revision>>,
    ) -> Self {
        Self { routed, applied, pending: VecDeque::new() }
    }

    /// Revisions from here on are told after this withdrawal.
    pub(super) fn add_withdrawal(&mut self, withdrawal: Withdrawal) {
        if !withdrawal.is_drained() {
            let last = self.pending.back().map_or(*self.applied.borrow(), |(_, last)| *last);
            self.pending.push_back((withdrawal, last));
        }
    }

    /// Requests are routed by `revision`.
    pub(super) fn set_routed(&mut self, revision: Revision) {
        self.routed.send_replace(revision);
        match self.pending.back_mut() {
            Some((_, last)) => *last = revision,
            None => drop(self.applied.send_replace(revision)),
        }
    }

    /// Waits for the oldest withdrawal and tells its revision; for ever when there is none.
    ///
    /// Cancel safety: may be dropped and called again.
    pub(super) async fn publish_next(&mut self) {
        let Some((withdrawal, revision)) = self.pending.front() else { return pending().await };
        withdrawal.drained().await;
        self.applied.send_replace(*revision);
        self.pending.pop_front();
    }
}
