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

use crate::context::Context;
use crate::journal::Journal;
use crate::progress::State;
use crate::role::Leading;
use crate::{Body, Membership, MembershipChange, Output, Payload, Refusal, Token};

/// The change that was started here and not answered, if any. It outlives the leadership.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    pending: Option<Pending>,
}

#[derive(Debug)]
struct Pending {
    token: Token,
    /// The first of its entries.
    position: LogPosition,
    /// What the last of its entries says.
    target: Membership,
}

/// Makes a leader's changes.
pub(crate) struct Changer<'a> {
    pub(crate) changes: &'a mut Changes,
    pub(crate) leading: &'a mut Leading,
    pub(crate) is_handing_over: bool,
    pub(crate) journal: &'a mut Journal,
    pub(crate) context: &'a mut Context,
}

impl Changes {
    /// Something was committed: the change may be complete.
    pub(crate) fn on_committed(&mut self, journal: &Journal, context: &mut Context) {
        let is_complete = |change: &mut Pending| {
            change.position.index <= journal.commit() && !journal.committed_membership().is_joint()
        };
        if let Some(Pending { token, .. }) = self.pending.take_if(is_complete) {
            context.out.push(Output::Changed { token });
        }
    }

    /// Entries from this index on are gone.
    pub(crate) fn on_truncated(&mut self, index: LogIndex, context: &mut Context) {
        if let Some(change) = self.pending.take_if(|change| change.position.index >= index) {
            mark!(RaftChangeTruncated);
            // Whoever has them still may lead one day, and commit them.
            context.refuse(change.token, Refusal::Unknown("another leader has replaced it here"));
        }
    }

    /// The journal's snapshot has replaced the whole log, and the change's entries with it. If it
    /// reaches them, what it says tells how the change ended.
    pub(crate) fn on_log_replaced(&mut self, journal: &Journal, context: &mut Context) {
        self.on_truncated(journal.snapshot_position().index.next(), context);
        let Some(change) = self.pending.take() else { return };
        mark!(RaftChangeSettledBySnapshot);
        if journal.committed_membership() == &change.target {
            context.out.push(Output::Changed { token: change.token });
        } else {
            // It may have been made, and another one after it.
            context.refuse(change.token, Refusal::Unknown("a snapshot has overtaken it"));
        }
    }
}

impl Changer<'_> {
    pub(crate) fn on_change(&mut self, token: Token, change: &MembershipChange) {
        match self.plan(change) {
            Ok(membership) => {
                let target = membership.without_outgoing();
                let position = self.append(membership);
                self.changes.pending = Some(Pending { token, position, target });
            }
            Err(refusal) => {
                mark!(RaftChangeRefused);
                self.context.refuse(token, refusal);
            }
        }
    }

    /// The joint phase ends as soon as it is committed.
    pub(crate) fn on_committed(&mut self) {
        self.changes.on_committed(self.journal, self.context);
        if self.journal.membership().is_joint() && self.is_settled() {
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
        let mut others = self.leading.progress.iter();
        let heir = others.find(|(member, of)| current.is_voter(*member) && of.matched == last);
        if let Some((heir, _)) = heir {
            self.context.send(self.journal, heir, Body::TimeoutNow);
        }
        true
    }

    fn append(&mut self, membership: Membership) -> LogPosition {
        let id = self.context.id;
        // Up to here it needed nobody else to be sure of its place.
        if self.journal.membership().is_only_voter(id) {
            self.leading.authority_at = self.context.now;
        }
        let position = self.leading.append(self.journal, Payload::Membership(membership));
        let others = self.journal.membership().members().filter(|member| *member != id);
        self.leading.progress.reconcile(others, position.index);
        self.leading.is_tally_stale = true;
        position
    }

    fn plan(&self, change: &MembershipChange) -> Result<Membership, Refusal> {
        if self.is_handing_over {
            return Err(Refusal::Busy);
        }
        let current = self.journal.membership();
        if !self.is_settled() || current.is_joint() || self.changes.pending.is_some() {
            return Err(Refusal::ChangeInProgress);
        }
        if let MembershipChange::Promote(member) = change
            && current.learners().contains(member)
            && !self.has_caught_up(*member)
        {
            return Err(Refusal::InvalidChange("the learner is behind"));
        }
        current.with_change(change).map_err(Refusal::InvalidChange)
    }

    /// Whether the leader may move on from the present membership.
    fn is_settled(&self) -> bool {
        self.leading.has_own_commit(self.journal) && self.journal.is_membership_committed()
    }

    /// Whether a member lacks no more than a window of entries.
    fn has_caught_up(&self, member: MemberId) -> bool {
        let Some(progress) = self.leading.progress.get(member) else { return false };
        let lacking = self.journal.log().iter_from(progress.matched.next());
        matches!(progress.state, State::Replicate(_))
            && lacking.map(|entry| entry.payload.size()).sum::<usize>()
                <= self.context.options.in_flight_bytes_max
    }
}
