//! Membership changes (Raft §6).
//!
//! A change of voters goes through a joint membership, in which decisions need a majority of both
//! the old and the new voters. Once that is committed, the leader appends the final membership. A
//! membership takes effect as soon as it is appended. Learners are added and removed in a single
//! step, since they are not part of any quorum.
//!
//! Only one change runs at a time, and only on a leader that has committed an entry in its own
//! term. Otherwise two leaders could each start from a membership that the other has already
//! replaced.

use synod_base::{LogIndex, LogPosition, MemberId, mark};

use crate::context::RaftContext;
use crate::journal::RaftJournal;
use crate::progress::ReplicationState;
use crate::role::LeaderState;
use crate::{
    EntryPayload, Membership, MembershipChange, MessageBody, RaftError, RaftOutput, RaftToken,
};

/// Tracks the unfinished change that this member started, if any, even after the member steps down.
#[derive(Debug, Default)]
pub(crate) struct ChangeTracker {
    pending: Option<PendingChange>,
}

#[derive(Debug)]
struct PendingChange {
    token: RaftToken,
    /// The position of the change's first entry.
    position: LogPosition,
    /// The final membership.
    target: Membership,
}

/// Runs membership changes on the leader.
pub(crate) struct ChangeHandler<'a> {
    pub(crate) changes: &'a mut ChangeTracker,
    pub(crate) leader_state: &'a mut LeaderState,
    pub(crate) is_transferring: bool,
    pub(crate) journal: &'a mut RaftJournal,
    pub(crate) context: &'a mut RaftContext,
}

impl ChangeTracker {
    /// Reports the pending change as complete if its last step is committed.
    pub(crate) fn on_committed(&mut self, journal: &RaftJournal, context: &mut RaftContext) {
        let is_complete = |change: &mut PendingChange| {
            change.position.index <= journal.commit() && !journal.committed_membership().is_joint()
        };
        if let Some(PendingChange { token, .. }) = self.pending.take_if(is_complete) {
            context.outputs.push(RaftOutput::Changed { token });
        }
    }

    /// Fails the pending change if truncating the log from `index` removed it.
    pub(crate) fn on_truncated(&mut self, index: LogIndex, context: &mut RaftContext) {
        if let Some(change) = self.pending.take_if(|change| change.position.index >= index) {
            mark!(RaftChangeTruncated);
            // A member that still has the entries may become leader and commit them.
            context.reject(
                change.token,
                RaftError::Unknown("another leader overwrote the entry on this member"),
            );
        }
    }

    /// Resolves the pending change after a snapshot has replaced the whole log. If the snapshot
    /// covers the change, its membership determines the result.
    pub(crate) fn on_log_replaced(&mut self, journal: &RaftJournal, context: &mut RaftContext) {
        self.on_truncated(journal.snapshot_position().index.next(), context);
        let Some(change) = self.pending.take() else { return };
        mark!(RaftChangeSettledBySnapshot);
        if journal.committed_membership() == &change.target {
            context.outputs.push(RaftOutput::Changed { token: change.token });
        } else {
            // The change may have succeeded and been followed by another.
            context.reject(change.token, RaftError::Unknown("a snapshot replaced the log entries"));
        }
    }
}

impl ChangeHandler<'_> {
    pub(crate) fn on_change(&mut self, token: RaftToken, change: &MembershipChange) {
        match self.next_membership(change) {
            Ok(membership) => {
                let target = membership.without_outgoing();
                let position = self.append(membership);
                self.changes.pending = Some(PendingChange { token, position, target });
            }
            Err(error) => {
                mark!(RaftChangeRefused);
                self.context.reject(token, error);
            }
        }
    }

    /// Appends the final membership as soon as the joint one is committed.
    pub(crate) fn on_committed(&mut self) {
        self.changes.on_committed(self.journal, self.context);
        if self.journal.membership().is_joint() && self.can_change_membership() {
            mark!(RaftJointLeft);
            self.append(self.journal.membership().without_outgoing());
        }
    }

    /// Returns whether the leader must resign because its removal is committed. If so, triggers an
    /// election on an up-to-date voter.
    #[must_use]
    pub(crate) fn retire_if_removed(&mut self) -> bool {
        let current = self.journal.membership();
        if current.is_voter(self.context.id) || !self.journal.is_membership_committed() {
            return false;
        }
        mark!(RaftLeaderRetired);
        let last = self.journal.last().index;
        let mut followers = self.leader_state.progress.iter();
        let successor = followers
            .find(|(member, progress)| current.is_voter(*member) && progress.matched == last);
        if let Some((successor, _)) = successor {
            self.context.send(self.journal, successor, MessageBody::TimeoutNow);
        }
        true
    }

    fn append(&mut self, membership: Membership) -> LogPosition {
        let id = self.context.id;
        // A sole voter needs no heartbeats, so `confirmed_at` may be old. Refresh it, or the quorum
        // check would depose the leader as soon as there are more voters.
        if self.journal.membership().is_only_voter(id) {
            self.leader_state.confirmed_at = self.context.now;
        }
        let position = self.leader_state.append(self.journal, EntryPayload::Membership(membership));
        let others = self.journal.membership().members().filter(|member| *member != id);
        self.leader_state.progress.reconcile(others, position.index);
        self.leader_state.needs_commit_check = true;
        position
    }

    fn next_membership(&self, change: &MembershipChange) -> Result<Membership, RaftError> {
        if self.is_transferring {
            return Err(RaftError::Busy);
        }
        let current = self.journal.membership();
        if !self.can_change_membership() || current.is_joint() || self.changes.pending.is_some() {
            return Err(RaftError::ChangeInProgress);
        }
        if let MembershipChange::Promote(member) = change
            && current.learners().contains(member)
            && !self.has_caught_up(*member)
        {
            return Err(RaftError::InvalidChange("the learner is behind"));
        }
        current.with_change(change).map_err(RaftError::InvalidChange)
    }

    /// Returns whether the leader has committed both the current membership and an entry of its own
    /// term.
    fn can_change_membership(&self) -> bool {
        self.leader_state.has_committed_in_term(self.journal)
            && self.journal.is_membership_committed()
    }

    /// Returns whether `member` lags by at most one replication window.
    fn has_caught_up(&self, member: MemberId) -> bool {
        let Some(progress) = self.leader_state.progress.get(member) else { return false };
        let missing = self.journal.log().iter_from(progress.matched.next());
        matches!(progress.state, ReplicationState::Replicate(_))
            && missing.map(|entry| entry.payload.size()).sum::<usize>()
                <= self.context.options.in_flight_bytes_max
    }
}
