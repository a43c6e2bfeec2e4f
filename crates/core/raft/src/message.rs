//! Messages between Raft members.

use alloc::vec::Vec;

use synod_base::{Bytes, KeyspaceId, LogIndex, LogPosition, Position, SnapshotMeta, Term};

use crate::{LogEntry, RaftCommand};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftMessage {
    /// The sender's term. For [`PreVote`](MessageBody::PreVote) and a granted
    /// [`PreVoteResponse`](MessageBody::PreVoteResponse), the term of the proposed campaign.
    pub term: Term,
    pub body: MessageBody,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MessageBody {
    /// Entries to append; without any, a heartbeat or a probe (Raft §5.3).
    AppendEntries {
        /// The position that precedes `entries`.
        prev: LogPosition,
        entries: Vec<LogEntry>,
        /// The leader's commit index.
        commit: LogIndex,
        /// The highest index that was durable on all members at some point. A member that joined
        /// later or lost these entries gets a snapshot.
        fully_replicated: LogIndex,
        /// The leader's latest heartbeat round, which the reply echoes. It never decreases within a
        /// term, so a reply counts for every read queued at or before its round.
        round: u64,
    },
    /// The reply to `AppendEntries`.
    AppendResponse {
        outcome: AppendOutcome,
        /// The round of the request.
        round: u64,
    },
    /// The leader's whole log, which ends at `last`, is committed. A follower that has the entry
    /// does not reply. One that lacks it has missed a message and replies with a mismatch.
    Committed { last: LogPosition },
    /// Proposals that a follower forwards to the leader. Without commands, a probe for lost ones.
    Forward {
        /// The scope of the sequence numbers. A member starts a new stream after a restart.
        stream: u64,
        /// The sequence number of the first command. Numbers start at zero in each term.
        first: u64,
        commands: Vec<RaftCommand>,
    },
    /// The reply to a `Forward` that reveals a gap in the stream. Other `Forward`s get no reply.
    ForwardMissing {
        stream: u64,
        /// The first missing sequence number.
        next: u64,
    },
    /// Checks whether the receiver would grant a vote in this term (thesis §9.6). Changes no state.
    PreVote {
        /// The candidate's last entry.
        last: LogPosition,
    },
    /// The reply to `PreVote`.
    PreVoteResponse { granted: bool },
    /// A follower's request for the index that a linearizable read must wait for (Raft §6.4).
    ReadIndex {
        /// The request id. It is never reused, even after a restart.
        id: u64,
    },
    /// The reply to `ReadIndex`.
    ReadIndexResponse {
        /// The request id.
        id: u64,
        index: LogIndex,
    },
    /// A chunk of a file of stream records, sent to repair the receiver's copy. The members' state
    /// machines exchange this and `RecordsWanted`; Raft ignores both.
    Records {
        keyspace: KeyspaceId,
        /// The first record of the file.
        first: Position,
        /// Byte offset in the file.
        offset: u64,
        bytes: Bytes,
    },
    /// Requests the content of a record file that the sender's disk has lost.
    RecordsWanted {
        keyspace: KeyspaceId,
        /// The first record of the file.
        first: Position,
        /// Byte offset to start from.
        offset: u64,
    },
    /// A candidate's request for a vote (Raft §5.2).
    RequestVote {
        /// The candidate's last entry.
        last: LogPosition,
        /// Whether the campaign is part of a leadership transfer. If so, voters may grant it
        /// despite a live leader.
        is_transfer: bool,
    },
    /// A part of a snapshot file (Raft §7).
    SnapshotChunk {
        snapshot: SnapshotMeta,
        /// Byte offset in the file.
        offset: u64,
        /// Checksum of the bytes, seeded with the offset.
        digest: u64,
        /// File content, cut at the boundaries of the snapshot format's frames.
        bytes: Bytes,
    },
    /// The reply to `SnapshotChunk`.
    SnapshotResponse {
        snapshot: LogPosition,
        /// The number of bytes received so far. The transfer can resume at this offset.
        next: u64,
        /// Whether the receiver's log has reached the snapshot, which ends the transfer.
        is_done: bool,
    },
    /// Makes the target of a leadership transfer campaign immediately (thesis §3.10).
    TimeoutNow,
    /// The reply to `RequestVote`.
    VoteResponse { granted: bool },
}

/// The result of an `AppendEntries` request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppendOutcome {
    /// The follower has durably stored the leader's entries up to `last`.
    Matched { last: LogIndex },
    /// The follower's log does not contain the request's `prev` entry.
    Mismatch {
        /// The index of the request's `prev` entry.
        prev: LogIndex,
        /// The follower's last position that may still match: its last entry whose index and term
        /// do not exceed those of the request's `prev`.
        hint: LogPosition,
        /// Whether the follower lost entries that it may have acknowledged. If so, the leader must
        /// reset the follower's progress.
        has_lost_entries: bool,
    },
}
