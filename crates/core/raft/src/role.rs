//! The state that is specific to each Raft role.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use synod_base::{LogIndex, LogPosition, MemberId, Time};

use crate::context::RaftContext;
use crate::journal::RaftJournal;
use crate::progress::{ProgressTable, ReplicationState};
use crate::{EntryPayload, LogEntry, Membership, quorum};

/// The number of election timeouts after which the leader stops retaining entries for an
/// unresponsive follower that is catching up.
const CATCH_UP_IDLE_TIMEOUTS: u32 = 30;

#[derive(Debug)]
pub(crate) enum RoleState {
    Candidate(VoteTally),
    Follower(FollowerState),
    Leader(LeaderState),
    PreCandidate(VoteTally),
}

/// The votes received in an election or pre-vote.
#[derive(Debug)]
pub(crate) struct VoteTally {
    granted: Vec<MemberId>,
    rejected: Vec<MemberId>,
}

#[derive(Debug, Default)]
pub(crate) struct FollowerState {
    /// The leader of the current term, if known.
    pub(crate) leader: Option<MemberId>,
    /// The time of the leader's last message.
    pub(crate) last_contact: Time,
    /// Set on the target of a leadership transfer, which campaigns if its log becomes durable
    /// before this deadline.
    pub(crate) transfer_deadline: Option<Time>,
}

#[derive(Debug)]
pub(crate) struct LeaderState {
    pub(crate) progress: ProgressTable,
    /// The index of this term's first entry. Once it is committed, so are all earlier entries (Raft
    /// §5.4.2).
    pub(crate) term_start: LogIndex,
    /// Whether any member's progress has changed since the commit index was last computed.
    pub(crate) needs_commit_check: bool,
    /// The size of this term's uncommitted entries.
    pub(crate) uncommitted_bytes: usize,
    /// The latest heartbeat round sent.
    pub(crate) round: u64,
    /// The latest round that a quorum has acknowledged.
    pub(crate) confirmed_round: u64,
    /// Unconfirmed rounds and their send times.
    pub(crate) pending_rounds: VecDeque<(u64, Time)>,
    /// The send time of the latest confirmed round, at which this member was certainly the leader.
    pub(crate) confirmed_at: Time,
    /// The number of commands accepted from each forwarding stream. A restarted member opens a new
    /// stream, but the old one must be kept because its messages may still arrive.
    pub(crate) forwarded_counts: BTreeMap<u64, u64>,
}

impl RoleState {
    /// Returns the leader of the current term, if known. `id` is this member.
    pub(crate) const fn leader(&self, id: MemberId) -> Option<MemberId> {
        match self {
            Self::Follower(follower_state) => follower_state.leader,
            Self::Leader(_) => Some(id),
            Self::Candidate(_) | Self::PreCandidate(_) => None,
        }
    }

    pub(crate) const fn as_leader(&self) -> Option<&LeaderState> {
        if let Self::Leader(leader_state) = self { Some(leader_state) } else { None }
    }

    pub(crate) const fn as_leader_mut(&mut self) -> Option<&mut LeaderState> {
        if let Self::Leader(leader_state) = self { Some(leader_state) } else { None }
    }

    /// Returns whether this member is the leader and a quorum has confirmed a round sent within the
    /// last election timeout.
    pub(crate) fn is_confirmed_leader(&self, journal: &RaftJournal, context: &RaftContext) -> bool {
        self.as_leader().is_some_and(|leader_state| {
            journal.membership().is_only_voter(context.id)
                || context.is_recent(leader_state.confirmed_at)
        })
    }
}

impl VoteTally {
    /// Creates a tally with the candidate's own vote.
    pub(crate) fn new(candidate: MemberId) -> Self {
        Self { granted: Vec::from([candidate]), rejected: Vec::new() }
    }

    pub(crate) fn is_won(&self, membership: &Membership) -> bool {
        quorum::is_quorum(membership, |member| self.granted.contains(&member))
    }

    pub(crate) fn is_lost(&self, membership: &Membership) -> bool {
        !quorum::is_quorum(membership, |member| !self.rejected.contains(&member))
    }

    pub(crate) fn grant(&mut self, member: MemberId) {
        self.rejected.retain(|rejected| *rejected != member);
        if !self.granted.contains(&member) {
            self.granted.push(member);
        }
    }

    pub(crate) fn reject(&mut self, member: MemberId) {
        // A delayed rejection does not revoke a granted vote.
        if !self.granted.contains(&member) && !self.rejected.contains(&member) {
            self.rejected.push(member);
        }
    }
}

impl LeaderState {
    pub(crate) fn new(journal: &RaftJournal, context: &RaftContext) -> Self {
        let term_start = journal.last().index.next();
        let mut progress = ProgressTable::default();
        let others = journal.membership().members().filter(|member| *member != context.id);
        progress.reconcile(others, term_start);
        Self {
            progress,
            term_start,
            needs_commit_check: true,
            uncommitted_bytes: 0,
            round: 0,
            confirmed_round: 0,
            pending_rounds: VecDeque::new(),
            confirmed_at: context.now,
            forwarded_counts: BTreeMap::new(),
        }
    }

    /// Appends an entry of the current term to the log.
    pub(crate) fn append(
        &mut self,
        journal: &mut RaftJournal,
        payload: EntryPayload,
    ) -> LogPosition {
        let position = LogPosition::new(journal.term(), journal.last().index.next());
        self.uncommitted_bytes += payload.size();
        journal.append(LogEntry { position, payload });
        position
    }

    /// Returns whether the leader has committed an entry of its own term. Only then does its commit
    /// index cover all earlier commits.
    pub(crate) fn has_committed_in_term(&self, journal: &RaftJournal) -> bool {
        journal.commit() >= self.term_start
    }

    /// Returns whether a follower needs a newer snapshot than the latest one.
    pub(crate) fn needs_snapshot(&self) -> bool {
        self.progress
            .iter()
            .any(|(_, progress)| matches!(progress.state, ReplicationState::Snapshot(None)))
    }

    /// Returns the index after which the log must be retained for followers that catch up from a
    /// snapshot. Ignores followers that have long been unresponsive.
    pub(crate) fn retain_after(&self, context: &RaftContext) -> Option<LogIndex> {
        let is_active = |last_seen| {
            context.now.since(last_seen) < context.options.election_timeout * CATCH_UP_IDLE_TIMEOUTS
        };
        let active = self.progress.iter().filter(|(_, progress)| is_active(progress.last_seen));
        active.filter_map(|(_, progress)| progress.catch_up_from).min()
    }
}
