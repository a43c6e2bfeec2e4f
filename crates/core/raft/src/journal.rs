//! What a member keeps: term and vote, the log with its memberships, and the newest snapshot.
//!
//! Every change goes through here, so the log, its memberships and the writes that the disk is asked
//! for always agree.

use synod_base::{HardState, LogIndex, LogPosition, MemberId, Term, Ticket, mark};

use crate::durability::Durability;
use crate::log::Log;
use crate::membership_history::MembershipHistory;
use crate::{Entry, Membership, Options, Persist, Restored, SnapshotMeta};

/// No honest cluster gets this far; what claims to is not believed.
pub(crate) const NUMBER_MAX: u64 = u64::MAX / 2;

#[derive(Debug)]
pub(crate) struct Journal {
    hard_state: HardState,
    log: Log,
    memberships: MembershipHistory,
    durability: Durability,
    snapshot: Option<SnapshotMeta>,
    commit: LogIndex,
    /// An entry of the log that an earlier life knew to be committed; zero for none.
    recalled: LogPosition,
    shared: LogIndex,
    unknown: LogPosition,
}

impl Journal {
    /// What the disk remembers behind `base`, a committed entry.
    pub(crate) fn open(restored: Restored, base: LogPosition) -> Self {
        let mut memberships = MembershipHistory::new(base.index, restored.membership);
        for entry in &restored.entries {
            memberships.on_append(entry);
        }
        let log = Log::new(base, restored.entries);
        let last = log.last();
        assert!(last.term <= restored.hard_state.term, "the term was durable before {last} was");
        let mut journal = Self {
            hard_state: restored.hard_state,
            log,
            memberships,
            durability: Durability::new(last.index),
            snapshot: restored.snapshot,
            commit: base.index,
            recalled: LogPosition::ZERO,
            shared: LogIndex::ZERO,
            unknown: restored.unknown,
        };
        journal.settle_unknown();
        journal
    }

    pub(crate) const fn term(&self) -> Term {
        self.hard_state.term
    }

    pub(crate) const fn vote(&self) -> Option<MemberId> {
        self.hard_state.vote
    }

    pub(crate) const fn log(&self) -> &Log {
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
        if self.recalled.index > self.commit {
            return self.recalled;
        }
        self.log.position_of(self.commit).expect("the last committed entry is known")
    }

    /// An entry that damage has taken needs no guarding: it comes back from the leader.
    pub(crate) fn recall_committed(&mut self, committed: LogPosition) {
        if self.log.position_of(committed.index) == Some(committed) {
            self.recalled = self.recalled.max(committed);
        }
    }

    /// Everybody who was a member then had the log up to here, durably.
    pub(crate) const fn shared(&self) -> LogIndex {
        self.shared
    }

    /// Up to here this member may have acknowledged entries that its disk has lost; zero when it knows
    /// of none.
    pub(crate) const fn unknown(&self) -> LogPosition {
        self.unknown
    }

    /// The last index up to which the log is on disk.
    pub(crate) fn durable(&self) -> LogIndex {
        self.durability.durable(self.log.last().index)
    }

    /// What must be durable before anything is said in the present term.
    pub(crate) fn ticket_of_term(&self) -> Option<Ticket> {
        self.durability.ticket_of_term()
    }

    /// What must be durable before the entry at this index is.
    pub(crate) fn ticket_of(&self, index: LogIndex) -> Option<Ticket> {
        self.durability.ticket_of(index)
    }

    pub(crate) fn enter_term(&mut self, term: Term) {
        assert!(term > self.hard_state.term, "terms rise");
        self.hard_state = HardState { term, vote: None };
        self.durability.on_hard_state();
    }

    pub(crate) const fn vote_for(&mut self, member: MemberId) {
        self.hard_state.vote = Some(member);
        self.durability.on_hard_state();
    }

    pub(crate) fn append(&mut self, entry: Entry) {
        self.durability.on_entries(entry.index());
        self.memberships.on_append(&entry);
        self.log.push(entry);
    }

    pub(crate) fn truncate_from(&mut self, index: LogIndex) {
        assert!(index > self.commit, "committed entries are never truncated");
        self.log.truncate_from(index);
        self.memberships.on_truncate(index);
        self.durability.on_entries(index);
    }

    pub(crate) fn commit_up_to(&mut self, commit: LogIndex) {
        assert!(commit >= self.commit, "what is committed stays committed");
        assert!(commit <= self.log.last().index, "what is committed is in the log");
        self.commit = commit;
        self.memberships.on_commit(commit);
    }

    /// A member that loses what it had gets a snapshot, so what was shared once stays so.
    pub(crate) fn share_up_to(&mut self, shared: LogIndex) {
        self.shared = self.shared.max(shared);
    }

    /// Takes a snapshot of the member's own state. Returns whether it is the newest.
    pub(crate) fn on_snapshot_cut(&mut self, meta: SnapshotMeta) -> bool {
        let is_newest = meta.position > self.snapshot_position();
        if is_newest {
            self.snapshot = Some(meta);
        }
        is_newest
    }

    /// A leader's snapshot takes the place of the log up to its position. Returns whether the entries
    /// behind it are kept.
    pub(crate) fn install(&mut self, meta: SnapshotMeta) -> bool {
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
    pub(crate) fn take_persist(&mut self) -> Option<Persist> {
        self.durability.take_persist(self.hard_state, &self.log)
    }

    pub(crate) fn on_durable(&mut self, ticket: Ticket) {
        self.durability.on_durable(ticket);
        self.settle_unknown();
    }

    /// Drops entries from memory that nobody will ask for. Members that catch up wait for the entries
    /// behind `awaited_from`.
    pub(crate) fn compact(
        &mut self,
        applied: LogIndex,
        awaited_from: Option<LogIndex>,
        options: &Options,
    ) {
        let until = applied.min(self.durable());
        let needless = until.min(awaited_from.unwrap_or(until));
        // Who does not know the members yet can't cut a snapshot for one that needs these entries.
        let has_members = !self.memberships.committed().voters().is_empty();
        let shared = if has_members { self.shared } else { LogIndex::ZERO };
        let in_snapshot = self.snapshot_position().index;
        self.log.drop_beyond(needless.min(shared), options.shared_bytes_max);
        self.log.drop_beyond(needless.min(in_snapshot), options.kept_bytes_max);
        let awaited_bytes_max = options.kept_bytes_max.saturating_mul(Options::CATCH_UP_FACTOR);
        self.log.drop_beyond(until.min(in_snapshot), awaited_bytes_max);
    }

    /// The claim on lost entries ends when the log, on disk, is as new as they were.
    fn settle_unknown(&mut self) {
        if self.unknown == LogPosition::ZERO {
            return;
        }
        if self.log.position_of(self.durable()).is_some_and(|position| position >= self.unknown) {
            mark!(RaftUnknownSettled);
            self.unknown = LogPosition::ZERO;
            self.durability.on_known();
        }
    }
}

/// Whether numbers of a peer leave room to count on from.
pub(crate) fn is_plausible(index: LogIndex, count: usize) -> bool {
    index.get() <= NUMBER_MAX && count as u64 <= NUMBER_MAX
}
