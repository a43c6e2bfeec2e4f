//! The follower's side of log replication (Raft §5.3).
//!
//! Entries that are already in the log are skipped, never rewritten, so that a delayed message
//! cannot undo newer ones. The log is truncated only at an entry that conflicts with the leader's,
//! and never at a committed one.

use alloc::vec::Vec;

use synod_base::{LogIndex, LogPosition, MemberId, Term, mark};

use crate::context::RaftContext;
use crate::journal::{RaftJournal, is_plausible};
use crate::membership_change::ChangeTracker;
use crate::{AppendOutcome, LogEntry, MessageBody};

/// Handles messages from the current leader. The caller has checked that they are
/// [valid](is_valid_append) and cause no [commit conflict](crate::CommitConflict).
pub(crate) struct FollowerHandler<'a> {
    pub(crate) leader: MemberId,
    /// A change that this member started as leader finishes when its entries are committed or
    /// truncated.
    pub(crate) changes: &'a mut ChangeTracker,
    pub(crate) journal: &'a mut RaftJournal,
    pub(crate) context: &'a mut RaftContext,
}

impl FollowerHandler<'_> {
    pub(crate) fn on_append_entries(
        &mut self,
        prev: LogPosition,
        entries: Vec<LogEntry>,
        (commit, fully_replicated): (LogIndex, LogIndex),
        round: u64,
    ) {
        if prev.index > self.journal.commit() && !self.log_contains(prev) {
            return self.send_mismatch(prev, round);
        }
        let end = LogIndex::new(prev.index.get() + entries.len() as u64);
        self.append_new_entries(entries);
        self.journal.advance_fully_replicated(fully_replicated.min(self.journal.last().index));
        // Committed entries always match the leader's, so the durable ones can be acknowledged
        // without waiting for the disk.
        let verified = end.max(self.journal.commit().min(self.journal.durable()));
        let new_commit = commit.min(verified);
        if new_commit > self.journal.commit() {
            self.commit_up_to(new_commit);
        }
        let after = self.journal.entry_ticket(verified);
        let body = MessageBody::AppendResponse {
            outcome: AppendOutcome::Matched { last: verified },
            round,
        };
        self.context.send_after(self.journal, self.leader, body, after);
    }

    /// Handles a commit notification. Followers usually have the entry, so only a mismatch gets a
    /// reply. The reply carries round 0, so the leader does not count it toward confirming a read.
    pub(crate) fn on_committed(&mut self, last: LogPosition) {
        if last.index <= self.journal.commit() {
            return;
        }
        if self.log_contains(last) {
            self.commit_up_to(last.index);
        } else {
            self.send_mismatch(last, 0);
        }
    }

    fn log_contains(&self, position: LogPosition) -> bool {
        self.journal.log().position_of(position.index) == Some(position)
    }

    /// Appends the entries that are not in the log yet. The logs must match before the first entry.
    fn append_new_entries(&mut self, entries: Vec<LogEntry>) {
        let is_known = |entry: &&LogEntry| {
            entry.index() <= self.journal.commit() || self.log_contains(entry.position)
        };
        let known = entries.iter().take_while(is_known).count();
        let Some(first) = entries.get(known).map(LogEntry::index) else { return };
        if first <= self.journal.last().index {
            mark!(RaftLogTruncated);
            self.journal.truncate_from(first);
            self.changes.on_truncated(first, self.context);
        }
        for entry in entries.into_iter().skip(known) {
            self.journal.append(entry);
        }
    }

    fn commit_up_to(&mut self, index: LogIndex) {
        self.journal.commit_up_to(index);
        self.changes.on_committed(self.journal, self.context);
    }

    fn send_mismatch(&mut self, prev: LogPosition, round: u64) {
        mark!(RaftAppendMismatch);
        let log = self.journal.log();
        let upper_bound = LogPosition::new(prev.term, prev.index.min(log.last().index));
        let index = log.last_possible_match(upper_bound).max(self.journal.commit());
        let hint =
            log.position_of(index).expect("positions from the commit index on are in memory");
        let has_lost_entries = self.journal.lost_up_to() != LogPosition::ZERO;
        let outcome = AppendOutcome::Mismatch { prev: prev.index, hint, has_lost_entries };
        self.context.send(
            self.journal,
            self.leader,
            MessageBody::AppendResponse { outcome, round },
        );
    }
}

/// Returns whether the entries follow `prev` without gaps, with terms that neither decrease nor
/// exceed the sender's `term`.
pub(crate) fn is_valid_append(prev: LogPosition, entries: &[LogEntry], term: Term) -> bool {
    let mut previous = prev;
    is_plausible(prev.index, entries.len())
        && prev.term <= term
        && (prev.term == Term::ZERO) == (prev.index == LogIndex::ZERO)
        && entries.iter().all(|entry| {
            let follows = entry.index() == previous.index.next()
                && entry.term() >= previous.term
                && entry.term() > Term::ZERO
                && entry.term() <= term;
            previous = entry.position;
            follows
        })
}
