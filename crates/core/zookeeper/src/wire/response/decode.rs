//! Decodes responses, for Synod's own clients: the migration and the tests.

use synod_base::{Bytes, Revision};
use synod_znode::{AclEntry, Identity, Stat};

use super::{EventType, ResponseHeader, WatchEvent};
use crate::wire::jute::{JuteReader, MalformedError};
use crate::wire::{Request, opcode};

/// The body of a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    Acl(Vec<AclEntry>, Stat),
    Children(Vec<String>, Option<Stat>),
    Count(i32),
    Created(String, Option<Stat>),
    Data(Option<Bytes>, Stat),
    /// A response without data.
    Done,
    /// The error code of a request, or of a multi's part. In a multi that failed, it is zero for the
    /// parts before the failure.
    Error(i32),
    Identities(Vec<Identity>),
    Multi(Vec<Response>),
    Paths(Vec<String>),
    Stat(Stat),
}

impl ResponseHeader {
    /// Splits a packet into its header and the rest.
    ///
    /// # Errors
    /// Fails if the packet is truncated.
    pub fn decode(body: &[u8]) -> Result<(Self, &[u8]), MalformedError> {
        let mut input = JuteReader(body);
        let (xid, zxid, error) = (input.int()?, input.long()?, input.int()?);
        Ok((Self { xid, zxid: zxid.try_into().ok().map(Revision::new), error }, input.0))
    }
}

impl WatchEvent {
    /// Decodes the rest of a packet whose xid is [`EVENT_XID`](super::EVENT_XID).
    ///
    /// # Errors
    /// Fails if the packet is truncated, or the event is not about a node.
    pub fn decode(header: ResponseHeader, rest: &[u8]) -> Result<Self, MalformedError> {
        use EventType::{ChildrenChanged, Created, DataChanged, Deleted};

        let mut input = JuteReader(rest);
        let (number, _state, path) = (input.int()?, input.int()?, input.string()?);
        let mut types = [Created, Deleted, DataChanged, ChildrenChanged].into_iter();
        let event = types.find(|event| *event as i32 == number).ok_or(MalformedError)?;
        Ok(Self { event, path, zxid: header.zxid })
    }
}

impl Response {
    /// Decodes the rest of the response to `request`.
    ///
    /// # Errors
    /// Fails if the packet is truncated.
    pub fn decode(
        request: &Request,
        header: ResponseHeader,
        rest: &[u8],
    ) -> Result<Self, MalformedError> {
        let input = &mut JuteReader(rest);
        Ok(match request {
            _ if header.error != 0 => Self::Error(header.error),
            Request::GetAcl { .. } => Self::Acl(input.acl()?, input.stat()?),
            Request::GetAllChildrenNumber { .. } => Self::Count(input.int()?),
            Request::GetEphemerals { .. } => Self::Paths(input.list(JuteReader::string)?),
            Request::Multi(_) | Request::MultiRead(_) => {
                let mut parts = Vec::new();
                while let Some(opcode) = input.multi_header()? {
                    parts.push(Self::decode_op(opcode, input)?);
                }
                Self::Multi(parts)
            }
            Request::Read(op) => Self::decode_op(op.kind as i32, input)?,
            Request::WhoAmI => Self::Identities(input.list(JuteReader::identity)?),
            Request::Write(op) => Self::decode_op(op.opcode, input)?,
            Request::AddWatch { .. }
            | Request::Auth { .. }
            | Request::CheckWatches { .. }
            | Request::CloseSession
            | Request::Ping
            | Request::Reconfig
            | Request::RemoveWatches { .. }
            | Request::Sasl
            | Request::SetWatches(_)
            | Request::Sync { .. } => Self::Done,
        })
    }

    fn decode_op(opcode: i32, input: &mut JuteReader<'_>) -> Result<Self, MalformedError> {
        Ok(match opcode {
            opcode::CHECK | opcode::DELETE => Self::Done,
            opcode::CREATE => Self::Created(input.string()?, None),
            opcode::CREATE2 | opcode::CREATE_CONTAINER | opcode::CREATE_TTL => {
                Self::Created(input.string()?, Some(input.stat()?))
            }
            opcode::ERROR => Self::Error(input.int()?),
            opcode::EXISTS | opcode::SET_ACL | opcode::SET_DATA => Self::Stat(input.stat()?),
            opcode::GET_CHILDREN => Self::Children(input.list(JuteReader::string)?, None),
            opcode::GET_CHILDREN2 => {
                Self::Children(input.list(JuteReader::string)?, Some(input.stat()?))
            }
            opcode::GET_DATA => Self::Data(input.buffer()?.map(Bytes::from), input.stat()?),
            _ => return Err(MalformedError),
        })
    }
}
