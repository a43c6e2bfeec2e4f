//! A member's persistent state: term, vote, the log with its memberships, and the latest snapshot.
//!
//! Every change goes through `RaftJournal`, which keeps the log, the memberships and the pending
//! disk writes consistent.

use synod_base::{HardState, LogIndex, LogPosition, MemberId, Term, Ticket, mark};

use crate::durability::DurabilityTracker;
use crate::log::MemoryLog;
use crate::membership_history::MembershipHistory;
use crate::{LogEntry, Membership, PersistRequest, RaftOptions, RestoredState, SnapshotMeta};

/// The largest term or index accepted from a peer. No real cluster reaches it.
pub(crate) const COUNTER_MAX: u64 = u64::MAX / 2;

#[derive(Debug)]
pub(crate) struct RaftJournal {
    hard_state: HardState,
    log: MemoryLog,
    memberships: MembershipHistory,
    durability: DurabilityTracker,
    snapshot: Option<SnapshotMeta>,
    commit: LogIndex,
    /// An entry that was known to be committed before the last restart, or zero.
    restored_commit: LogPosition,
    fully_replicated: LogIndex,
    lost_up_to: LogPosition,
}

impl RaftJournal {
    /// Restores the journal. Its log starts after `base`, a committed entry.
    pub(crate) fn open(restored: RestoredState, base: LogPosition) -> Self {
        let mut memberships = MembershipHistory::new(base.index, restored.membership);
        for entry in &restored.entries {
            memberships.on_append(entry);
        }
        let log = MemoryLog::new(base, restored.entries);
        let last = log.last();
        assert!(
            last.term <= restored.hard_state.term,
            "entry {last} is newer than the persisted term"
        );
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

    /// Returns the effective membership, which may be uncommitted.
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

    /// Returns the latest snapshot's position, or zero if there is none.
    pub(crate) fn snapshot_position(&self) -> LogPosition {
        self.snapshot.as_ref().map_or(LogPosition::ZERO, |meta| meta.position)
    }

    pub(crate) const fn commit(&self) -> LogIndex {
        self.commit
    }

    /// Returns the last entry known to be committed, now or before a restart.
    pub(crate) fn known_committed(&self) -> LogPosition {
        if self.restored_commit.index > self.commit {
            return self.restored_commit;
        }
        self.log.position_of(self.commit).expect("the last committed entry is known")
    }

    /// Records an entry that was committed before a restart. An entry lost to corruption needs no
    /// protection and is ignored, since the leader resends it.
    pub(crate) fn restore_commit(&mut self, committed: LogPosition) {
        if self.log.position_of(committed.index) == Some(committed) {
            self.restored_commit = self.restored_commit.max(committed);
        }
    }

    /// Returns the highest index that was durable on all members at some point.
    pub(crate) const fn fully_replicated(&self) -> LogIndex {
        self.fully_replicated
    }

    /// Returns the position up to which the disk may have lost acknowledged entries, or zero if no
    /// loss is known.
    pub(crate) const fn lost_up_to(&self) -> LogPosition {
        self.lost_up_to
    }

    /// Returns the last durable index.
    pub(crate) fn durable(&self) -> LogIndex {
        self.durability.durable(self.log.last().index)
    }

    /// Returns the ticket that must be durable before any message is sent in the current term.
    pub(crate) fn term_ticket(&self) -> Option<Ticket> {
        self.durability.term_ticket()
    }

    /// Returns the ticket that makes the entry at `index` durable, or `None` if it already is.
    pub(crate) fn entry_ticket(&self, index: LogIndex) -> Option<Ticket> {
        self.durability.entry_ticket(index)
    }

    pub(crate) fn enter_term(&mut self, term: Term) {
        assert!(term > self.hard_state.term, "term must increase");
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
        assert!(commit >= self.commit, "commit index must not decrease");
        assert!(commit <= self.log.last().index, "commit index must be within the log");
        self.commit = commit;
        self.memberships.on_commit(commit);
    }

    /// Raises the fully replicated index. It never decreases, since a member that loses entries
    /// gets a snapshot.
    pub(crate) fn advance_fully_replicated(&mut self, fully_replicated: LogIndex) {
        self.fully_replicated = self.fully_replicated.max(fully_replicated);
    }

    /// Records a local snapshot. Returns whether it is the newest one.
    pub(crate) fn on_snapshot_created(&mut self, meta: SnapshotMeta) -> bool {
        let is_newest = meta.position > self.snapshot_position();
        if is_newest {
            self.snapshot = Some(meta);
        }
        is_newest
    }

    /// Replaces the log up to the position of the leader's snapshot. Returns whether later entries
    /// are kept.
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

    /// Returns the changes since the last call, if any.
    pub(crate) fn take_persist(&mut self) -> Option<PersistRequest> {
        self.durability.take_persist(self.hard_state, &self.log)
    }

    pub(crate) fn on_durable(&mut self, ticket: Ticket) {
        self.durability.on_durable(ticket);
        self.check_repaired();
    }

    /// Drops entries that are no longer needed from memory. Members that are catching up still need
    /// the entries after `retain_after`.
    pub(crate) fn compact(
        &mut self,
        applied: LogIndex,
        retain_after: Option<LogIndex>,
        options: &RaftOptions,
    ) {
        let applied_and_durable = applied.min(self.durable());
        let droppable = applied_and_durable.min(retain_after.unwrap_or(applied_and_durable));
        // Until this member knows the membership, it cannot create a snapshot to replace these
        // entries.
        let has_members = !self.memberships.committed().voters().is_empty();
        let fully_replicated = if has_members { self.fully_replicated } else { LogIndex::ZERO };
        let snapshot_index = self.snapshot_position().index;
        self.log.compact(droppable.min(fully_replicated), options.replicated_bytes_max);
        self.log.compact(droppable.min(snapshot_index), options.retained_bytes_max);
        let catch_up_bytes_max =
            options.retained_bytes_max.saturating_mul(RaftOptions::CATCH_UP_FACTOR);
        self.log.compact(applied_and_durable.min(snapshot_index), catch_up_bytes_max);
    }

    /// Clears `lost_up_to` once the durable log has reached that position.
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

/// Returns whether an index and a count from a peer are small enough to add without overflow.
pub(crate) fn is_plausible(index: LogIndex, count: usize) -> bool {
    index.get() <= COUNTER_MAX && count as u64 <= COUNTER_MAX
}
