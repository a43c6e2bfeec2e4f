//! How far each member has come, so that one that goes back in time is noticed.
//!
//! An old copy of a directory has the member's incarnation, but lacks its later votes and entries. So members
//! keep a note on each other, and pass their notes on. A member that has less than a note says has gone back.
//!
//! A healthy member must never be taken for one. A note therefore holds only what a member cannot lose:
//!
//! | what could lower a member's reach | why no note is above it |
//! |---|---|
//! | a crash or a power cut | only what the member's disk had is noted |
//! | a new leader truncates the log | only committed entries are noted |
//! | a snapshot replaces the log | that snapshot is newer than every committed entry of the log |
//! | the log is damaged | the member reports what it knows to have lost, if that is more |
//! | a report is overtaken by a note | the note is read first, and the report is asked for afterwards |

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::cmp::Reverse;

use synod_base::{LogIndex, LogPosition, MemberId, Membership};
use synod_raft::{MessageBody, Raft, RaftMessage};

use crate::probation::Probation;
use crate::unconfirmed_entry::UnconfirmedEntry;
use crate::{MemberProgress, ProgressReport, RollbackError};

/// What one member knows of how far it and the others have come.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RollbackDetector {
    member: MemberId,
    progress: MemberProgress,
    /// Where its log ended on the disk when it started.
    initial_log_end: LogPosition,
    membership: Membership,
    /// The member's own note is among them, for the others to take over.
    watermarks: BTreeMap<MemberId, MemberProgress>,
    removed: BTreeSet<MemberId>,
    probation: Probation,
    unconfirmed: UnconfirmedEntry,
    lost_entry: Option<LogPosition>,
    is_fenced: bool,
    is_dirty: bool,
}

impl RollbackDetector {
    /// The memory of a member that has just opened its log, with the `notes` that it had written down.
    #[must_use]
    pub fn new(raft: &Raft, watermarks: &[(MemberId, MemberProgress)]) -> Self {
        let mut detector = Self {
            member: raft.status().id,
            progress: MemberProgress::default(),
            initial_log_end: raft.position_of(raft.status().durable).unwrap_or_default(),
            membership: raft.membership().clone(),
            watermarks: BTreeMap::new(),
            removed: BTreeSet::new(),
            probation: Probation::default(),
            unconfirmed: UnconfirmedEntry::default(),
            lost_entry: None,
            is_fenced: false,
            is_dirty: false,
        };
        detector.observe(raft, false);
        // A copy of a running member's directory can have newer notes than its log.
        let (own, last) = (detector.member, raft.status().last);
        let is_valid = |(member, watermark): &&(MemberId, MemberProgress)| {
            *member != own || watermark.position <= last
        };
        let mut watermarks: Vec<_> = watermarks.iter().filter(is_valid).collect();
        // The newest is the one to look out for.
        watermarks.sort_by_key(|(_, watermark)| Reverse(watermark.position));
        watermarks
            .into_iter()
            .for_each(|(member, watermark)| detector.raise_watermark(*member, *watermark));
        detector
    }

    /// The member's directory is a copy. The member takes no part until the other `voters` have reported.
    /// `sole_from` is what an earlier start of this copy answered to [`sole_from`](Self::sole_voter_log_end).
    pub fn start_probation(
        &mut self,
        voters: impl IntoIterator<Item = MemberId>,
        sole_voter_log_end: Option<LogPosition>,
    ) {
        let end = sole_voter_log_end.unwrap_or(self.initial_log_end);
        self.probation = Probation::new(self.member, voters.into_iter().collect(), end);
    }

    /// Where the log of a sole voter's copy ended, while it has heard no report. That has to outlast restarts. Once it
    /// is over, the directory has to be marked as the original before a note leaves.
    #[must_use]
    pub fn sole_voter_log_end(&self) -> Option<LogPosition> {
        self.probation.sole_voter_log_end()
    }

    /// Whether the directory is a copy that may still lack something that the member has promised.
    #[must_use]
    pub fn is_on_probation(&self) -> bool {
        self.probation.is_active()
    }

    /// The voters that a copy still waits for.
    #[must_use]
    pub fn pending_voters(&self) -> &BTreeSet<MemberId> {
        self.probation.pending_voters()
    }

    /// Looks at the member's Raft after a step, before any message of that step leaves.
    ///
    /// `is_synced` says that the log was synced since the start. Until then Raft counts entries as durable that a
    /// killed process may have left in the page cache only.
    pub fn observe(&mut self, raft: &Raft, is_synced: bool) {
        let status = raft.status();
        self.progress =
            MemberProgress { term: status.term, position: status.last.max(status.lost_up_to) };
        if self.membership != *raft.membership() {
            self.membership = raft.membership().clone();
            // A voter of release 0.1.0 never reports.
            if self.membership.voters().len() > 1 {
                self.probation.end_as_sole_voter();
                self.is_dirty = true;
            }
        }
        self.lost_entry = self.unconfirmed.take_if_lost(raft).or(self.lost_entry);
        if !is_synced {
            return;
        }
        let committed =
            |index: LogIndex| raft.position_of(index.min(status.commit)).unwrap_or_default();
        self.raise_watermark(self.member, MemberProgress::from_entry(committed(status.durable)));
        for (member, progress) in raft.progress() {
            if progress.matched > LogIndex::ZERO {
                let position = committed(progress.matched);
                self.raise_watermark(member, MemberProgress { term: status.term, position });
            }
        }
        let durable = raft.position_of(status.durable).unwrap_or_default();
        self.is_dirty |= self.probation.on_durable(durable);
    }

    /// Whether Raft may see a message that has arrived. A granted vote is noted: it was durable before it left.
    pub fn admit(&mut self, from: MemberId, message: &RaftMessage) -> bool {
        if matches!(message.body, MessageBody::VoteResponse { granted: true }) {
            self.raise_watermark(
                from,
                MemberProgress { term: message.term, position: LogPosition::ZERO },
            );
        }
        self.allows(message)
    }

    /// Whether a message of Raft's may leave.
    #[must_use]
    pub fn allows(&self, message: &RaftMessage) -> bool {
        !self.is_fenced && self.probation.allows(message)
    }

    #[must_use]
    pub fn report(&self) -> ProgressReport {
        ProgressReport {
            progress: self.progress,
            watermarks: self.watermarks().collect(),
            voters: [self.membership.voters(), self.membership.outgoing()].concat(),
            removed: self.removed.iter().copied().collect(),
        }
    }

    /// The notes, to be written down. Each names a committed entry.
    pub fn watermarks(&self) -> impl Iterator<Item = (MemberId, MemberProgress)> {
        self.watermarks.iter().map(|(member, watermark)| (*member, *watermark))
    }

    /// Compares this member with what `from` remembers of it.
    ///
    /// # Errors
    /// When this member has gone back. It is silent from then on.
    pub fn on_report(
        &mut self,
        from: MemberId,
        report: &ProgressReport,
    ) -> Result<(), RollbackError> {
        let result = report.check_rollback(self.member, &self.report());
        result.and_then(|()| self.check_sole_voter(report)).inspect_err(|_| self.fence())?;
        self.probation.on_report(from, report);
        Ok(())
    }

    /// A sole voter elects itself at once, so its term and last entry look newer than any note, however old it is.
    fn check_sole_voter(&self, report: &ProgressReport) -> Result<(), RollbackError> {
        let (member, actual) = (self.member, self.progress);
        // It has had every committed entry, whoever the note is on.
        let expected = report
            .watermarks
            .iter()
            .fold(MemberProgress::default(), |expected, (_, watermark)| expected.join(*watermark));
        if let Some(end) = self.sole_voter_log_end().filter(|end| *end < expected.position) {
            return Err(RollbackError {
                member,
                actual: MemberProgress::from_entry(end),
                expected,
            });
        }
        match self.membership.is_only_voter(member)
            && actual.position.index < expected.position.index
        {
            true => Err(RollbackError { member, actual, expected }),
            false => Ok(()),
        }
    }

    /// Takes over the notes on others, from a member that this one has called at its known address.
    pub fn merge(&mut self, watermarks: &[(MemberId, MemberProgress)]) {
        let own = self.member;
        for (member, watermark) in watermarks.iter().filter(|(member, _)| *member != own) {
            self.raise_watermark(*member, *watermark);
        }
    }

    /// Forgets members that were removed for good.
    pub fn remove(&mut self, members: &BTreeSet<MemberId>) {
        self.is_dirty |= !members.is_subset(&self.removed);
        self.removed.extend(members);
        self.probation.stop_waiting_for(members.iter().copied());
        self.watermarks.retain(|member, _| !members.contains(member));
    }

    /// The member was refused: no message of Raft's passes any more.
    pub fn fence(&mut self) {
        self.is_fenced = true;
    }

    /// Whether a note has risen or the probation has ended since this was asked last.
    pub fn take_dirty(&mut self) -> bool {
        core::mem::take(&mut self.is_dirty)
    }

    /// A committed entry that the cluster has lost, if one was found since this was asked last.
    pub fn take_lost_entry(&mut self) -> Option<LogPosition> {
        self.lost_entry.take()
    }

    fn raise_watermark(&mut self, member: MemberId, progress: MemberProgress) {
        let current = self.watermarks.get(&member).copied().unwrap_or_default();
        if !current.covers(progress) && !self.removed.contains(&member) {
            self.watermarks.insert(member, current.join(progress));
            self.unconfirmed.track(progress.position);
            self.is_dirty = true;
        }
    }
}
