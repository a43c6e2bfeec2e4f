//! The members as they were last seen: what Raft's invariants look at.
//!
//! After each step that moved a member, the oracles get a [`Glimpse`]: its state now and before. The
//! cluster also keeps what no member keeps: who committed which entry first, for good.

use std::collections::BTreeMap;

use synod_base::{
    ClusterId, Digest, HardState, LogIndex, LogPosition, MemberId, Term, encode_to_vec,
};
use synod_raft::{AppendOutcome, EntryPayload, Membership, MessageBody, RaftMessage, RaftRole};
use synod_replica::{DiskJob, DiskLane, Replica};

use crate::shadow::{Adopted, Misplaced, Shadow, content_hash};

/// What a member is, in short.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct State {
    pub(crate) role: RaftRole,
    pub(crate) term: Term,
    pub(crate) vote: Option<MemberId>,
    pub(crate) commit: LogIndex,
    pub(crate) applied: LogPosition,
    pub(crate) last: LogPosition,
    pub(crate) first_kept: LogIndex,
    pub(crate) snapshot: LogPosition,
    pub(crate) unknown: LogPosition,
}

/// A member after a step that moved it.
pub(crate) struct Glimpse<'a> {
    pub(crate) member: MemberId,
    pub(crate) state: &'a State,
    /// What it was before; `None` when it has just started.
    pub(crate) before: Option<&'a State>,
    /// It has started from a disk that was damaged on purpose.
    pub(crate) is_damaged: bool,
    pub(crate) log: &'a dyn Log,
}

impl Glimpse<'_> {
    /// Whether it has just become the leader.
    pub(crate) fn takes_over(&self) -> bool {
        let led =
            |before: &State| before.role == RaftRole::Leader && before.term == self.state.term;
        self.state.role == RaftRole::Leader && !self.before.is_some_and(led)
    }
}

/// What can be asked of a member's log and state.
pub(crate) trait Log {
    /// The entry at an index, if it is in memory.
    fn entry(&self, index: LogIndex) -> Option<LogEntry>;
    /// Its position, if it is in memory or just before what is.
    fn position_of(&self, index: LogIndex) -> Option<LogPosition>;
    /// The membership that an entry sets, if it is in memory and sets one.
    fn change(&self, index: LogIndex) -> Option<&Membership>;
    /// Who belongs to the cluster.
    fn membership(&self) -> &Membership;
    /// The digest of the applied state.
    fn digest(&self) -> Digest;
}

/// An entry, for comparing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LogEntry {
    pub(crate) position: LogPosition,
    /// A hash of what it says.
    pub(crate) content: u64,
    pub(crate) is_membership: bool,
}

impl Log for Replica {
    fn entry(&self, index: LogIndex) -> Option<LogEntry> {
        let entry = self.raft().entry(index)?;
        let (content, is_membership) = match &entry.payload {
            EntryPayload::Command(command) => (content_hash(0, &command.bytes), false),
            EntryPayload::Membership(membership) => {
                (content_hash(1, &encode_to_vec(membership)), true)
            }
            EntryPayload::Noop => (content_hash(2, &[]), false),
        };
        Some(LogEntry { position: entry.position, content, is_membership })
    }

    fn position_of(&self, index: LogIndex) -> Option<LogPosition> {
        self.raft().position_of(index)
    }

    fn change(&self, index: LogIndex) -> Option<&Membership> {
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

/// A committed place in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Slot {
    /// The term of its entry.
    pub(crate) term: Term,
    /// The term in which it was first known to be committed.
    pub(crate) committed_in: Term,
    pub(crate) by: MemberId,
}

#[derive(Debug, Default)]
pub(crate) struct Member {
    /// As it was last seen in this life; `None` while it is down.
    pub(crate) state: Option<State>,
    /// As it was last seen, in whatever life.
    pub(crate) membership: Membership,
    pub(crate) shadow: Shadow,
    is_damaged: bool,
    /// Its disk when it was last copied.
    copied: Option<Shadow>,
}

/// All members, and what they have agreed on.
#[derive(Debug, Default)]
pub(crate) struct Cluster {
    members: BTreeMap<MemberId, Member>,
    /// By index, from 1.
    slots: Vec<Option<Slot>>,
    /// The newest entry that any member knows to be committed.
    pub(crate) committed: LogIndex,
}

impl Cluster {
    /// A member that was seen.
    pub(crate) fn get(&self, member: MemberId) -> Option<&Member> {
        self.members.get(&member)
    }

    /// What is committed at a place.
    pub(crate) fn slot(&self, index: LogIndex) -> Option<Slot> {
        self.slots.get(place(index)?).copied().flatten()
    }

    /// Whether its disk was damaged since it last started.
    pub(crate) fn is_damaged(&self, member: MemberId) -> bool {
        self.members.get(&member).is_some_and(|member| member.is_damaged)
    }

    /// A member has started. What was known of its disk is settled.
    pub(crate) fn start(&mut self, id: MemberId, cluster: ClusterId, log: &dyn Log, state: State) {
        let member = self.members.entry(id).or_default();
        member.shadow.set_cluster(cluster);
        let base = match state.first_kept.get() {
            0 | 1 => LogPosition::ZERO,
            first => log.position_of(LogIndex::new(first - 1)).unwrap_or(state.snapshot),
        };
        let adopted = Adopted {
            hard_state: HardState { term: state.term, vote: state.vote },
            base,
            last: state.last,
            unknown: state.unknown,
        };
        let found = |index| log.position_of(index);
        if std::mem::take(&mut member.is_damaged) {
            member.shadow.rebuild(&found, adopted);
        } else {
            member.shadow.adopt(&found, adopted);
        }
    }

    /// Keeps what a glimpse showed.
    pub(crate) fn update(&mut self, glimpse: &Glimpse<'_>) {
        let state = *glimpse.state;
        let member = self.members.entry(glimpse.member).or_default();
        let before = member.state.map_or(LogIndex::ZERO, |before| before.commit);
        member.state = Some(state);
        if member.membership != *glimpse.log.membership() {
            member.membership = glimpse.log.membership().clone();
        }
        let mut index = before;
        while index < state.commit {
            index = index.next();
            let Some(position) = glimpse.log.position_of(index) else { continue };
            let at = place(index).expect("entries begin at 1");
            if self.slots.len() <= at {
                self.slots.resize(at + 1, None);
            }
            let (term, committed_in, by) = (position.term, state.term, glimpse.member);
            self.slots[at].get_or_insert(Slot { term, committed_in, by });
        }
        self.committed = self.committed.max(state.commit);
    }

    pub(crate) fn crash(&mut self, id: MemberId, is_damaged: bool) {
        if let Some(member) = self.members.get_mut(&id) {
            member.state = None;
            member.is_damaged |= is_damaged;
        }
    }

    pub(crate) fn copy(&mut self, id: MemberId) {
        if let Some(member) = self.members.get_mut(&id) {
            member.copied = Some(member.shadow.clone());
        }
    }

    /// A member holds only what it held when it was copied.
    pub(crate) fn put_back(&mut self, id: MemberId) {
        if let Some(member) = self.members.get_mut(&id)
            && let Some(copied) = member.copied.take()
        {
            member.shadow = copied;
        }
    }

    /// A member begins anew: nothing that it held counts any more.
    pub(crate) fn forget(&mut self, id: MemberId) {
        self.members.remove(&id);
    }

    /// A disk job was issued.
    pub(crate) fn issue(&mut self, id: MemberId, job: &DiskJob) {
        let member = self.members.entry(id).or_default();
        match job.lane {
            DiskLane::Log => member.shadow.issue_log(job),
            DiskLane::Snapshot => member.shadow.issue_snapshot(job),
        }
    }

    /// A disk job is done.
    pub(crate) fn done(
        &mut self,
        id: MemberId,
        lane: DiskLane,
        ticket: synod_base::Ticket,
    ) -> Result<(), Misplaced> {
        let member = self.members.entry(id).or_default();
        match lane {
            DiskLane::Log => member.shadow.done_log(ticket),
            DiskLane::Snapshot => {
                member.shadow.done_snapshot(ticket);
                Ok(())
            }
        }
    }

    /// A job on the snapshots' lane failed.
    pub(crate) fn give_up(&mut self, id: MemberId, ticket: synod_base::Ticket) {
        self.members.entry(id).or_default().shadow.give_up_snapshot(ticket);
    }

    /// A message left a member: what it promises by it is kept in mind.
    pub(crate) fn release(&mut self, from: MemberId, message: &RaftMessage) {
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

/// What a replica is, in short.
pub(crate) fn state_of(replica: &Replica) -> State {
    let status = replica.status();
    State {
        role: status.role,
        term: status.term,
        vote: status.vote,
        commit: status.commit,
        applied: replica.applied_position(),
        last: status.last,
        first_kept: status.first_retained,
        snapshot: status.snapshot,
        unknown: status.lost_up_to,
    }
}

fn place(index: LogIndex) -> Option<usize> {
    usize::try_from(index.get()).ok()?.checked_sub(1)
}
