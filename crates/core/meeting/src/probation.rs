//! What a member may do whose directory is a copy.
//!
//! The copy may be older than the member's last vote and acknowledgement. So the member takes no part until
//! every other voter has reported. Their notes may be a moment late, but their own logs are not. Therefore the
//! member afterwards helps to elect only a candidate whose log is as new as any that was reported, and only in a
//! later term than any that was reported.
//!
//! The copy's membership may be old too. So each report says who else has become a voter, and who was removed. The
//! copy of a sole voter has nobody to wait for, and works at once. It stays on probation until it adds or removes a
//! member itself, because until then a member that it does not know can only have joined after the copy was made.

use alloc::collections::BTreeSet;

use synod_base::{LogPosition, MemberId, Membership};
use synod_raft::{Body, Message};

use crate::{Reach, Report};

/// The default is that of a directory that is no copy: it restricts nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Probation {
    is_open: bool,
    is_sole: bool,
    awaited: BTreeSet<MemberId>,
    /// The member itself, and those that have reported or were removed.
    excused: BTreeSet<MemberId>,
    /// The most that an awaited voter has reported of itself.
    bar: Reach,
}

impl Probation {
    pub(crate) fn new(member: MemberId, mut voters: BTreeSet<MemberId>) -> Self {
        let is_sole = voters.remove(&member) && voters.is_empty();
        Self {
            is_open: is_sole || !voters.is_empty(),
            is_sole,
            awaited: voters,
            excused: [member].into(),
            bar: Reach::default(),
        }
    }

    pub(crate) fn is_open(&self) -> bool {
        self.is_open
    }

    pub(crate) fn awaited(&self) -> &BTreeSet<MemberId> {
        &self.awaited
    }

    /// Whether `member` shows that the copy of a sole voter is older than the cluster's `membership`.
    pub(crate) fn is_surprised_by(&self, member: MemberId, membership: &Membership) -> bool {
        self.is_sole && membership.members().all(|known| known != member)
    }

    /// Only a voter's first report counts: the member has promised nothing since it started.
    pub(crate) fn on_report(&mut self, voter: MemberId, report: &Report) {
        if self.awaited.contains(&voter) {
            self.bar = self.bar.join(report.reach);
            self.excused.extend(report.removed.iter().chain([&voter]));
            self.awaited.extend(&report.voters);
            self.awaited.retain(|awaited| !self.excused.contains(awaited));
        }
    }

    pub(crate) fn on_membership_changed(&mut self) {
        self.is_sole = false;
    }

    /// The member's disk holds the log up to `position`. Returns whether that ends the probation.
    pub(crate) fn on_durable(&mut self, position: LogPosition) -> bool {
        let has_heard_all = self.awaited.is_empty() && !self.is_sole;
        let ends = self.is_open && has_heard_all && position >= self.bar.position;
        self.is_open &= !ends;
        ends
    }

    /// Whether the member may send or receive `message`.
    pub(crate) fn allows(&self, message: &Message) -> bool {
        let is_new_enough = |last| !self.is_open || last >= self.bar.position;
        match message.body {
            _ if !self.awaited.is_empty() => false,
            Body::PreVote { last } => is_new_enough(last),
            Body::RequestVote { last, .. } => is_new_enough(last) && message.term > self.bar.term,
            _ => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    #[test]
    fn a_copy_waits_for_the_voters_of_today() {
        let ids = |ids: &[u64]| ids.iter().copied().map(MemberId::new).collect::<BTreeSet<_>>();
        let (voters, removed) = (Vec::from_iter(ids(&[1, 2, 4])), Vec::from_iter(ids(&[3])));
        let report = Report { voters, removed, ..Report::default() };
        let mut probation = Probation::new(MemberId::new(1), ids(&[1, 2, 3]));
        probation.on_report(MemberId::new(2), &report);
        assert_eq!(*probation.awaited(), ids(&[4]));
        probation.on_report(MemberId::new(4), &report);
        assert_eq!(*probation.awaited(), ids(&[]));
    }
}
