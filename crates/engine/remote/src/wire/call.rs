//! What clients say.

use std::time::Duration;

use synod_base::{
    Bytes, Decode, DecodeError, Encode, KeyspaceId, LeaseId, MemberId, Reader, Revision,
};
use synod_keyspace::{Command, RangeRequest, RequestOrigin};
use synod_pbft::{Epoch, SignedRequest};
use synod_store::{Consistency, NewMember, RecordsRequest, WatchRequest};

/// A message to a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ToMember {
    /// Asks for something.
    Call {
        /// The client's number for it, not in use on this connection.
        id: u64,
        /// What is asked.
        call: NativeCall,
    },
    /// Ends the watch or snapshot that a call began, or its waiting for an answer.
    Close {
        /// The call's id.
        id: u64,
    },
    /// Gives room for so many more parts of a watch or snapshot.
    Credit {
        /// The id of the call that began it.
        id: u64,
        /// How many.
        parts: u32,
    },
}

/// What can be asked: the calls of the two ports, [`Store`](synod_store::Store) and
/// [`Cluster`](synod_store::Cluster), and those of a PBFT member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NativeCall {
    AddMember(NewMember),
    /// Changes the store. The same origin again does it no second time.
    Apply(RequestOrigin, Command),
    /// Under Raft: signs what a key holds at a revision, or at the newest.
    Attest {
        keyspace: KeyspaceId,
        key: Bytes,
        revision: Option<Revision>,
    },
    /// Under PBFT: answers with the keyspace's revision once that is above this one.
    WaitForRevision(KeyspaceId, Revision),
    /// Makes a token with which one new member can join.
    Invite(Duration),
    /// Renews a lease.
    LeaseKeepAlive(LeaseId),
    LeaseKeys(LeaseId),
    /// How a lease stands.
    LeaseStatus(LeaseId),
    Leases,
    /// Who belongs to the cluster.
    Members(Consistency),
    /// Under PBFT: has a signed request ordered.
    Order(SignedRequest),
    /// Under PBFT: how the member stands, and the handovers from this epoch on.
    Overview(Epoch),
    /// Gives a learner a vote.
    PromoteMember(MemberId),
    /// Reads a range.
    Range(RangeRequest, Consistency),
    /// Reads records of streams.
    Records(RecordsRequest, Consistency),
    RemoveMember(MemberId),
    /// Cuts a snapshot and sends it; [`ToClient::Part`](super::ToClient::Part) follow the answer.
    Snapshot,
    /// How full a keyspace is.
    Stats(KeyspaceId),
    /// How the member stands. Also asked to hear whether it is still there.
    Status,
    /// Hands leadership over.
    TransferLeadership(Option<MemberId>),
    /// Notes where a member is reached.
    UpdateMember(MemberId, Vec<String>),
    /// Starts a watch; [`ToClient::Events`](super::ToClient::Events) follow the answer.
    Watch(WatchRequest),
}

/// The tag of [`NativeCall::Apply`], for who encodes its command before its origin is known.
pub(crate) const APPLY_TAG: u8 = 1;

impl Encode for ToMember {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Call { id, call } => {
                encode_call_header(*id, out);
                call.encode(out);
            }
            Self::Credit { id, parts } => {
                out.push(1);
                id.encode(out);
                parts.encode(out);
            }
            Self::Close { id } => {
                out.push(2);
                id.encode(out);
            }
        }
    }
}

/// What comes before the call in [`ToMember::Call`].
pub(crate) fn encode_call_header(id: u64, out: &mut Vec<u8>) {
    out.push(0);
    id.encode(out);
}

impl Decode for ToMember {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let start = input.clone();
        Ok(match u8::decode(input)? {
            0 => Self::Call { id: Decode::decode(input)?, call: Decode::decode(input)? },
            1 => Self::Credit { id: Decode::decode(input)?, parts: Decode::decode(input)? },
            2 => Self::Close { id: Decode::decode(input)? },
            _ => return Err(start.error("a message's tag (0 to 2)")),
        })
    }
}

impl NativeCall {
    /// Whether its answer may be long in coming.
    #[must_use]
    pub fn is_long_poll(&self) -> bool {
        self.is_pbft() || matches!(self, Self::Records(request, _) if !request.wait.is_zero())
    }

    /// Whether it is signed, or tells only what anyone may know of a PBFT store.
    #[must_use]
    pub fn is_pbft(&self) -> bool {
        matches!(self, Self::WaitForRevision(..) | Self::Order(_) | Self::Overview(_))
    }
}

impl Encode for NativeCall {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Status => out.push(0),
            Self::Apply(origin, command) => {
                out.push(APPLY_TAG);
                origin.encode(out);
                command.encode(out);
            }
            Self::Range(request, consistency) => {
                out.push(2);
                request.encode(out);
                consistency.encode(out);
            }
            Self::Watch(request) => {
                out.push(3);
                request.encode(out);
            }
            Self::Stats(keyspace) => {
                out.push(4);
                keyspace.encode(out);
            }
            Self::LeaseKeepAlive(lease) => {
                out.push(5);
                lease.encode(out);
            }
            Self::LeaseKeys(lease) => {
                out.push(6);
                lease.encode(out);
            }
            Self::LeaseStatus(lease) => {
                out.push(7);
                lease.encode(out);
            }
            Self::Leases => out.push(8),
            Self::Members(consistency) => {
                out.push(9);
                consistency.encode(out);
            }
            Self::AddMember(member) => {
                out.push(10);
                member.encode(out);
            }
            Self::RemoveMember(member) => {
                out.push(11);
                member.encode(out);
            }
            Self::PromoteMember(member) => {
                out.push(12);
                member.encode(out);
            }
            Self::UpdateMember(member, peer_urls) => {
                out.push(13);
                member.encode(out);
                peer_urls.encode(out);
            }
            Self::TransferLeadership(to) => {
                out.push(14);
                to.encode(out);
            }
            Self::Snapshot => out.push(15),
            Self::Invite(valid_for) => {
                out.push(16);
                u64::try_from(valid_for.as_nanos()).unwrap_or(u64::MAX).encode(out);
            }
            Self::Records(request, consistency) => {
                out.push(17);
                request.encode(out);
                consistency.encode(out);
            }
            Self::Order(request) => {
                out.push(18);
                request.encode(out);
            }
            Self::Overview(known) => (19_u8, *known).encode(out),
            Self::WaitForRevision(keyspace, revision) => {
                (20_u8, (*keyspace, *revision)).encode(out)
            }
            Self::Attest { keyspace, key, revision } => {
                out.push(21);
                keyspace.encode(out);
                key.encode(out);
                revision.encode(out);
            }
        }
    }
}

impl Decode for NativeCall {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let start = input.clone();
        Ok(match u8::decode(input)? {
            0 => Self::Status,
            APPLY_TAG => Self::Apply(Decode::decode(input)?, Decode::decode(input)?),
            2 => Self::Range(Decode::decode(input)?, Decode::decode(input)?),
            3 => Self::Watch(Decode::decode(input)?),
            4 => Self::Stats(Decode::decode(input)?),
            5 => Self::LeaseKeepAlive(Decode::decode(input)?),
            6 => Self::LeaseKeys(Decode::decode(input)?),
            7 => Self::LeaseStatus(Decode::decode(input)?),
            8 => Self::Leases,
            9 => Self::Members(Decode::decode(input)?),
            10 => Self::AddMember(Decode::decode(input)?),
            11 => Self::RemoveMember(Decode::decode(input)?),
            12 => Self::PromoteMember(Decode::decode(input)?),
            13 => Self::UpdateMember(Decode::decode(input)?, Decode::decode(input)?),
            14 => Self::TransferLeadership(Decode::decode(input)?),
            15 => Self::Snapshot,
            16 => Self::Invite(Duration::from_nanos(Decode::decode(input)?)),
            17 => Self::Records(Decode::decode(input)?, Decode::decode(input)?),
            18 => Self::Order(Decode::decode(input)?),
            19 => Self::Overview(Decode::decode(input)?),
            20 => Self::WaitForRevision(Decode::decode(input)?, Decode::decode(input)?),
            21 => Self::Attest {
                keyspace: Decode::decode(input)?,
                key: Decode::decode(input)?,
                revision: Decode::decode(input)?,
            },
            _ => return Err(start.error("a call's tag (0 to 21)")),
        })
    }
}
