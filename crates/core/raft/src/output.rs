//! What a Raft member wants done.

use alloc::vec::Vec;

use synod_base::{Bytes, HardState, LogIndex, LogPosition, MemberId, Ticket};
use thiserror::Error as ThisError;

use crate::{LogEntry, RaftMessage, RaftToken, SnapshotMeta};

/// What a step wants done, in order.
pub type RaftOutputs = Vec<RaftOutput>;

/// Something to do.
#[derive(Clone, Debug, PartialEq)]
pub enum RaftOutput {
    /// Hand committed entries to the state machine, in order, and report with
    /// [`Applied`](crate::RaftInput::Applied). At most
    /// [`apply_bytes_max`](crate::RaftOptions::apply_bytes_max) are under way.
    Apply {
        /// The entries; never empty.
        entries: Vec<LogEntry>,
    },
    /// A membership change is complete.
    Changed { token: RaftToken },
    /// Replace the state machine by a snapshot that was received and reported intact. The
    /// `PersistRequest` before it, if any, makes the log go on from there.
    InstallSnapshot { snapshot: SnapshotMeta },
    /// Make durable, in this order: term and vote, the new end of the log, the entries. Report with
    /// [`Durable`](crate::RaftInput::Durable).
    Persist(PersistRequest),
    /// A read may be answered once the state machine has applied this entry.
    ReadReady { token: RaftToken, index: LogIndex },
    /// Read the next chunk of a snapshot file and report with
    /// [`SnapshotChunk`](crate::RaftInput::SnapshotChunk).
    ReadSnapshot {
        to: MemberId,
        snapshot: LogPosition,
        /// Where to begin.
        offset: u64,
        /// About how many bytes; at least one whole frame.
        len: u32,
    },
    /// A request was not served. Nothing was done, unless the refusal says otherwise.
    Rejected { token: RaftToken, error: RaftError },
    /// Send a message, not before the disk has kept `after`. Messages may be lost, reordered and
    /// duplicated.
    Send {
        to: MemberId,
        message: RaftMessage,
        /// The [`PersistRequest`] that must be durable first.
        after: Option<Ticket>,
    },
    /// Leadership went to another member.
    Transferred { token: RaftToken, to: MemberId },
    /// Append bytes to the snapshot being received. After the last, report with
    /// [`SnapshotReceived`](crate::RaftInput::SnapshotReceived).
    WriteSnapshot {
        /// The snapshot. Another one than before replaces what was received so far.
        snapshot: SnapshotMeta,
        /// Where in the file the bytes begin: where the chunk before ended, or at zero, where the
        /// file begins anew even if it is the same snapshot.
        offset: u64,
        /// The bytes; their digest was checked.
        bytes: Bytes,
    },
}

/// What must become durable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PersistRequest {
    /// Names it. Tickets rise.
    pub ticket: Ticket,
    /// Term and vote, if they changed.
    pub hard_state: Option<HardState>,
    /// The new last entry before `entries`, if the log is cut or restarted behind a snapshot.
    pub truncate_to: Option<LogPosition>,
    pub entries: Vec<LogEntry>,
    /// The claim on entries whose loss is unknown is settled (see
    /// [`RestoredState::lost_up_to`](crate::RestoredState::lost_up_to)).
    pub is_repaired: bool,
}

/// Why a request was not served.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ThisError)]
pub enum RaftError {
    /// Too many bytes wait to be committed, or leadership has been handed over for too long.
    #[error("the leader is busy")]
    Busy,
    /// Another membership change is under way, or this leader has not committed an entry of its own
    /// term yet.
    #[error("a membership change can't start now: one is under way, or the leader is too new")]
    ChangeInProgress,
    /// The change would leave the cluster without a voter, or changes nothing.
    #[error("the membership change makes no sense: {0}")]
    InvalidChange(&'static str),
    /// Another member is the leader, as far as is known. Writes and reads are told so only when none
    /// was found in time.
    #[error("this member is not the leader")]
    NotLeader {
        /// The leader, if known.
        leader: Option<MemberId>,
    },
    /// The target did not take over in time.
    #[error("leadership was not taken over in time")]
    TransferTimedOut,
    /// The command may be in the log, or come there later; why nobody can tell.
    #[error("the outcome is unknown: {0}")]
    Unknown(&'static str),
}
