//! Inputs to the PBFT state machine.

use synod_base::{Bytes, MemberId, Ticket, Time};

use crate::hash::Hash;
use crate::ledger::Ledger;
use crate::message::PbftMessage;
use crate::numbers::Sequence;
use crate::request::SignedRequest;
use crate::snapshot::PbftSnapshot;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PbftInput {
    /// The current wall-clock time. Sent at startup and whenever the clock may have been adjusted.
    Clock { wall: Time },
    /// The journal is durable up to this [`Append`](crate::PbftOutput::Append).
    Durable { ticket: Ticket },
    /// The state machine has finished the last [`Execute`](crate::PbftOutput::Execute) and is ready
    /// for the next batch.
    Executed,
    /// A message from a peer. The transport has authenticated the sender, but the content is
    /// untrusted.
    Receive { from: MemberId, message: PbftMessage },
    /// A request that a client sends to all members.
    Request(SignedRequest),
    /// The result of [`ReadSnapshot`](crate::PbftOutput::ReadSnapshot). `bytes` is `None` if the
    /// file is gone.
    SnapshotChunk { to: MemberId, sequence: Sequence, offset: u64, bytes: Option<Bytes> },
    /// A snapshot of the local state is durable.
    SnapshotCreated(PbftSnapshot),
    /// The result of a file's last [`WriteSnapshot`](crate::PbftOutput::WriteSnapshot), or of an
    /// earlier one that showed the file to be invalid. `contents` holds the file's state digest and
    /// ledger, or `None` if the file is invalid.
    SnapshotRead { sequence: Sequence, contents: Option<(Hash, Ledger)> },
    /// The result of [`PersistSnapshot`](crate::PbftOutput::PersistSnapshot).
    SnapshotPersisted { sequence: Sequence, is_durable: bool },
    /// A request that only this member has received. It is broadcast immediately.
    Submit(SignedRequest),
    /// Time has reached [`next_timeout`](crate::Pbft::next_timeout).
    Timeout,
}
