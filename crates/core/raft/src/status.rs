//! The observable state of a Raft member.

use synod_base::{LogIndex, LogPosition, MemberId, Term};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RaftRole {
    /// Requests votes.
    Candidate,
    /// Follows a leader, or waits for one.
    Follower,
    /// Leads the current term.
    Leader,
    /// Runs a pre-vote to check whether it could win an election.
    PreCandidate,
}

/// A summary of a member's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaftStatus {
    pub id: MemberId,
    pub role: RaftRole,
    /// The current term, which may not be durable yet.
    pub term: Term,
    /// The candidate that this member voted for in `term`.
    pub vote: Option<MemberId>,
    /// The leader of the term, if known.
    pub leader: Option<MemberId>,
    /// The last entry known to be committed.
    pub commit: LogIndex,
    /// The last entry reported as applied.
    pub applied: LogIndex,
    /// The last entry of the log, which may not be durable yet.
    pub last: LogPosition,
    /// The last entry that is durable on this member.
    pub durable: LogIndex,
    /// The first index of the in-memory log, or the next index if that log is empty.
    pub first_retained: LogIndex,
    /// The newest durable snapshot.
    pub snapshot: LogPosition,
    /// The position up to which acknowledged entries may be lost; zero for none.
    pub lost_up_to: LogPosition,
    /// Whether this member is the leader, and a quorum has confirmed that within the last election
    /// timeout.
    pub is_confirmed_leader: bool,
    /// Whether a follower needs a newer snapshot than the latest one. The caller should create one
    /// soon.
    pub needs_snapshot: bool,
}

/// The leader's view of a follower's replication progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProgressView {
    /// The last index that the follower has durably replicated.
    pub matched: LogIndex,
    /// The next entry to send.
    pub next: LogIndex,
    pub state: ProgressState,
}

/// The leader's replication mode for a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProgressState {
    /// Sends one message at a time, to find where the logs match.
    Probe,
    /// Sends entries as fast as the window allows.
    Replicate,
    /// Sends a snapshot.
    Snapshot,
}
