//! Decodes requests.

use synod_base::Bytes;
use synod_znode::{NodeKind, SessionId, ZnodeOp};

use super::{ReadKind, ReadOp, Request, SetWatches, WatchKinds, WriteOp, create_mode, opcode};
use crate::wire::jute::{JuteReader, MalformedError};

/// ZooKeeper keeps a TTL in 40 bits.
const TTL_MS_MAX: i64 = (1 << 40) - 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestError {
    Malformed,
    UnknownOpcode,
}

impl From<MalformedError> for RequestError {
    fn from(MalformedError: MalformedError) -> Self {
        Self::Malformed
    }
}

impl Request {
    /// Returns a packet's xid and its request, or `None` if it lacks the header.
    #[must_use]
    pub fn decode(body: &[u8]) -> Option<(i32, Result<Self, RequestError>)> {
        let mut input = JuteReader(body);
        let (xid, opcode) = (input.int().ok()?, input.int().ok()?);
        Some((xid, request(opcode, &mut input)))
    }
}

fn request(opcode: i32, input: &mut JuteReader<'_>) -> Result<Request, RequestError> {
    Ok(match opcode {
        opcode::ADD_WATCH => Request::AddWatch {
            path: input.string()?,
            is_recursive: match input.int()? {
                0 => false,
                1 => true,
                _ => return Err(RequestError::Malformed),
            },
        },
        opcode::AUTH => {
            let (_unused_type, scheme) = (input.int()?, input.string()?);
            Request::Auth { scheme, credentials: input.buffer()?.map(Vec::from) }
        }
        opcode::CHECK_WATCHES => {
            Request::CheckWatches { path: input.string()?, kinds: kinds(input)? }
        }
        opcode::CLOSE_SESSION => Request::CloseSession,
        opcode::CREATE
        | opcode::CREATE2
        | opcode::CREATE_CONTAINER
        | opcode::CREATE_TTL
        | opcode::DELETE
        | opcode::SET_ACL
        | opcode::SET_DATA => Request::Write(write_op(opcode, input)?),
        opcode::EXISTS => Request::Read(read_op(ReadKind::Exists, input)?),
        opcode::GET_ACL => Request::GetAcl { path: input.string()? },
        opcode::GET_ALL_CHILDREN_NUMBER => Request::GetAllChildrenNumber { path: input.string()? },
        opcode::GET_CHILDREN => Request::Read(read_op(ReadKind::Children, input)?),
        opcode::GET_CHILDREN2 => Request::Read(read_op(ReadKind::ChildrenWithStat, input)?),
        opcode::GET_DATA => Request::Read(read_op(ReadKind::Data, input)?),
        opcode::GET_EPHEMERALS => Request::GetEphemerals { prefix: input.string()? },
        opcode::MULTI => Request::Multi(multi(input, |opcode, input| match opcode {
            opcode::SET_ACL => Err(MalformedError),
            _ => write_op(opcode, input),
        })?),
        opcode::MULTI_READ => Request::MultiRead(multi(input, |opcode, input| match opcode {
            opcode::GET_CHILDREN => read_op(ReadKind::Children, input),
            opcode::GET_DATA => read_op(ReadKind::Data, input),
            _ => Err(MalformedError),
        })?),
        opcode::PING => Request::Ping,
        opcode::RECONFIG => Request::Reconfig,
        opcode::REMOVE_WATCHES => {
            Request::RemoveWatches { path: input.string()?, kinds: kinds(input)? }
        }
        opcode::SASL => Request::Sasl,
        opcode::SET_WATCHES | opcode::SET_WATCHES2 => {
            Request::SetWatches(Box::new(set_watches(opcode, input)?))
        }
        opcode::SYNC => Request::Sync { path: input.string()? },
        opcode::WHO_AM_I => Request::WhoAmI,
        _ => return Err(RequestError::UnknownOpcode),
    })
}

fn multi<T>(
    input: &mut JuteReader<'_>,
    part: fn(i32, &mut JuteReader<'_>) -> Result<T, MalformedError>,
) -> Result<Vec<T>, MalformedError> {
    let mut parts = Vec::new();
    while let Some(opcode) = input.multi_header()? {
        parts.push(part(opcode, input)?);
    }
    Ok(parts)
}

fn read_op(kind: ReadKind, input: &mut JuteReader<'_>) -> Result<ReadOp, MalformedError> {
    Ok(ReadOp { kind, path: input.string()?, watch: input.bool()? })
}

fn write_op(opcode: i32, input: &mut JuteReader<'_>) -> Result<WriteOp, MalformedError> {
    let path = input.string()?;
    let op = match opcode {
        opcode::CHECK => ZnodeOp::Check { path, version: input.int()? },
        opcode::CREATE | opcode::CREATE2 | opcode::CREATE_CONTAINER | opcode::CREATE_TTL => {
            let (data, acl, mode) = (input.buffer()?.map(Bytes::from), input.acl()?, input.int()?);
            let ttl_ms = if opcode == opcode::CREATE_TTL { input.long()? } else { -1 };
            match node_kind(opcode, mode, ttl_ms) {
                Some((kind, is_sequential)) => {
                    ZnodeOp::Create { path, data, acl, kind, is_sequential }
                }
                None => ZnodeOp::Invalid,
            }
        }
        opcode::DELETE => ZnodeOp::Delete { path, version: input.int()? },
        opcode::SET_ACL => ZnodeOp::SetAcl { path, acl: input.acl()?, version: input.int()? },
        opcode::SET_DATA => {
            ZnodeOp::SetData { path, data: input.buffer()?.map(Bytes::from), version: input.int()? }
        }
        _ => return Err(MalformedError),
    };
    Ok(WriteOp { opcode, op })
}

/// Returns the kind of node that a create makes, and whether its name gets a sequence number.
fn node_kind(opcode: i32, mode: i32, ttl_ms: i64) -> Option<(NodeKind, bool)> {
    use create_mode::*;

    let kind = match (mode, ttl_ms) {
        (TTL | TTL_SEQUENTIAL, 1..=TTL_MS_MAX) => NodeKind::Ttl(ttl_ms.cast_unsigned()),
        (TTL | TTL_SEQUENTIAL, _) | (_, 0..) => return None,
        (PERSISTENT..=CONTAINER, _) if opcode == opcode::CREATE_CONTAINER => NodeKind::Container,
        (EPHEMERAL | EPHEMERAL_SEQUENTIAL, _) => NodeKind::Ephemeral(SessionId::default()),
        // As in ZooKeeper, only the opcode makes a container.
        (PERSISTENT | PERSISTENT_SEQUENTIAL | CONTAINER, _) => NodeKind::Persistent,
        _ => return None,
    };
    Some((kind, matches!(mode, PERSISTENT_SEQUENTIAL | EPHEMERAL_SEQUENTIAL | TTL_SEQUENTIAL)))
}

fn kinds(input: &mut JuteReader<'_>) -> Result<WatchKinds, MalformedError> {
    let watcher_type = input.int()?;
    let known = (1..).zip(WatchKinds::TYPES).find(|(number, _)| *number == watcher_type);
    known.map(|(_, kinds)| kinds).ok_or(MalformedError)
}

fn set_watches(opcode: i32, input: &mut JuteReader<'_>) -> Result<SetWatches, MalformedError> {
    let mut watches = SetWatches {
        relative_zxid: input.zxid()?,
        data: input.list(JuteReader::string)?,
        exist: input.list(JuteReader::string)?,
        children: input.list(JuteReader::string)?,
        ..SetWatches::default()
    };
    if opcode == opcode::SET_WATCHES2 {
        watches.persistent = input.list(JuteReader::string)?;
        watches.recursive = input.list(JuteReader::string)?;
    }
    Ok(watches)
}
