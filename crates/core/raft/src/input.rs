//! What can happen to a Raft member.

use synod_base::{Bytes, LogIndex, LogPosition, MemberId, Ticket, Time};

use crate::{MembershipChange, RaftMessage, RaftToken, SnapshotMeta};

/// Something that happened.
#[derive(Clone, Debug, PartialEq)]
pub enum RaftInput {
    /// The state machine has applied everything up to here. More committed entries may follow.
    Applied {
        /// The last entry applied.
        index: LogIndex,
    },
    /// Change who belongs to the cluster (Raft §6). Answered with
    /// [`Changed`](crate::RaftOutput::Changed) when the last step of the change is committed.
    ChangeMembership { token: RaftToken, change: MembershipChange },
    /// A [`PersistRequest`](crate::RaftOutput::Persist), and all before it, are durable.
    Durable {
        /// The newest such ticket.
        ticket: Ticket,
    },
    /// Append a command, through whoever leads. Done once it comes with
    /// [`Apply`](crate::RaftOutput::Apply), under the same token, and then done once only; otherwise
    /// answered with [`Refused`](crate::RaftOutput::Rejected).
    Propose {
        /// Names the request. Since it is written into the log, it must be like no other member's,
        /// and like none before a restart: count from a random number.
        token: RaftToken,
        command: Bytes,
    },
    /// Append a command that only this leader may propose, in this term. Nothing is heard of it but
    /// its entry, and nothing is done unless there [is room](crate::Raft::has_room).
    ProposeLocal { command: Bytes },
    /// Find out what a linearizable read must have applied (ReadIndex, Raft §6.4), from whoever
    /// leads. Answered with
    /// [`ReadReady`](crate::RaftOutput::ReadReady) or [`Refused`](crate::RaftOutput::Rejected).
    Read { token: RaftToken },
    /// A message of an authenticated member of the same cluster and group.
    Receive { from: MemberId, message: RaftMessage },
    /// The answer to [`ReadSnapshot`](crate::RaftOutput::ReadSnapshot).
    SnapshotChunk {
        /// For whom it was read.
        to: MemberId,
        snapshot: LogPosition,
        /// Where in the file the bytes begin.
        offset: u64,
        /// The bytes, of whole frames; `None` when the file is gone or can't be read.
        bytes: Option<Bytes>,
    },
    /// A snapshot of the own state is durable; the log up to it may go.
    SnapshotCreated { snapshot: SnapshotMeta },
    /// More of the snapshot being received is there than was sent.
    SnapshotProgress {
        snapshot: LogPosition,
        /// The bytes from its beginning that are there.
        stored_bytes: u64,
    },
    /// The answer to the last [`WriteSnapshot`](crate::RaftOutput::WriteSnapshot) of a snapshot.
    SnapshotReceived {
        snapshot: LogPosition,
        /// Whether it is whole, matches its digest, and is durable under its final name.
        is_intact: bool,
    },
    /// The snapshot being received can't be stored. What came of it is forgotten, and none is taken
    /// before this time.
    SnapshotWriteFailed {
        /// When to try again.
        until: Time,
    },
    /// Time has reached [`next_timeout`](crate::Raft::next_timeout).
    Timeout,
    /// Hand leadership over (Raft §3.10 of the thesis). Answered with
    /// [`Transferred`](crate::RaftOutput::Transferred) or [`Refused`](crate::RaftOutput::Rejected).
    TransferLeadership {
        token: RaftToken,
        /// To whom; `None` for the voter that is furthest.
        to: Option<MemberId>,
    },
}
