//! Tracks the members' last observed states, for checking Raft's invariants.
//!
//! After each step that changes a member, the oracles get a [`MemberView`] with its previous and
//! current state. This module also remembers the first commit of every entry, which members do not
//! retain.

use std::collections::BTreeMap;

use synod_base::{
    ClusterId, Digest, HardState, LogIndex, LogPosition, MemberId, Term, encode_to_vec,
};
use synod_raft::{AppendOutcome, EntryPayload, Membership, MessageBody, RaftMessage, RaftRole};
use synod_replica::{DiskJob, DiskLane, Replica};

use crate::shadow::{EntryBeforeTermError, ShadowDisk, StartupState, content_hash};

/// A summary of a member's Raft state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RaftSummary {
    pub(crate) role: RaftRole,
    pub(crate) term: Term,
    pub(crate) vote: Option<MemberId>,
    pub(crate) commit: LogIndex,
    pub(crate) applied: LogPosition,
    pub(crate) last: LogPosition,
    pub(crate) first_retained: LogIndex,
    pub(crate) snapshot: LogPosition,
    pub(crate) lost_up_to: LogPosition,
}

/// A member just after its start or a state change.
pub(crate) struct MemberView<'a> {
    pub(crate) member: MemberId,
    pub(crate) state: &'a RaftSummary,
    /// The previous state; `None` if the member has just started.
    pub(crate) before: Option<&'a RaftSummary>,
    /// Whether it has started from a deliberately damaged disk.
    pub(crate) is_damaged: bool,
    pub(crate) log: &'a dyn LogView,
}

impl MemberView<'_> {
    pub(crate) fn became_leader(&self) -> bool {
        let was_leader = |before: &RaftSummary| {
            before.role == RaftRole::Leader && before.term == self.state.term
        };
        self.state.role == RaftRole::Leader && !self.before.is_some_and(was_leader)
    }
}

/// Read access to a member's log and applied state.
pub(crate) trait LogView {
    /// Returns the entry at `index`, if it is in memory.
    fn entry(&self, index: LogIndex) -> Option<EntrySummary>;
    /// Returns the entry's position, if it is in memory or directly precedes the first such entry.
    fn position_of(&self, index: LogIndex) -> Option<LogPosition>;
    /// Returns the membership that an entry sets, if it is in memory and sets one.
    fn membership_change(&self, index: LogIndex) -> Option<&Membership>;
    /// Returns the current membership.
    fn membership(&self) -> &Membership;
    /// Returns the digest of the applied state.
    fn digest(&self) -> Digest;
}

/// A log entry, reduced for comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EntrySummary {
    pub(crate) position: LogPosition,
    pub(crate) content_hash: u64,
    pub(crate) is_membership: bool,
}

impl LogView for Replica {
    fn entry(&self, index: LogIndex) -> Option<EntrySummary> {
        let entry = self.raft().entry(index)?;
        let (content, is_membership) = match &entry.payload {
            EntryPayload::Command(command) => (content_hash(0, &command.bytes), false),
            EntryPayload::Membership(membership) => {
                (content_hash(1, &encode_to_vec(membership)), true)
            }
            EntryPayload::Noop => (content_hash(2, &[]), false),
        };
        Some(EntrySummary { position: entry.position, content_hash: content, is_membership })
    }

    fn position_of(&self, index: LogIndex) -> Option<LogPosition> {
        self.raft().position_of(index)
    }

    fn membership_change(&self, index: LogIndex) -> Option<&Membership> {
        match &self.raft().entry(index)?.payload {
            EntryPayload::Membership(membership) => Some(membership),
            EntryPayload::Command(_) | EntryPayload::Noop => None,
        }
    }

    fn membership(&self) -> &Membership {
        self.raft().membership()
    }

    fn digest(&self) -> Digest {
        self.keyspaces().digest()
    }
}

/// The first observed commit of a log index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CommittedSlot {
    /// The term of its entry.
    pub(crate) term: Term,
    /// The term in which it was first known to be committed.
    pub(crate) commit_term: Term,
    pub(crate) committed_by: MemberId,
}

#[derive(Debug, Default)]
pub(crate) struct TrackedMember {
    /// The last observed state; `None` while the member is down.
    pub(crate) state: Option<RaftSummary>,
    /// The last observed membership, retained across restarts.
    pub(crate) membership: Membership,
    pub(crate) shadow: ShadowDisk,
    is_damaged: bool,
    /// Its disk when it was last copied.
    disk_copy: Option<ShadowDisk>,
}

/// All members and the committed log.
#[derive(Debug, Default)]
pub(crate) struct ClusterTracker {
    members: BTreeMap<MemberId, TrackedMember>,
    /// The first observed commit of each log index. Element 0 is for index 1.
    slots: Vec<Option<CommittedSlot>>,
    /// The newest entry that any member knows to be committed.
    pub(crate) max_commit_index: LogIndex,
}

impl ClusterTracker {
    pub(crate) fn get(&self, member: MemberId) -> Option<&TrackedMember> {
        self.members.get(&member)
    }

    /// Returns the commit at `index`, if one was observed.
    pub(crate) fn slot(&self, index: LogIndex) -> Option<CommittedSlot> {
        self.slots.get(slot_offset(index)?).copied().flatten()
    }

    /// Returns whether the member's disk was damaged since its last start.
    pub(crate) fn is_damaged(&self, member: MemberId) -> bool {
        self.members.get(&member).is_some_and(|member| member.is_damaged)
    }

    /// Reconciles a started member's shadow disk with its recovered state.
    pub(crate) fn start(
        &mut self,
        id: MemberId,
        cluster: ClusterId,
        log: &dyn LogView,
        state: RaftSummary,
    ) {
        let member = self.members.entry(id).or_default();
        member.shadow.set_cluster(cluster);
        let base = match state.first_retained.get() {
            0 | 1 => LogPosition::ZERO,
            first => log.position_of(LogIndex::new(first - 1)).unwrap_or(state.snapshot),
        };
        let recovered = StartupState {
            hard_state: HardState { term: state.term, vote: state.vote },
            base,
            last: state.last,
            lost_up_to: state.lost_up_to,
        };
        let position_of = |index| log.position_of(index);
        if std::mem::take(&mut member.is_damaged) {
            member.shadow.rebuild(&position_of, recovered);
        } else {
            member.shadow.recover(&position_of, recovered);
        }
    }

    /// Records a member's new state and commits.
    pub(crate) fn update(&mut self, view: &MemberView<'_>) {
        let state = *view.state;
        let member = self.members.entry(view.member).or_default();
        let before = member.state.map_or(LogIndex::ZERO, |before| before.commit);
        member.state = Some(state);
        if member.membership != *view.log.membership() {
            member.membership = view.log.membership().clone();
        }
        let mut index = before;
        while index < state.commit {
            index = index.next();
            let Some(position) = view.log.position_of(index) else { continue };
            let offset = slot_offset(index).expect("entries begin at 1");
            if self.slots.len() <= offset {
                self.slots.resize(offset + 1, None);
            }
            let (term, commit_term, committed_by) = (position.term, state.term, view.member);
            self.slots[offset].get_or_insert(CommittedSlot { term, commit_term, committed_by });
        }
        self.max_commit_index = self.max_commit_index.max(state.commit);
    }

    pub(crate) fn crash(&mut self, id: MemberId, is_damaged: bool) {
        if let Some(member) = self.members.get_mut(&id) {
            member.state = None;
            member.is_damaged |= is_damaged;
        }
    }

    pub(crate) fn copy_disk(&mut self, id: MemberId) {
        if let Some(member) = self.members.get_mut(&id) {
            member.disk_copy = Some(member.shadow.clone());
        }
    }

    /// Resets a member's shadow disk to its last copy.
    pub(crate) fn roll_back(&mut self, id: MemberId) {
        if let Some(member) = self.members.get_mut(&id)
            && let Some(copied) = member.disk_copy.take()
        {
            member.shadow = copied;
        }
    }

    /// Discards all state of a member whose disk was wiped.
    pub(crate) fn wipe(&mut self, id: MemberId) {
        self.members.remove(&id);
    }

    pub(crate) fn on_job_issued(&mut self, id: MemberId, job: &DiskJob) {
        let member = self.members.entry(id).or_default();
        match job.lane {
            DiskLane::Log => member.shadow.issue_log(job),
            DiskLane::Snapshot => member.shadow.issue_snapshot(job),
        }
    }

    pub(crate) fn on_job_done(
        &mut self,
        id: MemberId,
        lane: DiskLane,
        ticket: synod_base::Ticket,
    ) -> Result<(), EntryBeforeTermError> {
        let member = self.members.entry(id).or_default();
        match lane {
            DiskLane::Log => member.shadow.complete_log(ticket),
            DiskLane::Snapshot => {
                member.shadow.complete_snapshot(ticket);
                Ok(())
            }
        }
    }

    pub(crate) fn on_snapshot_job_failed(&mut self, id: MemberId, ticket: synod_base::Ticket) {
        self.members.entry(id).or_default().shadow.fail_snapshot(ticket);
    }

    /// Records the entries that an outgoing message acknowledges.
    pub(crate) fn on_message_sent(&mut self, from: MemberId, message: &RaftMessage) {
        let MessageBody::AppendResponse { outcome: AppendOutcome::Matched { last }, .. } =
            message.body
        else {
            return;
        };
        let Some(member) = self.members.get_mut(&from) else { return };
        let shadow = &mut member.shadow;
        if last > shadow.acked.index
            && let Some(term) = shadow.durable.term_at(last)
        {
            shadow.acked = LogPosition::new(term, last);
        }
    }
}

pub(crate) fn summarize(replica: &Replica) -> RaftSummary {
    let status = replica.status();
    RaftSummary {
        role: status.role,
        term: status.term,
        vote: status.vote,
        commit: status.commit,
        applied: replica.applied_position(),
        last: status.last,
        first_retained: status.first_retained,
        snapshot: status.snapshot,
        lost_up_to: status.lost_up_to,
    }
}

fn slot_offset(index: LogIndex) -> Option<usize> {
    usize::try_from(index.get()).ok()?.checked_sub(1)
}
