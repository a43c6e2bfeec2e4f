//! Changes of the membership (Raft §6).
//!
//! A change of voters goes through a joint membership, in which both the old and the new voters
//! must agree to everything; when that is committed, the leader appends the final one by itself. A
//! membership counts from the moment it is appended. Learners come and go in a single step, since
//! they are in no quorum.
//!
//! One change at a time, and only by a leader that has committed an entry of its own term:
//! otherwise two leaders could each start from a membership that the other has moved away from.

use synod_base::{LogIndex, LogPosition, MemberId, mark};

use crate::context::RaftContext;
use crate::journal::RaftJournal;
use crate::progress::ReplicationState;
use crate::role::LeaderState;
use crate::{
    EntryPayload, Membership, MembershipChange, MessageBody, RaftError, RaftOutput, RaftToken,
};

/// The change that was started here and not answered, if any. It outlives the leadership.
#[derive(Debug, Default)]
pub(crate) struct ChangeTracker {
    pending: Option<PendingChange>,
}

#[derive(Debug)]
struct PendingChange {
    token: RaftToken,
    /// The first of its entries.
    position: LogPosition,
    /// What the last of its entries says.
    target: Membership,
}

/// Makes a leader's changes.
pub(crate) struct ChangeHandler<'a> {
    pub(crate) changes: &'a mut ChangeTracker,
    pub(crate) leader_state: &'a mut LeaderState,
    pub(crate) is_transferring: bool,
    pub(crate) journal: &'a mut RaftJournal,
    pub(crate) context: &'a mut RaftContext,
}

impl ChangeTracker {
    /// Something was committed: the change may be complete.
    pub(crate) fn on_committed(&mut self, journal: &RaftJournal, context: &mut RaftContext) {
        let is_complete = |change: &mut PendingChange| {
            change.position.index <= journal.commit() && !journal.committed_membership().is_joint()
        };
        if let Some(PendingChange { token, .. }) = self.pending.take_if(is_complete) {
            context.outputs.push(RaftOutput::Changed { token });
        }
    }

    /// Entries from this index on are gone.
    pub(crate) fn on_truncated(&mut self, index: LogIndex, context: &mut RaftContext) {
        if let Some(change) = self.pending.take_if(|change| change.position.index >= index) {
            mark!(RaftChangeTruncated);
            // Whoever has them still may lead one day, and commit them.
            context.reject(change.token, RaftError::Unknown("another leader has replaced it here"));
        }
    }

    /// The journal's snapshot has replaced the whole log, and the change's entries with it. If it
    /// reaches them, what it says tells how the change ended.
    pub(crate) fn on_log_replaced(&mut self, journal: &RaftJournal, context: &mut RaftContext) {
        self.on_truncated(journal.snapshot_position().index.next(), context);
        let Some(change) = self.pending.take() else { return };
        mark!(RaftChangeSettledBySnapshot);
        if journal.committed_membership() == &change.target {
            context.outputs.push(RaftOutput::Changed { token: change.token });
        } else {
            // It may have been made, and another one after it.
            context.reject(change.token, RaftError::Unknown("a snapshot has overtaken it"));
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

    /// The joint phase ends as soon as it is committed.
    pub(crate) fn on_committed(&mut self) {
        self.changes.on_committed(self.journal, self.context);
        if self.journal.membership().is_joint() && self.can_change_membership() {
            mark!(RaftJointLeft);
            self.append(self.journal.membership().without_outgoing());
        }
    }

    /// A leader that the committed membership has no place for names an heir. Returns whether it has
    /// to resign.
    #[must_use]
    pub(crate) fn retire_if_removed(&mut self) -> bool {
        let current = self.journal.membership();
        if current.is_voter(self.context.id) || !self.journal.is_membership_committed() {
            return false;
        }
        mark!(RaftLeaderRetired);
        let last = self.journal.last().index;
        let mut others = self.leader_state.progress.iter();
        let successor =
            others.find(|(member, progress)| current.is_voter(*member) && progress.matched == last);
        if let Some((successor, _)) = successor {
            self.context.send(self.journal, successor, MessageBody::TimeoutNow);
        }
        true
    }

    fn append(&mut self, membership: Membership) -> LogPosition {
        let id = self.context.id;
        // Up to here it needed nobody else to be sure of its place.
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

    /// Whether the leader may move on from the present membership.
    fn can_change_membership(&self) -> bool {
        self.leader_state.has_committed_in_term(self.journal)
            && self.journal.is_membership_committed()
    }

    /// Whether a member lacks no more than a window of entries.
    fn has_caught_up(&self, member: MemberId) -> bool {
        let Some(progress) = self.leader_state.progress.get(member) else { return false };
        let missing = self.journal.log().iter_from(progress.matched.next());
        matches!(progress.state, ReplicationState::Replicate(_))
            && missing.map(|entry| entry.payload.size()).sum::<usize>()
                <= self.context.options.in_flight_bytes_max
    }
}
