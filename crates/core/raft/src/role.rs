//! What a member is at the moment, with what only that role needs.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use synod_base::{LogIndex, LogPosition, MemberId, Time};

use crate::context::RaftContext;
use crate::journal::RaftJournal;
use crate::progress::{ProgressTable, ReplicationState};
use crate::{EntryPayload, LogEntry, Membership, quorum};

/// Election timeouts after which nobody waits for a member that catches up and is silent.
const CATCH_UP_IDLE_TIMEOUTS: u32 = 30;

#[derive(Debug)]
pub(crate) enum RoleState {
    Candidate(VoteTally),
    Follower(FollowerState),
    Leader(LeaderState),
    PreCandidate(VoteTally),
}

/// The answers to a campaign.
#[derive(Debug)]
pub(crate) struct VoteTally {
    granted: Vec<MemberId>,
    rejected: Vec<MemberId>,
}

#[derive(Debug, Default)]
pub(crate) struct FollowerState {
    /// The leader of the present term, once it was heard.
    pub(crate) leader: Option<MemberId>,
    /// When it was heard last.
    pub(crate) last_contact: Time,
    /// The leader has handed over: campaign as soon as everything acknowledged is durable, if that
    /// is before this time.
    pub(crate) transfer_deadline: Option<Time>,
}

#[derive(Debug)]
pub(crate) struct LeaderState {
    pub(crate) progress: ProgressTable,
    /// Its first entry. Once that is committed, so is everything before (Raft §5.4.2).
    pub(crate) term_start: LogIndex,
    /// Whether someone's progress changed since commitment was last looked at.
    pub(crate) needs_commit_check: bool,
    /// Bytes of its own entries that are not committed.
    pub(crate) uncommitted_bytes: usize,
    /// The newest round of confirmation that was sent.
    pub(crate) round: u64,
    /// The newest round that a quorum has answered.
    pub(crate) confirmed_round: u64,
    /// When the rounds that are not confirmed yet were sent.
    pub(crate) pending_rounds: VecDeque<(u64, Time)>,
    /// When the newest confirmed round was sent: then, it was certainly the leader.
    pub(crate) confirmed_at: Time,
    /// How many commands it has taken of each member's stream. A member that starts again begins
    /// another; the old one must stay known, for its messages may still come.
    pub(crate) forwarded: BTreeMap<u64, u64>,
}

impl RoleState {
    /// The leader of the present term, if the member `id` knows it.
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

    /// Whether it leads, and a quorum has confirmed a round sent within an election timeout.
    pub(crate) fn is_confirmed_leader(&self, journal: &RaftJournal, context: &RaftContext) -> bool {
        self.as_leader().is_some_and(|leader_state| {
            journal.membership().is_only_voter(context.id)
                || context.is_recent(leader_state.confirmed_at)
        })
    }
}

impl VoteTally {
    /// A candidate begins with its own vote.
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
        // A vote once given stands, whatever comes late.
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
            forwarded: BTreeMap::new(),
        }
    }

    /// Adds an entry of the leader's own to the log.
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

    /// Whether it has committed an entry of its own term: it then knows everything that was
    /// committed before.
    pub(crate) fn has_committed_in_term(&self, journal: &RaftJournal) -> bool {
        journal.commit() >= self.term_start
    }

    /// Whether a follower needs a snapshot newer than the newest.
    pub(crate) fn needs_snapshot(&self) -> bool {
        self.progress
            .iter()
            .any(|(_, progress)| matches!(progress.state, ReplicationState::Snapshot(None)))
    }

    /// The entry behind which the log is kept for members that catch up from a snapshot. One that is
    /// silent for long is not waited for.
    pub(crate) fn retain_after(&self, context: &RaftContext) -> Option<LogIndex> {
        let is_active = |last_seen| {
            context.now.since(last_seen) < context.options.election_timeout * CATCH_UP_IDLE_TIMEOUTS
        };
        let active = self.progress.iter().filter(|(_, progress)| is_active(progress.last_seen));
        active.filter_map(|(_, progress)| progress.catch_up_from).min()
    }
}
