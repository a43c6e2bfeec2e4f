//! Outputs of the Raft state machine.

use alloc::vec::Vec;

use synod_base::{Bytes, HardState, LogIndex, LogPosition, MemberId, Ticket};
use thiserror::Error as ThisError;

use crate::{LogEntry, RaftMessage, RaftToken, SnapshotMeta};

/// The outputs of one step, in execution order.
pub type RaftOutputs = Vec<RaftOutput>;

/// An action for the caller to perform, or the result of a request.
#[derive(Clone, Debug, PartialEq)]
pub enum RaftOutput {
    /// Apply committed entries in order, and report with [`Applied`](crate::RaftInput::Applied). At
    /// most [`apply_bytes_max`](crate::RaftOptions::apply_bytes_max) bytes are in flight.
    Apply {
        /// Never empty.
        entries: Vec<LogEntry>,
    },
    /// A membership change is complete.
    Changed { token: RaftToken },
    /// Replace the state machine's state with a received snapshot that was reported intact. The
    /// preceding `Persist`, if any, resets the log to the snapshot's position.
    InstallSnapshot { snapshot: SnapshotMeta },
    /// Persist the term and vote, the truncation and the entries, in that order. Report with
    /// [`Durable`](crate::RaftInput::Durable).
    Persist(PersistRequest),
    /// The read may be served once the state machine has applied `index`.
    ReadReady { token: RaftToken, index: LogIndex },
    /// Read the next chunk of a snapshot file, and report with
    /// [`SnapshotChunk`](crate::RaftInput::SnapshotChunk).
    ReadSnapshot {
        to: MemberId,
        snapshot: LogPosition,
        /// Byte offset in the file.
        offset: u64,
        /// Approximate size in bytes. Read at least one whole frame.
        len: u32,
    },
    /// A request failed. It had no effect, unless `error` reports an unknown outcome.
    Rejected { token: RaftToken, error: RaftError },
    /// Send a message once `after` is durable. Messages may be lost, reordered and duplicated.
    Send {
        to: MemberId,
        message: RaftMessage,
        /// The [`PersistRequest`] that must be durable first.
        after: Option<Ticket>,
    },
    /// A leadership transfer is complete.
    Transferred { token: RaftToken, to: MemberId },
    /// Append a chunk to the incoming snapshot. After the last chunk, report with
    /// [`SnapshotReceived`](crate::RaftInput::SnapshotReceived).
    WriteSnapshot {
        /// If this differs from the previous chunk's snapshot, discard the data received so far.
        snapshot: SnapshotMeta,
        /// The end of the previous chunk, or zero. Zero restarts the file, even for the same
        /// snapshot.
        offset: u64,
        /// The chunk, whose digest is already verified.
        bytes: Bytes,
    },
}

/// Changes to write to the disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PersistRequest {
    /// Identifies the request. Tickets increase.
    pub ticket: Ticket,
    /// Term and vote, if they changed.
    pub hard_state: Option<HardState>,
    /// The position that precedes `entries`, if the log is truncated or reset to a snapshot.
    pub truncate_to: Option<LogPosition>,
    pub entries: Vec<LogEntry>,
    /// Whether the log now again holds the entries that the disk had lost, which clears
    /// [`RestoredState::lost_up_to`](crate::RestoredState::lost_up_to).
    pub is_repaired: bool,
}

/// The reason that a request failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ThisError)]
pub enum RaftError {
    /// Too many bytes are uncommitted, or a leadership transfer blocks the request.
    #[error("the leader is busy")]
    Busy,
    /// Another membership change is in progress, or the leader has not committed an entry of its
    /// own term yet.
    #[error("a membership change can't start now: one is in progress, or the leader is too new")]
    ChangeInProgress,
    /// The change would leave the cluster without a voter, or changes nothing.
    #[error("invalid membership change: {0}")]
    InvalidChange(&'static str),
    /// The request needs the leader. Writes and reads fail with this only if no leader was found
    /// before their deadline.
    #[error("this member is not the leader")]
    NotLeader {
        /// The leader, if known.
        leader: Option<MemberId>,
    },
    /// The target did not take over in time.
    #[error("leadership transfer timed out")]
    TransferTimedOut,
    /// The command may already be in the log, or may be appended later. Holds the reason.
    #[error("the outcome is unknown: {0}")]
    Unknown(&'static str),
}
