//! What a member keeps: term and vote, the log with its memberships, and the newest snapshot.
//!
//! Every change goes through here, so the log, its memberships and the writes that the disk is asked
//! for always agree.

use synod_base::{HardState, LogIndex, LogPosition, MemberId, Term, Ticket, mark};

use crate::durability::DurabilityTracker;
use crate::log::MemoryLog;
use crate::membership_history::MembershipHistory;
use crate::{LogEntry, Membership, PersistRequest, RaftOptions, RestoredState, SnapshotMeta};

/// No honest cluster gets this far; what claims to is not believed.
pub(crate) const COUNTER_MAX: u64 = u64::MAX / 2;

#[derive(Debug)]
pub(crate) struct RaftJournal {
    hard_state: HardState,
    log: MemoryLog,
    memberships: MembershipHistory,
    durability: DurabilityTracker,
    snapshot: Option<SnapshotMeta>,
    commit: LogIndex,
    /// An entry of the log that an earlier life knew to be committed; zero for none.
    restored_commit: LogPosition,
    fully_replicated: LogIndex,
    lost_up_to: LogPosition,
}

impl RaftJournal {
    /// What the disk remembers behind `base`, a committed entry.
    pub(crate) fn open(restored: RestoredState, base: LogPosition) -> Self {
        let mut memberships = MembershipHistory::new(base.index, restored.membership);
        for entry in &restored.entries {
            memberships.on_append(entry);
        }
        let log = MemoryLog::new(base, restored.entries);
        let last = log.last();
        assert!(last.term <= restored.hard_state.term, "the term was durable before {last} was");
        let mut journal = Self {
            hard_state: restored.hard_state,
            log,
            memberships,
            durability: DurabilityTracker::new(last.index),
            snapshot: restored.snapshot,
            commit: base.index,
            restored_commit: LogPosition::ZERO,
            fully_replicated: LogIndex::ZERO,
            lost_up_to: restored.lost_up_to,
        };
        journal.check_repaired();
        journal
    }

    pub(crate) const fn term(&self) -> Term {
        self.hard_state.term
    }

    pub(crate) const fn vote(&self) -> Option<MemberId> {
        self.hard_state.vote
    }

    pub(crate) const fn log(&self) -> &MemoryLog {
        &self.log
    }

    pub(crate) fn last(&self) -> LogPosition {
        self.log.last()
    }

    /// The membership that counts, committed or not.
    pub(crate) fn membership(&self) -> &Membership {
        self.memberships.current()
    }

    pub(crate) const fn committed_membership(&self) -> &Membership {
        self.memberships.committed()
    }

    pub(crate) fn is_membership_committed(&self) -> bool {
        self.memberships.current_index() <= self.commit
    }

    pub(crate) const fn snapshot(&self) -> Option<&SnapshotMeta> {
        self.snapshot.as_ref()
    }

    /// Zero when there is no snapshot.
    pub(crate) fn snapshot_position(&self) -> LogPosition {
        self.snapshot.as_ref().map_or(LogPosition::ZERO, |meta| meta.position)
    }

    pub(crate) const fn commit(&self) -> LogIndex {
        self.commit
    }

    /// The last entry that this life or an earlier one has known to be committed.
    pub(crate) fn known_committed(&self) -> LogPosition {
        if self.restored_commit.index > self.commit {
            return self.restored_commit;
        }
        self.log.position_of(self.commit).expect("the last committed entry is known")
    }

    /// An entry that damage has taken needs no guarding: it comes back from the leader.
    pub(crate) fn restore_commit(&mut self, committed: LogPosition) {
        if self.log.position_of(committed.index) == Some(committed) {
            self.restored_commit = self.restored_commit.max(committed);
        }
    }

    /// Everybody who was a member then had the log up to here, durably.
    pub(crate) const fn fully_replicated(&self) -> LogIndex {
        self.fully_replicated
    }

    /// Up to here this member may have acknowledged entries that its disk has lost; zero when it knows
    /// of none.
    pub(crate) const fn lost_up_to(&self) -> LogPosition {
        self.lost_up_to
    }

    /// The last index up to which the log is on disk.
    pub(crate) fn durable(&self) -> LogIndex {
        self.durability.durable(self.log.last().index)
    }

    /// What must be durable before anything is said in the present term.
    pub(crate) fn term_ticket(&self) -> Option<Ticket> {
        self.durability.term_ticket()
    }

    /// What must be durable before the entry at this index is.
    pub(crate) fn entry_ticket(&self, index: LogIndex) -> Option<Ticket> {
        self.durability.entry_ticket(index)
    }

    pub(crate) fn enter_term(&mut self, term: Term) {
        assert!(term > self.hard_state.term, "terms rise");
        self.hard_state = HardState { term, vote: None };
        self.durability.on_hard_state_changed();
    }

    pub(crate) const fn vote_for(&mut self, member: MemberId) {
        self.hard_state.vote = Some(member);
        self.durability.on_hard_state_changed();
    }

    pub(crate) fn append(&mut self, entry: LogEntry) {
        self.durability.on_entries_changed(entry.index());
        self.memberships.on_append(&entry);
        self.log.push(entry);
    }

    pub(crate) fn truncate_from(&mut self, index: LogIndex) {
        assert!(index > self.commit, "committed entries are never truncated");
        self.log.truncate_from(index);
        self.memberships.on_truncate(index);
        self.durability.on_entries_changed(index);
    }

    pub(crate) fn commit_up_to(&mut self, commit: LogIndex) {
        assert!(commit >= self.commit, "what is committed stays committed");
        assert!(commit <= self.log.last().index, "what is committed is in the log");
        self.commit = commit;
        self.memberships.on_commit(commit);
    }

    /// A member that loses what it had gets a snapshot, so what was shared once stays so.
    pub(crate) fn advance_fully_replicated(&mut self, fully_replicated: LogIndex) {
        self.fully_replicated = self.fully_replicated.max(fully_replicated);
    }

    /// Takes a snapshot of the member's own state. Returns whether it is the newest.
    pub(crate) fn on_snapshot_created(&mut self, meta: SnapshotMeta) -> bool {
        let is_newest = meta.position > self.snapshot_position();
        if is_newest {
            self.snapshot = Some(meta);
        }
        is_newest
    }

    /// A leader's snapshot takes the place of the log up to its position. Returns whether the entries
    /// behind it are kept.
    pub(crate) fn install_snapshot(&mut self, meta: SnapshotMeta) -> bool {
        let position = meta.position;
        let is_log_kept = self.log.position_of(position.index) == Some(position);
        if is_log_kept {
            mark!(RaftSnapshotKeptTail);
        } else {
            mark!(RaftSnapshotReplacedLog);
            self.log.reset(position);
            self.durability.on_reset(position.index);
        }
        self.memberships.on_snapshot(position.index, meta.membership.clone(), is_log_kept);
        self.commit = position.index;
        self.snapshot = Some(meta);
        is_log_kept
    }

    /// The changes since the last time, if any.
    pub(crate) fn take_persist(&mut self) -> Option<PersistRequest> {
        self.durability.take_persist(self.hard_state, &self.log)
    }

    pub(crate) fn on_durable(&mut self, ticket: Ticket) {
        self.durability.on_durable(ticket);
        self.check_repaired();
    }

    /// Drops entries from memory that nobody will ask for. Members that catch up wait for the entries
    /// behind `awaited_from`.
    pub(crate) fn compact(
        &mut self,
        applied: LogIndex,
        retain_after: Option<LogIndex>,
        options: &RaftOptions,
    ) {
        let until = applied.min(self.durable());
        let droppable = until.min(retain_after.unwrap_or(until));
        // Who does not know the members yet can't cut a snapshot for one that needs these entries.
        let has_members = !self.memberships.committed().voters().is_empty();
        let fully_replicated = if has_members { self.fully_replicated } else { LogIndex::ZERO };
        let in_snapshot = self.snapshot_position().index;
        self.log.compact(droppable.min(fully_replicated), options.replicated_bytes_max);
        self.log.compact(droppable.min(in_snapshot), options.retained_bytes_max);
        let catch_up_bytes_max =
            options.retained_bytes_max.saturating_mul(RaftOptions::CATCH_UP_FACTOR);
        self.log.compact(until.min(in_snapshot), catch_up_bytes_max);
    }

    /// The claim on lost entries ends when the log, on disk, is as new as they were.
    fn check_repaired(&mut self) {
        if self.lost_up_to == LogPosition::ZERO {
            return;
        }
        if self.log.position_of(self.durable()).is_some_and(|position| position >= self.lost_up_to)
        {
            mark!(RaftUnknownSettled);
            self.lost_up_to = LogPosition::ZERO;
            self.durability.on_repaired();
        }
    }
}

/// Whether numbers of a peer leave room to count on from.
pub(crate) fn is_plausible(index: LogIndex, count: usize) -> bool {
    index.get() <= COUNTER_MAX && count as u64 <= COUNTER_MAX
}
