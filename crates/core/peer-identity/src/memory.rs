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
use synod_raft::{Body, Message, Raft};

use crate::hearsay::Hearsay;
use crate::probation::Probation;
use crate::{GoneBack, Reach, Report};

/// What one member knows of how far it and the others have come.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Memory {
    member: MemberId,
    reach: Reach,
    /// Where its log ended on the disk when it started.
    found: LogPosition,
    membership: Membership,
    /// The member's own note is among them, for the others to take over.
    notes: BTreeMap<MemberId, Reach>,
    removed: BTreeSet<MemberId>,
    probation: Probation,
    hearsay: Hearsay,
    lost: Option<LogPosition>,
    is_silenced: bool,
    has_news: bool,
}

impl Memory {
    /// The memory of a member that has just opened its log, with the `notes` that it had written down.
    #[must_use]
    pub fn new(raft: &Raft, notes: &[(MemberId, Reach)]) -> Self {
        let mut memory = Self {
            member: raft.status().id,
            reach: Reach::default(),
            found: raft.position_of(raft.status().durable).unwrap_or_default(),
            membership: raft.membership().clone(),
            notes: BTreeMap::new(),
            removed: BTreeSet::new(),
            probation: Probation::default(),
            hearsay: Hearsay::default(),
            lost: None,
            is_silenced: false,
            has_news: false,
        };
        memory.observe(raft, false);
        // A copy of a running member's directory can have newer notes than its log.
        let (own, last) = (memory.member, raft.status().last);
        let is_true = |(member, note): &&(MemberId, Reach)| *member != own || note.position <= last;
        let mut notes: Vec<_> = notes.iter().filter(is_true).collect();
        // The newest is the one to look out for.
        notes.sort_by_key(|(_, note)| Reverse(note.position));
        notes.into_iter().for_each(|(member, note)| memory.note(*member, *note));
        memory
    }

    /// The member's directory is a copy. The member takes no part until the other `voters` have reported.
    /// `sole_from` is what an earlier start of this copy answered to [`sole_from`](Self::sole_from).
    pub fn begin_probation(
        &mut self,
        voters: impl IntoIterator<Item = MemberId>,
        sole_from: Option<LogPosition>,
    ) {
        let end = sole_from.unwrap_or(self.found);
        self.probation = Probation::new(self.member, voters.into_iter().collect(), end);
    }

    /// Where the log of a sole voter's copy ended, while it has heard no report. That has to outlast restarts. Once it
    /// is over, the directory has to be marked as the original before a note leaves.
    #[must_use]
    pub fn sole_from(&self) -> Option<LogPosition> {
        self.probation.sole_from()
    }

    /// Whether the directory is a copy that may still lack something that the member has promised.
    #[must_use]
    pub fn is_on_probation(&self) -> bool {
        self.probation.is_open()
    }

    /// The voters that a copy still waits for.
    #[must_use]
    pub fn awaited(&self) -> &BTreeSet<MemberId> {
        self.probation.awaited()
    }

    /// Looks at the member's Raft after a step, before any message of that step leaves.
    ///
    /// `is_synced` says that the log was synced since the start. Until then Raft counts entries as durable that a
    /// killed process may have left in the page cache only.
    pub fn observe(&mut self, raft: &Raft, is_synced: bool) {
        let status = raft.status();
        self.reach = Reach { term: status.term, position: status.last.max(status.unknown) };
        if self.membership != *raft.membership() {
            self.membership = raft.membership().clone();
            // A voter of release 0.1.0 never reports.
            if self.membership.voters().len() > 1 {
                self.probation.end_as_sole_voter();
                self.has_news = true;
            }
        }
        self.lost = self.hearsay.compare(raft).or(self.lost);
        if !is_synced {
            return;
        }
        let committed =
            |held: LogIndex| raft.position_of(held.min(status.commit)).unwrap_or_default();
        self.note(self.member, Reach::of_entry(committed(status.durable)));
        for (member, progress) in raft.progress() {
            if progress.matched > LogIndex::ZERO {
                let position = committed(progress.matched);
                self.note(member, Reach { term: status.term, position });
            }
        }
        let durable = raft.position_of(status.durable).unwrap_or_default();
        self.has_news |= self.probation.on_durable(durable);
    }

    /// Whether Raft may see a message that has arrived. A granted vote is noted: it was durable before it left.
    pub fn admit(&mut self, from: MemberId, message: &Message) -> bool {
        if matches!(message.body, Body::VoteResponse { granted: true }) {
            self.note(from, Reach { term: message.term, position: LogPosition::ZERO });
        }
        self.allows(message)
    }

    /// Whether a message of Raft's may leave.
    #[must_use]
    pub fn allows(&self, message: &Message) -> bool {
        !self.is_silenced && self.probation.allows(message)
    }

    #[must_use]
    pub fn report(&self) -> Report {
        Report {
            reach: self.reach,
            notes: self.notes().collect(),
            voters: [self.membership.voters(), self.membership.outgoing()].concat(),
            removed: self.removed.iter().copied().collect(),
        }
    }

    /// The notes, to be written down. Each names a committed entry.
    pub fn notes(&self) -> impl Iterator<Item = (MemberId, Reach)> {
        self.notes.iter().map(|(member, note)| (*member, *note))
    }

    /// Compares this member with what `from` remembers of it.
    ///
    /// # Errors
    /// When this member has gone back. It is silent from then on.
    pub fn hear(&mut self, from: MemberId, report: &Report) -> Result<(), GoneBack> {
        let judged = report.judge(self.member, &self.report());
        judged.and_then(|()| self.judge_sole_voter(report)).inspect_err(|_| self.silence())?;
        self.probation.on_report(from, report);
        Ok(())
    }

    /// A sole voter elects itself at once, so its term and last entry look newer than any note, however old it is.
    fn judge_sole_voter(&self, report: &Report) -> Result<(), GoneBack> {
        let (member, has) = (self.member, self.reach);
        // It has had every committed entry, whoever the note is on.
        let had = report.notes.iter().fold(Reach::default(), |had, (_, note)| had.join(*note));
        if let Some(end) = self.sole_from().filter(|end| *end < had.position) {
            return Err(GoneBack { member, has: Reach::of_entry(end), had });
        }
        match self.membership.is_only_voter(member) && has.position.index < had.position.index {
            true => Err(GoneBack { member, has, had }),
            false => Ok(()),
        }
    }

    /// Takes over the notes on others, from a member that this one has called at its known address.
    pub fn adopt(&mut self, notes: &[(MemberId, Reach)]) {
        let own = self.member;
        for (member, note) in notes.iter().filter(|(member, _)| *member != own) {
            self.note(*member, *note);
        }
    }

    /// Forgets members that were removed for good.
    pub fn remove(&mut self, members: &BTreeSet<MemberId>) {
        self.has_news |= !members.is_subset(&self.removed);
        self.removed.extend(members);
        self.probation.excuse(members.iter().copied());
        self.notes.retain(|member, _| !members.contains(member));
    }

    /// The member was refused: no message of Raft's passes any more.
    pub fn silence(&mut self) {
        self.is_silenced = true;
    }

    /// Whether a note has risen or the probation has ended since this was asked last.
    pub fn take_news(&mut self) -> bool {
        core::mem::take(&mut self.has_news)
    }

    /// A committed entry that the cluster has lost, if one was found since this was asked last.
    pub fn take_loss(&mut self) -> Option<LogPosition> {
        self.lost.take()
    }

    fn note(&mut self, member: MemberId, reach: Reach) {
        let noted = self.notes.get(&member).copied().unwrap_or_default();
        if !noted.covers(reach) && !self.removed.contains(&member) {
            self.notes.insert(member, noted.join(reach));
            self.hearsay.on_note(reach.position);
            self.has_news = true;
        }
    }
}
