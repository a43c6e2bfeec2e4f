//! Detects a member whose data directory was rolled back.
//!
//! An old copy of a directory has the right incarnation, but lacks later votes and entries. Members
//! therefore keep a *watermark* for each other, the highest progress seen, and exchange these
//! watermarks. A member that is below its watermark has rolled back.
//!
//! There must be no false positives, so a watermark covers only state that a healthy member cannot
//! lose:
//!
//! | event that could lower progress | why it stays at or above the watermark |
//! |---|---|
//! | a crash or a power cut | only durable state is recorded |
//! | a new leader truncates the log | only committed entries are recorded |
//! | a snapshot replaces the log | that snapshot is newer than every committed entry of the log |
//! | the log is corrupt | the member reports the last entry it knows it lost, if that is later |
//! | a watermark overtakes a report | the watermark is read before the report is requested |

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::cmp::Reverse;

use synod_base::{LogIndex, LogPosition, MemberId, Membership};
use synod_raft::{MessageBody, Raft, RaftMessage};

use crate::probation::Probation;
use crate::unconfirmed_entry::UnconfirmedEntry;
use crate::{MemberProgress, ProgressReport, RollbackError};

/// Tracks the watermarks of all members, and checks the local member against its peers' reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RollbackDetector {
    member: MemberId,
    progress: MemberProgress,
    /// The end of the durable log at startup.
    initial_log_end: LogPosition,
    membership: Membership,
    /// Includes the local member's watermark, so that peers can merge it.
    watermarks: BTreeMap<MemberId, MemberProgress>,
    removed: BTreeSet<MemberId>,
    probation: Probation,
    unconfirmed_entry: UnconfirmedEntry,
    lost_entry: Option<LogPosition>,
    is_fenced: bool,
    is_dirty: bool,
}

impl RollbackDetector {
    /// Creates the detector from a freshly opened log and the persisted `watermarks`.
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
            unconfirmed_entry: UnconfirmedEntry::default(),
            lost_entry: None,
            is_fenced: false,
            is_dirty: false,
        };
        detector.observe(raft, false);
        // In a copy of a running member's directory, the watermarks can be newer than the log.
        let (local_member, last) = (detector.member, raft.status().last);
        let is_valid = |(member, watermark): &&(MemberId, MemberProgress)| {
            *member != local_member || watermark.position <= last
        };
        let mut watermarks: Vec<_> = watermarks.iter().filter(is_valid).collect();
        // Newest first, so that `unconfirmed_entry` tracks the newest entry.
        watermarks.sort_by_key(|(_, watermark)| Reverse(watermark.position));
        watermarks
            .into_iter()
            .for_each(|(member, watermark)| detector.raise_watermark(*member, *watermark));
        detector
    }

    /// Blocks Raft messages until the other `voters` have reported, because the directory is a
    /// copy.
    ///
    /// `sole_voter_log_end` is the [value](Self::sole_voter_log_end) saved by an earlier start of
    /// this copy.
    pub fn start_probation(
        &mut self,
        voters: impl IntoIterator<Item = MemberId>,
        sole_voter_log_end: Option<LogPosition>,
    ) {
        let end = sole_voter_log_end.unwrap_or(self.initial_log_end);
        self.probation = Probation::new(self.member, voters.into_iter().collect(), end);
    }

    /// Returns the end of a sole voter's log when the copy was detected, until the first report
    /// arrives.
    ///
    /// The caller must persist it across restarts. Once it is `None`, the caller must mark the
    /// directory as the original before it sends any watermark.
    #[must_use]
    pub fn sole_voter_log_end(&self) -> Option<LogPosition> {
        self.probation.sole_voter_log_end()
    }

    /// Returns whether the directory is a copy that may still lack votes or acknowledged entries.
    #[must_use]
    pub fn is_on_probation(&self) -> bool {
        self.probation.is_active()
    }

    /// Returns the voters whose reports the probation still needs.
    #[must_use]
    pub fn pending_voters(&self) -> &BTreeSet<MemberId> {
        self.probation.pending_voters()
    }

    /// Updates the watermarks after a Raft step. Call it before sending that step's messages.
    ///
    /// `is_synced` is true once the log has been synced since startup. Until then, Raft counts
    /// entries as durable that a killed process may have left only in the page cache.
    pub fn observe(&mut self, raft: &Raft, is_synced: bool) {
        let status = raft.status();
        self.progress =
            MemberProgress { term: status.term, position: status.last.max(status.lost_up_to) };
        if self.membership != *raft.membership() {
            self.membership = raft.membership().clone();
            // End a sole voter's probation once it has other voters. It cannot wait for a report,
            // because release 0.1.0 sends none.
            if self.membership.voters().len() > 1 {
                self.probation.end_as_sole_voter();
                self.is_dirty = true;
            }
        }
        self.lost_entry = self.unconfirmed_entry.take_if_lost(raft).or(self.lost_entry);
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

    /// Returns whether a received message may be passed to Raft. A granted vote raises the sender's
    /// watermark, because the vote was durable before it was sent.
    pub fn admit(&mut self, from: MemberId, message: &RaftMessage) -> bool {
        if matches!(message.body, MessageBody::VoteResponse { granted: true }) {
            self.raise_watermark(
                from,
                MemberProgress { term: message.term, position: LogPosition::ZERO },
            );
        }
        self.allows(message)
    }

    /// Returns whether a Raft message may be sent.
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

    /// Returns the watermarks, for persisting. Each refers to a committed entry.
    pub fn watermarks(&self) -> impl Iterator<Item = (MemberId, MemberProgress)> {
        self.watermarks.iter().map(|(member, watermark)| (*member, *watermark))
    }

    /// Checks the local member against the watermarks in a peer's report.
    ///
    /// # Errors
    /// Fails if the local member has rolled back, which also fences it.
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

    /// Checks a sole voter, which elects itself at once. Its term and last entry therefore look
    /// newer than any watermark, however old its data is.
    fn check_sole_voter(&self, report: &ProgressReport) -> Result<(), RollbackError> {
        let (member, actual) = (self.member, self.progress);
        // A sole voter held every committed entry, so every member's watermark applies to it.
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

    /// Merges the watermarks of other members. They must come from a peer that was dialed at its
    /// known address.
    pub fn merge(&mut self, watermarks: &[(MemberId, MemberProgress)]) {
        let local_member = self.member;
        for (member, watermark) in watermarks.iter().filter(|(member, _)| *member != local_member) {
            self.raise_watermark(*member, *watermark);
        }
    }

    /// Forgets permanently removed members.
    pub fn remove(&mut self, members: &BTreeSet<MemberId>) {
        self.is_dirty |= !members.is_subset(&self.removed);
        self.removed.extend(members);
        self.probation.stop_waiting_for(members.iter().copied());
        self.watermarks.retain(|member, _| !members.contains(member));
    }

    /// Blocks all further Raft messages, after the member was rejected.
    pub fn fence(&mut self) {
        self.is_fenced = true;
    }

    /// Returns whether a watermark has risen or the probation has ended since the last call.
    pub fn take_dirty(&mut self) -> bool {
        core::mem::take(&mut self.is_dirty)
    }

    /// Returns a committed entry that the cluster has lost, if one was detected since the last
    /// call.
    pub fn take_lost_entry(&mut self) -> Option<LogPosition> {
        self.lost_entry.take()
    }

    fn raise_watermark(&mut self, member: MemberId, progress: MemberProgress) {
        let current = self.watermarks.get(&member).copied().unwrap_or_default();
        if !current.covers(progress) && !self.removed.contains(&member) {
            self.watermarks.insert(member, current.join(progress));
            self.unconfirmed_entry.track(progress.position);
            self.is_dirty = true;
        }
    }
}
