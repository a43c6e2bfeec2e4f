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
use synod_raft::{Body, Message};

use crate::{Reach, Report};

/// The default is that of a directory that is no copy: it restricts nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Probation {
    is_open: bool,
    /// Where the log of a sole voter's copy ended.
    sole_from: Option<LogPosition>,
    awaited: BTreeSet<MemberId>,
    /// The member itself, and those that have reported or were removed.
    excused: BTreeSet<MemberId>,
    /// The most that an awaited voter has reported of itself.
    bar: Reach,
}

impl Probation {
    /// The copy's log ended at `end`.
    pub(crate) fn new(member: MemberId, mut voters: BTreeSet<MemberId>, end: LogPosition) -> Self {
        let is_sole = voters.remove(&member) && voters.is_empty();
        Self {
            is_open: is_sole || !voters.is_empty(),
            sole_from: is_sole.then_some(end),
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

    pub(crate) fn sole_from(&self) -> Option<LogPosition> {
        self.sole_from
    }

    /// Only a voter's first report raises the bar: the member has promised nothing since it started.
    pub(crate) fn on_report(&mut self, from: MemberId, report: &Report) {
        self.end_as_sole_voter();
        if self.awaited.is_empty() {
            return;
        }
        self.awaited.extend(&report.voters);
        self.excuse(report.removed.iter().copied());
        if self.awaited.contains(&from) {
            self.bar = self.bar.join(report.reach);
            self.excuse([from]);
        }
    }

    pub(crate) fn excuse(&mut self, members: impl IntoIterator<Item = MemberId>) {
        self.excused.extend(members);
        self.awaited.retain(|awaited| !self.excused.contains(awaited));
    }

    pub(crate) fn end_as_sole_voter(&mut self) {
        self.is_open &= self.sole_from.take().is_none();
    }

    /// The member's disk holds the log up to `position`. Returns whether that ends the probation.
    pub(crate) fn on_durable(&mut self, position: LogPosition) -> bool {
        let has_heard_all = self.awaited.is_empty() && self.sole_from.is_none();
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
        let mut probation = Probation::new(MemberId::new(1), ids(&[1, 2, 3]), LogPosition::ZERO);
        let lagging = Report { voters: Vec::from_iter(ids(&[1, 2, 3])), ..Report::default() };
        probation.on_report(MemberId::new(2), &lagging);
        assert_eq!(*probation.awaited(), ids(&[3]));
        probation.on_report(MemberId::new(2), &report);
        assert_eq!(*probation.awaited(), ids(&[4]));
        probation.on_report(MemberId::new(4), &lagging);
        assert_eq!(*probation.awaited(), ids(&[]));
    }
}
