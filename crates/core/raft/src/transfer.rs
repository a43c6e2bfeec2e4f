//! Leadership transfer (thesis §3.10).
//!
//! The leader queues new commands, waits until the target has the whole log, and sends it
//! `TimeoutNow`. The target skips the pre-vote, and voters may grant their vote despite a live
//! leader. If the transfer takes longer than an election timeout, the leader aborts it.

use synod_base::{MemberId, mark};

use crate::context::RaftContext;
use crate::journal::RaftJournal;
use crate::progress::FollowerProgress;
use crate::role::LeaderState;
use crate::timers::RaftTimer;
use crate::{MessageBody, RaftError, RaftOutput, RaftToken};

/// Tracks the transfer in progress, if any, even after the leader steps down.
#[derive(Debug, Default)]
pub(crate) struct LeadershipTransfer {
    pending: Option<PendingTransfer>,
}

#[derive(Debug)]
struct PendingTransfer {
    token: RaftToken,
    to: MemberId,
    is_notified: bool,
}

/// The leader's side of a transfer. The target's side is in the `election` module.
pub(crate) struct TransferHandler<'a> {
    pub(crate) transfer: &'a mut LeadershipTransfer,
    pub(crate) leader_state: &'a LeaderState,
    pub(crate) journal: &'a RaftJournal,
    pub(crate) context: &'a mut RaftContext,
}

impl LeadershipTransfer {
    pub(crate) const fn is_pending(&self) -> bool {
        self.pending.is_some()
    }

    /// Schedules another `TimeoutNow`, since the last one may be lost.
    pub(crate) const fn retry(&mut self) {
        if let Some(pending) = &mut self.pending {
            pending.is_notified = false;
        }
    }

    pub(crate) fn on_transfer_timeout(&mut self, context: &mut RaftContext) {
        if let Some(pending) = self.pending.take() {
            mark!(RaftTransferTimedOut);
            context.reject(pending.token, RaftError::TransferTimedOut);
        }
    }

    /// Finishes the pending transfer, which has succeeded if the new leader is its target.
    pub(crate) fn on_leader_known(&mut self, leader: MemberId, context: &mut RaftContext) {
        let Some(PendingTransfer { token, to, .. }) = self.pending.take() else { return };
        context.timers.clear(RaftTimer::Transfer);
        if to == leader {
            mark!(RaftTransferred);
            context.outputs.push(RaftOutput::Transferred { token, to });
        } else {
            context.reject(token, RaftError::TransferTimedOut);
        }
    }
}

impl TransferHandler<'_> {
    pub(crate) fn on_transfer(&mut self, token: RaftToken, to: Option<MemberId>) {
        if self.transfer.is_pending() {
            return self.context.reject(token, RaftError::Busy);
        }
        let Some(to) = to.or_else(|| self.best_target()) else {
            return self.context.reject(token, RaftError::InvalidChange("there is no other voter"));
        };
        if to == self.context.id {
            return self.context.outputs.push(RaftOutput::Transferred { token, to });
        }
        if !self.journal.membership().is_voter(to) {
            return self
                .context
                .reject(token, RaftError::InvalidChange("the target is not a voter"));
        }
        self.transfer.pending = Some(PendingTransfer { token, to, is_notified: false });
        self.context.start_timer(RaftTimer::Transfer, self.context.options.election_timeout);
    }

    /// Sends `TimeoutNow` once the target has the whole log.
    pub(crate) fn flush(&mut self) {
        let is_caught_up =
            |progress: &FollowerProgress| progress.matched == self.journal.last().index;
        if let Some(pending) = &mut self.transfer.pending
            && !pending.is_notified
            && self.leader_state.progress.get(pending.to).is_some_and(is_caught_up)
        {
            pending.is_notified = true;
            self.context.send(self.journal, pending.to, MessageBody::TimeoutNow);
        }
    }

    /// Returns the most up-to-date voter. Recent contact takes priority, since a voter that is down
    /// may also have the whole log.
    fn best_target(&self) -> Option<MemberId> {
        let membership = self.journal.membership();
        let voters =
            self.leader_state.progress.iter().filter(|(member, _)| membership.is_voter(*member));
        let rank = |progress: &FollowerProgress| {
            (self.context.is_recent(progress.last_seen), progress.matched)
        };
        voters.max_by_key(|(_, progress)| rank(progress)).map(|(member, _)| member)
    }
}
