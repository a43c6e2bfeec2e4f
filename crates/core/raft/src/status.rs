//! What a member looks like from outside.

use synod_base::{LogIndex, LogPosition, MemberId, Term};

/// What a member is at the moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RaftRole {
    /// It asks for votes.
    Candidate,
    /// It follows a leader, or waits for one.
    Follower,
    /// It leads its term.
    Leader,
    /// It asks whether a campaign would succeed.
    PreCandidate,
}

/// A member's state at a glance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaftStatus {
    pub id: MemberId,
    pub role: RaftRole,
    /// Its term; the disk may not have it yet.
    pub term: Term,
    /// Whom it voted for in that term.
    pub vote: Option<MemberId>,
    /// The leader of the term, if known.
    pub leader: Option<MemberId>,
    /// The last entry known to be committed.
    pub commit: LogIndex,
    /// The last entry reported as applied.
    pub applied: LogIndex,
    /// The end of the log; the disk may not have it yet.
    pub last: LogPosition,
    /// The last entry that is durable here.
    pub durable: LogIndex,
    /// The first entry that is in memory, or would be.
    pub first_retained: LogIndex,
    /// The newest durable snapshot.
    pub snapshot: LogPosition,
    /// The position up to which acknowledged entries may be lost; zero for none.
    pub lost_up_to: LogPosition,
    /// Whether it leads, and a quorum has confirmed that within an election timeout.
    pub is_confirmed_leader: bool,
    /// Whether a follower needs a snapshot newer than the newest: cut one soon.
    pub needs_snapshot: bool,
}

/// What a leader knows of another member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProgressView {
    /// The member has this entry and all before, durably.
    pub matched: LogIndex,
    /// The next entry to send.
    pub next: LogIndex,
    /// How entries are sent to it.
    pub state: ProgressState,
}

/// How a leader sends entries to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProgressState {
    /// One message at a time, to find where the logs meet.
    Probe,
    /// As fast as the window allows.
    Replicate,
    /// A snapshot first.
    Snapshot,
}
