//! What Raft members tell each other.

use alloc::vec::Vec;

use synod_base::{Bytes, KeyspaceId, LogIndex, LogPosition, Position, SnapshotMeta, Term};

use crate::{LogEntry, RaftCommand};

/// A message: the sender's term, and what it says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftMessage {
    /// The sender's term. For [`PreVote`](MessageBody::PreVote), and a granted
    /// [`PreVoteResponse`](MessageBody::PreVoteResponse), the term that would be campaigned in.
    pub term: Term,
    pub body: MessageBody,
}

/// What a message says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MessageBody {
    /// Entries to append; without any, a heartbeat or a probe (Raft §5.3).
    AppendEntries {
        /// The entry before the first.
        prev: LogPosition,
        entries: Vec<LogEntry>,
        /// The leader's commit index.
        commit: LogIndex,
        /// Everybody who was a member then had the log up to here, durably. One that came later, or
        /// has lost it, gets a snapshot.
        fully_replicated: LogIndex,
        /// The leader's newest round of confirmation. Answered with the response; it never goes
        /// back within a term, and so confirms every read queued at or before it.
        round: u64,
    },
    /// The answer to `AppendEntries`.
    AppendResponse {
        /// What became of the entries.
        outcome: AppendOutcome,
        /// The round answered.
        round: u64,
    },
    /// The leader's whole log is committed, and ends here. Whoever has the entry learns from it and
    /// says nothing; whoever lacks it answers with a mismatch, for something was lost.
    Committed {
        /// The last entry.
        last: LogPosition,
    },
    /// Commands that a follower was given to propose. Without any, the question whether something is
    /// missing.
    Forward {
        /// Names the numbers that follow: a member counts anew after a restart.
        stream: u64,
        /// The number of the first command. They are counted from zero in each term.
        first: u64,
        commands: Vec<RaftCommand>,
    },
    /// Commands of a stream did not come. There is no answer when all did.
    ForwardMissing {
        stream: u64,
        /// The number of the first that is missing.
        next: u64,
    },
    /// Would you vote for me in this term (Raft thesis §9.6)? Changes nothing.
    PreVote {
        /// The candidate's last entry.
        last: LogPosition,
    },
    /// The answer to `PreVote`.
    PreVoteResponse {
        /// Whether it would.
        granted: bool,
    },
    /// Which index must a linearizable read have applied (Raft §6.4)? Asked by a follower.
    ReadIndex {
        /// The asker's number for the question, never used twice, not even after a restart.
        id: u64,
    },
    /// The answer to `ReadIndexHandler`.
    ReadIndexResponse {
        /// The number of the question.
        id: u64,
        index: LogIndex,
    },
    /// A part of a file of records. This and the question for it are between the members' state machines; the protocol
    /// has no part in it.
    Records {
        /// The keyspace that has the records.
        keyspace: KeyspaceId,
        /// The first record of the file.
        first: Position,
        /// Where in the file the bytes begin.
        offset: u64,
        bytes: Bytes,
    },
    /// The sender's disk has lost a file of records: what is in it from here on?
    RecordsWanted {
        /// The keyspace that has the records.
        keyspace: KeyspaceId,
        /// The first record of the file.
        first: Position,
        /// Where in the file to begin.
        offset: u64,
    },
    /// Vote for me (Raft §5.2).
    RequestVote {
        /// The candidate's last entry.
        last: LogPosition,
        /// The leader has asked it to campaign: hearing from that leader is no reason to refuse.
        is_transfer: bool,
    },
    /// A part of a snapshot file (Raft §7).
    SnapshotChunk {
        snapshot: SnapshotMeta,
        /// Where in the file the bytes begin.
        offset: u64,
        /// Checksum of the bytes, seeded with the offset.
        digest: u64,
        /// The bytes: whole frames.
        bytes: Bytes,
    },
    /// The answer to `SnapshotChunk`.
    SnapshotResponse {
        snapshot: LogPosition,
        /// Where to go on: bytes held so far. A transfer can resume from here.
        next: u64,
        /// The receiver's log stands at or behind the snapshot: nothing more is needed.
        is_done: bool,
    },
    /// Campaign at once: leadership is yours (Raft thesis §3.10).
    TimeoutNow,
    /// The answer to `RequestVote`.
    VoteResponse {
        /// Whether the vote was given.
        granted: bool,
    },
}

/// What became of entries that were sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppendOutcome {
    /// The log holds the leader's entries up to this one, durably.
    Matched {
        /// The last entry known to match.
        last: LogIndex,
    },
    /// The entry before the first is not in the log.
    Mismatch {
        /// The index that was asked for.
        prev: LogIndex,
        /// The largest position of the receiver's log that may still match: its last entry, or the
        /// last one of a term not above the leader's at that place.
        hint: LogPosition,
        /// The receiver lost entries that it may have acknowledged: what the leader believes of it
        /// is to be forgotten.
        has_lost_entries: bool,
    },
}
