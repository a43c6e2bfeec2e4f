//! Messages from clients to members.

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
    /// Starts a call.
    Call {
        /// Chosen by the client. Must not be in use on this connection.
        id: u64,
        call: NativeCall,
    },
    /// Cancels a watch, a snapshot or a long poll.
    Close {
        /// The call's id.
        id: u64,
    },
    /// Allows the member to send `parts` more parts of a watch or snapshot.
    Credit {
        /// The id of the call that started the stream.
        id: u64,
        parts: u32,
    },
}

/// The operations of [`Store`](synod_store::Store) and [`Cluster`](synod_store::Cluster), and those
/// of a PBFT member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NativeCall {
    AddMember(NewMember),
    /// Applies a command at most once per origin.
    Apply(RequestOrigin, Command),
    /// Under Raft: signs a key's value at `revision`, or its latest value.
    Attest {
        keyspace: KeyspaceId,
        key: Bytes,
        revision: Option<Revision>,
    },
    /// Under PBFT: waits until the keyspace's revision exceeds this one, and returns it.
    WaitForRevision(KeyspaceId, Revision),
    /// Creates a single-use join token.
    Invite(Duration),
    /// Renews a lease.
    LeaseKeepAlive(LeaseId),
    LeaseKeys(LeaseId),
    LeaseStatus(LeaseId),
    Leases,
    Members(Consistency),
    /// Under PBFT: submits a signed request for ordering.
    Order(SignedRequest),
    /// Under PBFT: returns the member's status and the handovers from this epoch on.
    Overview(Epoch),
    /// Promotes a learner to voter.
    PromoteMember(MemberId),
    /// Reads a range.
    Range(RangeRequest, Consistency),
    /// Reads records of streams.
    Records(RecordsRequest, Consistency),
    RemoveMember(MemberId),
    /// Takes a snapshot. [`ToClient::Part`](super::ToClient::Part) messages follow the response.
    Snapshot,
    /// Returns a keyspace's usage.
    Stats(KeyspaceId),
    /// Returns the member's status. Also used as a ping.
    Status,
    TransferLeadership(Option<MemberId>),
    /// Sets a member's peer URLs.
    UpdateMember(MemberId, Vec<String>),
    /// Starts a watch; [`ToClient::Events`](super::ToClient::Events) follow the response.
    Watch(WatchRequest),
}

/// The tag of [`NativeCall::Apply`], for callers that encode the command before its origin is
/// known.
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

/// Encodes the tag and id of [`ToMember::Call`].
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
    /// Returns whether the member may hold the call for a long time.
    #[must_use]
    pub fn is_long_poll(&self) -> bool {
        self.is_pbft() || matches!(self, Self::Records(request, _) if !request.wait.is_zero())
    }

    /// Returns whether a PBFT member serves the call: it is signed, or reveals only public
    /// information.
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
            Self::Overview(known_epoch) => (19_u8, *known_epoch).encode(out),
            Self::WaitForRevision(keyspace, revision) => {
                (20_u8, (*keyspace, *revision)).encode(out);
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
