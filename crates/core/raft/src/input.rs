//! Inputs of the Raft state machine.

use synod_base::{Bytes, LogIndex, LogPosition, MemberId, Ticket, Time};

use crate::{MembershipChange, RaftMessage, RaftToken, SnapshotMeta};

/// A request, message, timeout or I/O completion.
#[derive(Clone, Debug, PartialEq)]
pub enum RaftInput {
    /// The state machine has applied all entries up to `index` and can accept more.
    Applied { index: LogIndex },
    /// Changes the membership (Raft §6). Yields [`Changed`](crate::RaftOutput::Changed) when the
    /// last step of the change is committed.
    ChangeMembership { token: RaftToken, change: MembershipChange },
    /// All [`PersistRequest`](crate::RaftOutput::Persist) requests up to `ticket` are durable.
    Durable { ticket: Ticket },
    /// Appends a command through the leader, at most once. On success it appears in an
    /// [`Apply`](crate::RaftOutput::Apply) with the same token. Otherwise yields
    /// [`Rejected`](crate::RaftOutput::Rejected).
    Propose {
        /// Identifies the request. The token is written to the log, so it must be unique across
        /// members and restarts: count up from a random number.
        token: RaftToken,
        command: Bytes,
    },
    /// Appends a command on this leader in the current term, without forwarding or retries. There
    /// is no reply, and the command is dropped unless the leader [can
    /// append](crate::Raft::can_append) it.
    ProposeLocal { command: Bytes },
    /// Gets the index that a linearizable read must wait for from the leader (ReadIndex, Raft
    /// §6.4). Yields [`ReadReady`](crate::RaftOutput::ReadReady) or
    /// [`Rejected`](crate::RaftOutput::Rejected).
    Read { token: RaftToken },
    /// A message from an authenticated member of the same cluster and group.
    Receive { from: MemberId, message: RaftMessage },
    /// The result of [`ReadSnapshot`](crate::RaftOutput::ReadSnapshot).
    SnapshotChunk {
        /// The follower that the chunk is for.
        to: MemberId,
        snapshot: LogPosition,
        /// Byte offset in the file.
        offset: u64,
        /// File content, cut at the boundaries of the snapshot format's frames. `None` if the file
        /// is missing or unreadable.
        bytes: Option<Bytes>,
    },
    /// A local snapshot is durable, so the log up to it may be compacted.
    SnapshotCreated { snapshot: SnapshotMeta },
    /// This member already has more of the incoming snapshot than the leader has sent.
    SnapshotProgress {
        snapshot: LogPosition,
        /// The length of the prefix that is stored.
        stored_bytes: u64,
    },
    /// The result of a snapshot's last [`WriteSnapshot`](crate::RaftOutput::WriteSnapshot).
    SnapshotReceived {
        snapshot: LogPosition,
        /// Whether the file is complete, matches its digest, and is durable under its final name.
        is_intact: bool,
    },
    /// The incoming snapshot cannot be stored. Raft discards its progress and accepts no snapshot
    /// before `until`.
    SnapshotWriteFailed { until: Time },
    /// Time has reached [`next_timeout`](crate::Raft::next_timeout).
    Timeout,
    /// Transfers leadership (thesis §3.10). Yields [`Transferred`](crate::RaftOutput::Transferred)
    /// or [`Rejected`](crate::RaftOutput::Rejected).
    TransferLeadership {
        token: RaftToken,
        /// The target, or `None` for the most up-to-date voter.
        to: Option<MemberId>,
    },
}
