//! Restricts a member whose data directory is a copy.
//!
//! The copy may predate the member's last vote and acknowledgement, so the member stays out of Raft
//! until every other voter has sent a [`ProgressReport`]. The voters' watermarks (the highest
//! progress that they saw of this member) may miss its last acknowledgements, but their logs have
//! those entries. Afterwards the member therefore votes only for a candidate whose log is as new as
//! every reported log, and only in a term above every reported term.
//!
//! The copy's membership may also be stale, so each report lists the current voters and the removed
//! members.
//!
//! A copy of a sole voter has no peers to wait for, and runs at once. Its new entries can reuse the
//! original's positions. The first report is therefore compared with the end of the log when the
//! copy was detected: before that report, no peer can have learned a later position from the copy.

use alloc::collections::BTreeSet;

use synod_base::{LogPosition, MemberId};
use synod_raft::{MessageBody, RaftMessage};

use crate::{MemberProgress, ProgressReport};

/// The restrictions on a copied directory. The default restricts nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Probation {
    is_active: bool,
    /// The end of a sole voter's log when the copy was detected.
    sole_voter_log_end: Option<LogPosition>,
    pending_voters: BTreeSet<MemberId>,
    /// The local member, and members that have reported or were removed.
    resolved_members: BTreeSet<MemberId>,
    /// The highest progress that a pending voter has reported.
    required_progress: MemberProgress,
}

impl Probation {
    /// Starts the probation of a copy whose log ends at `end`.
    pub(crate) fn new(member: MemberId, mut voters: BTreeSet<MemberId>, end: LogPosition) -> Self {
        let is_sole = voters.remove(&member) && voters.is_empty();
        Self {
            is_active: is_sole || !voters.is_empty(),
            sole_voter_log_end: is_sole.then_some(end),
            pending_voters: voters,
            resolved_members: [member].into(),
            required_progress: MemberProgress::default(),
        }
    }

    pub(crate) fn is_active(&self) -> bool {
        self.is_active
    }

    pub(crate) fn pending_voters(&self) -> &BTreeSet<MemberId> {
        &self.pending_voters
    }

    pub(crate) fn sole_voter_log_end(&self) -> Option<LogPosition> {
        self.sole_voter_log_end
    }

    /// Handles a report. Only a voter's first report raises `required_progress`, because this
    /// member has not voted or acknowledged an entry since it started.
    pub(crate) fn on_report(&mut self, from: MemberId, report: &ProgressReport) {
        self.end_as_sole_voter();
        if self.pending_voters.is_empty() {
            return;
        }
        self.pending_voters.extend(&report.voters);
        self.stop_waiting_for(report.removed.iter().copied());
        if self.pending_voters.contains(&from) {
            self.required_progress = self.required_progress.join(report.progress);
            self.stop_waiting_for([from]);
        }
    }

    pub(crate) fn stop_waiting_for(&mut self, members: impl IntoIterator<Item = MemberId>) {
        self.resolved_members.extend(members);
        self.pending_voters.retain(|voter| !self.resolved_members.contains(voter));
    }

    /// Ends the probation if the copy is of a sole voter, and otherwise does nothing.
    pub(crate) fn end_as_sole_voter(&mut self) {
        self.is_active &= self.sole_voter_log_end.take().is_none();
    }

    /// Records that the log is durable up to `position`. Returns whether that ends the probation.
    pub(crate) fn on_durable(&mut self, position: LogPosition) -> bool {
        let all_reported = self.pending_voters.is_empty() && self.sole_voter_log_end.is_none();
        let ends = self.is_active && all_reported && position >= self.required_progress.position;
        self.is_active &= !ends;
        ends
    }

    /// Returns whether the member may send or receive `message`.
    pub(crate) fn allows(&self, message: &RaftMessage) -> bool {
        let is_new_enough = |last| !self.is_active || last >= self.required_progress.position;
        match message.body {
            _ if !self.pending_voters.is_empty() => false,
            MessageBody::PreVote { last } => is_new_enough(last),
            MessageBody::RequestVote { last, .. } => {
                is_new_enough(last) && message.term > self.required_progress.term
            }
            _ => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    #[test]
    fn waits_for_current_voters() {
        let ids = |ids: &[u64]| ids.iter().copied().map(MemberId::new).collect::<BTreeSet<_>>();
        let (voters, removed) = (Vec::from_iter(ids(&[1, 2, 4])), Vec::from_iter(ids(&[3])));
        let report = ProgressReport { voters, removed, ..ProgressReport::default() };
        let mut probation = Probation::new(MemberId::new(1), ids(&[1, 2, 3]), LogPosition::ZERO);
        let lagging =
            ProgressReport { voters: Vec::from_iter(ids(&[1, 2, 3])), ..ProgressReport::default() };
        probation.on_report(MemberId::new(2), &lagging);
        assert_eq!(*probation.pending_voters(), ids(&[3]));
        probation.on_report(MemberId::new(2), &report);
        assert_eq!(*probation.pending_voters(), ids(&[4]));
        probation.on_report(MemberId::new(4), &lagging);
        assert_eq!(*probation.pending_voters(), ids(&[]));
    }
}
