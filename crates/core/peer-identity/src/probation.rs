//! What a member may do whose directory is a copy.
//!
//! The copy may be older than the member's last vote and acknowledgement. So the member takes no part until
//! every other voter has reported. Their notes may be a moment late, but their own logs are not. Therefore the
//! member afterwards helps to elect only a candidate whose log is as new as any that was reported, and only in a
//! later term than any that was reported.
//!
//! The copy's membership may be old too. So each report says who else has become a voter, and who was removed.
//!
//! The copy of a sole voter has nobody to wait for, and works at once. Its new entries can have the very positions that
//! the original has used. So the first report that it ever hears is compared with where its log ended when it was found
//! to be a copy: until then nobody can have learned of more from the copy itself.

use alloc::collections::BTreeSet;

use synod_base::{LogPosition, MemberId};
use synod_raft::{MessageBody, RaftMessage};

use crate::{MemberProgress, ProgressReport};

/// The default is that of a directory that is no copy: it restricts nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Probation {
    is_active: bool,
    /// Where the log of a sole voter's copy ended.
    sole_voter_log_end: Option<LogPosition>,
    pending_voters: BTreeSet<MemberId>,
    /// The member itself, and those that have reported or were removed.
    resolved: BTreeSet<MemberId>,
    /// The most that an awaited voter has reported of itself.
    required: MemberProgress,
}

impl Probation {
    /// The copy's log ended at `end`.
    pub(crate) fn new(member: MemberId, mut voters: BTreeSet<MemberId>, end: LogPosition) -> Self {
        let is_sole = voters.remove(&member) && voters.is_empty();
        Self {
            is_active: is_sole || !voters.is_empty(),
            sole_voter_log_end: is_sole.then_some(end),
            pending_voters: voters,
            resolved: [member].into(),
            required: MemberProgress::default(),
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

    /// Only a voter's first report raises the bar: the member has promised nothing since it started.
    pub(crate) fn on_report(&mut self, from: MemberId, report: &ProgressReport) {
        self.end_as_sole_voter();
        if self.pending_voters.is_empty() {
            return;
        }
        self.pending_voters.extend(&report.voters);
        self.stop_waiting_for(report.removed.iter().copied());
        if self.pending_voters.contains(&from) {
            self.required = self.required.join(report.progress);
            self.stop_waiting_for([from]);
        }
    }

    pub(crate) fn stop_waiting_for(&mut self, members: impl IntoIterator<Item = MemberId>) {
        self.resolved.extend(members);
        self.pending_voters.retain(|voter| !self.resolved.contains(voter));
    }

    pub(crate) fn end_as_sole_voter(&mut self) {
        self.is_active &= self.sole_voter_log_end.take().is_none();
    }

    /// The member's disk holds the log up to `position`. Returns whether that ends the probation.
    pub(crate) fn on_durable(&mut self, position: LogPosition) -> bool {
        let all_reported = self.pending_voters.is_empty() && self.sole_voter_log_end.is_none();
        let ends = self.is_active && all_reported && position >= self.required.position;
        self.is_active &= !ends;
        ends
    }

    /// Whether the member may send or receive `message`.
    pub(crate) fn allows(&self, message: &RaftMessage) -> bool {
        let is_new_enough = |last| !self.is_active || last >= self.required.position;
        match message.body {
            _ if !self.pending_voters.is_empty() => false,
            MessageBody::PreVote { last } => is_new_enough(last),
            MessageBody::RequestVote { last, .. } => {
                is_new_enough(last) && message.term > self.required.term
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
