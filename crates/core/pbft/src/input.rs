//! What can happen to a PBFT member.

use synod_base::{Bytes, MemberId, Ticket, Time};

use crate::hash::Hash;
use crate::ledger::Ledger;
use crate::message::PbftMessage;
use crate::numbers::Sequence;
use crate::request::SignedRequest;
use crate::snapshot::PbftSnapshot;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PbftInput {
    /// What the wall clock says now. Comes at the start and whenever the clock may have been set.
    Clock { wall: Time },
    /// The journal is durable up to this [`Note`](crate::PbftOutput::Append).
    Durable { ticket: Ticket },
    /// The state machine is ready for the batch after the last [`Execute`](crate::PbftOutput::Execute).
    Executed,
    /// A message from a member that the transport has made sure of. It may lie.
    Receive { from: MemberId, message: PbftMessage },
    /// A request that a client sends to all members.
    Request(SignedRequest),
    /// The answer to [`ReadSnapshot`](crate::PbftOutput::ReadSnapshot); without bytes if the file is gone.
    SnapshotChunk { to: MemberId, sequence: Sequence, offset: u64, bytes: Option<Bytes> },
    /// A snapshot of the own state is durable.
    SnapshotCreated(PbftSnapshot),
    /// The answer to the last [`WriteSnapshot`](crate::PbftOutput::WriteSnapshot) of a file, or to an earlier
    /// one that shows the file to be useless. `found` is the digest of the state in the file and the
    /// ledger in it; `None` if it holds no state.
    SnapshotRead { sequence: Sequence, contents: Option<(Hash, Ledger)> },
    /// The answer to [`KeepSnapshot`](crate::PbftOutput::PersistSnapshot).
    SnapshotPersisted { sequence: Sequence, is_durable: bool },
    /// A request that only this member has got, and passes on at once.
    Submit(SignedRequest),
    /// Time has reached [`next_timeout`](crate::Pbft::next_timeout).
    Timeout,
}
