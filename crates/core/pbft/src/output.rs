//! Outputs of the PBFT state machine.

use alloc::vec::Vec;

use synod_base::{Bytes, MemberId, Ticket};

use crate::ledger::{BatchExecution, PbftRequestError};
use crate::message::PbftMessage;
use crate::numbers::{Epoch, Sequence, View};
use crate::record::JournalRecord;
use crate::request::SignedRequest;
use crate::snapshot::PbftSnapshot;

/// The actions that the caller must perform, in order.
pub type PbftOutputs = Vec<PbftOutput>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PbftOutput {
    /// Report an event to the operator.
    Event(PbftEvent),
    /// Execute a batch, then report [`Executed`](crate::PbftInput::Executed). At most one is in
    /// flight.
    Execute(BatchExecution),
    /// The journal records before this ticket can be deleted.
    Compact { before: Ticket },
    /// Replace the state with the most recently persisted snapshot.
    InstallSnapshot(PbftSnapshot),
    /// The received file matches the digest that f + 1 members signed. Make it durable under its
    /// final name, and report [`SnapshotPersisted`](crate::PbftInput::SnapshotPersisted). An
    /// unverified file must never get that name.
    PersistSnapshot(PbftSnapshot),
    /// Append a record to the journal and report [`Durable`](crate::PbftInput::Durable). Tickets
    /// are consecutive, even across restarts.
    Append { ticket: Ticket, record: JournalRecord },
    /// Read about `len` bytes of a snapshot and report
    /// [`SnapshotChunk`](crate::PbftInput::SnapshotChunk).
    ReadSnapshot { to: MemberId, sequence: Sequence, offset: u64, len: u32 },
    /// This member rejected the request. That is not final: other members may accept it, and a
    /// forged copy has the same digest as the real request.
    Rejected { request: SignedRequest, reason: PbftRequestError },
    /// Send a message now; the records it depends on are durable. It may be lost, reordered or
    /// duplicated.
    Send { to: MemberId, message: PbftMessage },
    /// Append bytes to the incoming snapshot; offset zero starts a new file. After the last bytes,
    /// report [`SnapshotRead`](crate::PbftInput::SnapshotRead).
    WriteSnapshot { snapshot: PbftSnapshot, offset: u64, bytes: Bytes },
}

/// A protocol event to report to the operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PbftEvent {
    /// The primary's clock differs too much from this member's.
    ClockSkew {
        primary: MemberId,
    },
    /// A quorum has signed a history that differs from the one this member executed. Either more
    /// than f members are faulty, or the local data is corrupt.
    Diverged {
        sequence: Sequence,
    },
    EpochStarted {
        epoch: Epoch,
    },
    /// New evidence proves that `member` signed conflicting votes.
    Equivocated {
        member: MemberId,
    },
    ViewStarted {
        view: View,
        primary: MemberId,
    },
    /// This member has started a view change to `view`.
    ViewChanging {
        view: View,
    },
    /// A peer sent a snapshot that does not match the digest it signed.
    SnapshotMismatch {
        from: MemberId,
    },
}
