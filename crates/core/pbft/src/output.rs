//! What a PBFT member wants done.

use alloc::vec::Vec;

use synod_base::{Bytes, MemberId, Ticket};

use crate::ledger::{BatchExecution, PbftRequestError};
use crate::message::PbftMessage;
use crate::numbers::{Epoch, Sequence, View};
use crate::record::JournalRecord;
use crate::request::SignedRequest;
use crate::snapshot::PbftSnapshot;

/// What a step wants done, in order.
pub type PbftOutputs = Vec<PbftOutput>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PbftOutput {
    /// Tell the operator.
    Event(PbftEvent),
    /// Execute a batch, then report [`Executed`](crate::PbftInput::Executed). One is under way at a time.
    Execute(BatchExecution),
    /// The journal's records before this one may go.
    Compact { before: Ticket },
    /// Replace the state by that of the snapshot which was kept last.
    InstallSnapshot(PbftSnapshot),
    /// The received file holds the state that f + 1 members vouch for. Make it durable under its real
    /// name, and report [`SnapshotKept`](crate::PbftInput::SnapshotPersisted). No other file may get that far.
    PersistSnapshot(PbftSnapshot),
    /// Append a record to the journal and report [`Durable`](crate::PbftInput::Durable). Tickets count
    /// the journal's records without gaps, also across restarts.
    Append { ticket: Ticket, record: JournalRecord },
    /// Read about `len` bytes of a snapshot and report [`SnapshotChunk`](crate::PbftInput::SnapshotChunk).
    ReadSnapshot { to: MemberId, sequence: Sequence, offset: u64, len: u32 },
    /// This member does not take the request. Others may, and a forged copy has the digest of the real one.
    Rejected { request: SignedRequest, reason: PbftRequestError },
    /// Send a message now; whatever it promises is durable. It may be lost, reordered or repeated.
    Send { to: MemberId, message: PbftMessage },
    /// Append bytes to the snapshot being received; at offset zero, begin it anew. After the last
    /// bytes, report [`SnapshotRead`](crate::PbftInput::SnapshotRead).
    WriteSnapshot { snapshot: PbftSnapshot, offset: u64, bytes: Bytes },
}

/// What an operator should know of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PbftEvent {
    /// The primary's clock, or this member's, is off by more than is allowed.
    ClockSkew {
        primary: MemberId,
    },
    /// A quorum has signed another history than this member has executed. More than f members
    /// are faulty, or this member's data is.
    Diverged {
        sequence: Sequence,
    },
    EpochStarted {
        epoch: Epoch,
    },
    /// There is evidence against this member now.
    Equivocated {
        member: MemberId,
    },
    ViewStarted {
        view: View,
        primary: MemberId,
    },
    /// It has left the views before this one.
    ViewChanging {
        view: View,
    },
    /// A member has sent a snapshot that is not the state it had signed for.
    SnapshotMismatch {
        from: MemberId,
    },
}
