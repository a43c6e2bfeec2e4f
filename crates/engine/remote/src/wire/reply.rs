//! Messages from members to clients.

use std::sync::Arc;

use synod_base::{Bytes, Decode, DecodeError, Encode, LeaseId, MemberId, Reader, Revision};
use synod_keyspace::{AttachedKey, CommandOutcome, Event, KeyspaceStats, RangeResponse};
use synod_pbft::PbftRequestError;
use synod_store::{
    ClusterChangeError, Error, LeaseStatus, MemberInfo, MemberStatus, RecordsResponse,
};

use super::{PbftMemberReport, SignedStatement};

/// A message to a client.
#[derive(Clone, Debug)]
pub enum ToClient {
    /// The response to a call.
    Response {
        /// The call's id.
        id: u64,
        result: Result<NativeReply, ClusterChangeError>,
    },
    /// The member is closing the connection. Pending calls may be retried at another member.
    Closing {
        /// A human-readable explanation.
        reason: String,
    },
    /// The last message of a watch or snapshot that ended on the member's side.
    Ended {
        /// The id of the call that started the stream.
        id: u64,
        /// `None` if the stream is complete.
        error: Option<Error>,
    },
    /// Events of a watch. A batch may span several messages, and only the last one uses up a
    /// credit.
    Events {
        /// The id of the call that started the watch.
        id: u64,
        /// The events, in order.
        events: Vec<Arc<Event>>,
        /// Set only in a batch's last message: all events up to and including this revision have
        /// been sent.
        revision: Option<Revision>,
    },
    /// A part of a snapshot. It uses up a credit.
    Part {
        /// The id of the call that started the snapshot.
        id: u64,
        /// The next bytes of the snapshot.
        bytes: Bytes,
    },
}

/// The result of a successful call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NativeReply {
    /// The outcome of a command.
    Applied(CommandOutcome),
    Attested(SignedStatement),
    /// The keyspace has reached this revision.
    RevisionReached(Revision),
    /// This member rejected the signed request. Others may accept it.
    Rejected(PbftRequestError),
    /// Success without a value.
    Done,
    Lease(LeaseStatus),
    LeaseKeys(Vec<AttachedKey>),
    /// All leases.
    Leases(Vec<LeaseId>),
    /// The member that was added.
    Member(MemberInfo),
    /// All members.
    Members(Vec<MemberInfo>),
    /// The member's signed reply to a signed request.
    Ordered(Box<synod_pbft::SignedReply>),
    Range(RangeResponse),
    /// Records of streams.
    Records(RecordsResponse),
    /// A snapshot of this many bytes follows.
    Snapshot(u64),
    Report(Box<PbftMemberReport>),
    Stats(KeyspaceStats),
    Status(MemberStatus),
    /// A token with which a member can join.
    Token(String),
    /// The new leader.
    Transferred(MemberId),
    /// The watch is registered; this is the first revision that it can deliver.
    Watching(Revision),
}

impl Encode for ToClient {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Response { id, result: Ok(reply) } => {
                out.push(0);
                id.encode(out);
                reply.encode(out);
            }
            Self::Response { id, result: Err(error) } => {
                out.push(1);
                id.encode(out);
                error.encode(out);
            }
            Self::Events { id, events, revision } => {
                out.push(2);
                id.encode(out);
                encode_len(events.len(), out);
                for event in events {
                    event.encode(out);
                }
                revision.encode(out);
            }
            Self::Part { id, bytes } => {
                out.push(3);
                id.encode(out);
                bytes.encode(out);
            }
            Self::Ended { id, error } => {
                out.push(4);
                id.encode(out);
                error.encode(out);
            }
            Self::Closing { reason } => {
                out.push(5);
                reason.encode(out);
            }
        }
    }
}

impl Decode for ToClient {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let start = input.clone();
        Ok(match u8::decode(input)? {
            0 => Self::Response { id: Decode::decode(input)?, result: Ok(Decode::decode(input)?) },
            1 => Self::Response { id: Decode::decode(input)?, result: Err(Decode::decode(input)?) },
            2 => Self::Events {
                id: Decode::decode(input)?,
                events: Vec::<Event>::decode(input)?.into_iter().map(Arc::new).collect(),
                revision: Decode::decode(input)?,
            },
            3 => Self::Part { id: Decode::decode(input)?, bytes: Decode::decode(input)? },
            4 => Self::Ended { id: Decode::decode(input)?, error: Decode::decode(input)? },
            5 => Self::Closing { reason: Decode::decode(input)? },
            _ => return Err(start.error("a message's tag (0 to 5)")),
        })
    }
}

fn encode_len(len: usize, out: &mut Vec<u8>) {
    u32::try_from(len).expect("lists stay below 4 Gi items").encode(out);
}

macro_rules! replies {
    (@decode $input:ident) => { Decode::decode($input)? };
    (@decode $input:ident boxed) => { Box::new(Decode::decode($input)?) };
    ($($tag:literal $name:ident $($boxed:ident)?),+ $(,)?) => {
        impl Encode for NativeReply {
            fn encode(&self, out: &mut Vec<u8>) {
                match self {
                    Self::Done => out.push(0),
                    $(Self::$name(value) => {
                        out.push($tag);
                        value.encode(out);
                    })+
                }
            }
        }

        impl Decode for NativeReply {
            fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
                let at = input.clone();
                Ok(match u8::decode(input)? {
                    0 => Self::Done,
                    $($tag => Self::$name(replies!(@decode input $($boxed)?)),)+
                    _ => return Err(at.error("a reply's tag (0 to 19)")),
                })
            }
        }
    };
}

replies! {
    1 Applied,
    2 Range,
    3 Watching,
    4 Stats,
    5 Lease,
    6 LeaseKeys,
    7 Leases,
    8 Status,
    9 Members,
    10 Member,
    11 Transferred,
    12 Snapshot,
    13 Token,
    14 Records,
    15 Ordered boxed,
    16 Rejected,
    17 Report boxed,
    18 RevisionReached,
    19 Attested,
}
