//! Encoding of responses, which sessions cache and clients receive.

use alloc::sync::Arc;
use alloc::vec::Vec;

use synod_base::{
    Bytes, ClientId, Decode, DecodeError, Encode, KeyspaceId, LeaseId, Position, Reader, Revision,
    decode_all,
};

use crate::check::NESTING_MAX;
use crate::codec::config::decode_usize;
use crate::codec_util::decode_list;
use crate::{
    ApplyEffects, CommandOutcome, Error, KeyValue, KeyspaceStats, Lease, OpResponse, RangeResponse,
    TxnResponse,
};

// Minimum encoded sizes of list items.
const CHANGE_LEN_MIN: usize = 12;
const KEY_VALUE_LEN_MIN: usize = 33;
const LEASE_ID_LEN: usize = 8;
const POSITION_LEN: usize = 8;
const RESPONSE_LEN_MIN: usize = 6;

/// Encodes an error flag, followed by the outcome or the error.
pub(crate) fn encode_result(result: &Result<ApplyEffects, Error>, out: &mut Vec<u8>) {
    result.is_err().encode(out);
    match result {
        Ok(applied) => applied.outcome.encode(out),
        Err(error) => error.encode(out),
    }
}

/// Decodes the output of [`encode_result`], rejecting trailing bytes.
pub(crate) fn decode_result(bytes: &[u8]) -> Result<Result<CommandOutcome, Error>, DecodeError> {
    decode_all::<CommandResult>(bytes).map(|result| result.0)
}

struct CommandResult(Result<CommandOutcome, Error>);

impl Decode for CommandResult {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self(match bool::decode(input)? {
            true => Err(Error::decode(input)?),
            false => Ok(CommandOutcome::decode(input)?),
        }))
    }
}

impl Encode for CommandOutcome {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Noop => out.push(0),
            Self::Txn(response) => {
                out.push(1);
                encode_txn(response, out);
            }
            Self::Compacted => out.push(2),
            Self::Keyspace { id, created } => {
                out.push(3);
                id.encode(out);
                created.encode(out);
            }
            Self::LeaseGranted(lease) => {
                out.push(4);
                lease.encode(out);
            }
            Self::LeaseRevoked(id) => {
                out.push(5);
                id.encode(out);
            }
            Self::LeaseExpired(ids) => {
                out.push(6);
                ids.encode(out);
            }
            Self::SessionOpened(client) => {
                out.push(7);
                client.encode(out);
            }
            Self::SessionClosed(client) => {
                out.push(8);
                client.encode(out);
            }
            Self::Tree(results) => {
                out.push(9);
                results.encode(out);
            }
        }
    }
}

impl Decode for CommandOutcome {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let start = input.clone();
        Ok(match u8::decode(input)? {
            0 => Self::Noop,
            1 => Self::Txn(decode_txn(input, NESTING_MAX)?),
            2 => Self::Compacted,
            3 => Self::Keyspace { id: KeyspaceId::decode(input)?, created: bool::decode(input)? },
            4 => Self::LeaseGranted(Lease::decode(input)?),
            5 => Self::LeaseRevoked(LeaseId::decode(input)?),
            6 => Self::LeaseExpired(decode_list(input, LEASE_ID_LEN, LeaseId::decode)?),
            7 => Self::SessionOpened(ClientId::decode(input)?),
            8 => Self::SessionClosed(ClientId::decode(input)?),
            9 => Self::Tree(Vec::decode(input)?),
            _ => return Err(start.error("an outcome's tag (0 to 9)")),
        })
    }
}

fn encode_txn(response: &TxnResponse, out: &mut Vec<u8>) {
    response.succeeded.encode(out);
    response.changed.encode(out);
    encode_len(response.responses.len(), out);
    for response in &response.responses {
        encode_response(response, out);
    }
}

fn decode_txn(input: &mut Reader<'_>, levels: usize) -> Result<TxnResponse, DecodeError> {
    Ok(TxnResponse {
        succeeded: bool::decode(input)?,
        changed: decode_list(input, CHANGE_LEN_MIN, Decode::decode)?,
        responses: decode_list(input, RESPONSE_LEN_MIN, |input| decode_response(input, levels))?,
    })
}

/// Encodes a response with the same tag as its operation.
fn encode_response(response: &OpResponse, out: &mut Vec<u8>) {
    match response {
        OpResponse::Range(range) => {
            out.push(0);
            range.encode(out);
        }
        OpResponse::Put { key, prev } => {
            out.push(1);
            key.encode(out);
            prev.is_some().encode(out);
            if let Some(prev) = prev {
                prev.encode(out);
            }
        }
        OpResponse::Delete { deleted, prev } => {
            out.push(2);
            (*deleted as u64).encode(out);
            encode_versions(prev, out);
        }
        OpResponse::Txn(nested) => {
            out.push(3);
            encode_txn(nested, out);
        }
        OpResponse::Append { revision, positions } => {
            out.push(4);
            revision.encode(out);
            positions.encode(out);
        }
    }
}

fn decode_response(input: &mut Reader<'_>, levels: usize) -> Result<OpResponse, DecodeError> {
    let start = input.clone();
    Ok(match u8::decode(input)? {
        0 => OpResponse::Range(RangeResponse::decode(input)?),
        1 => OpResponse::Put {
            key: Bytes::decode(input)?,
            prev: Option::<KeyValue>::decode(input)?.map(Arc::new),
        },
        2 => OpResponse::Delete { deleted: decode_usize(input)?, prev: decode_versions(input)? },
        3 if levels > 1 => OpResponse::Txn(decode_txn(input, levels - 1)?),
        4 => OpResponse::Append {
            revision: Revision::decode(input)?,
            positions: decode_list(input, POSITION_LEN, Position::decode)?,
        },
        _ => return Err(start.error("a response's tag (0 to 4), not nested too deeply")),
    })
}

impl Encode for RangeResponse {
    fn encode(&self, out: &mut Vec<u8>) {
        encode_versions(&self.kvs, out);
        self.more.encode(out);
        (self.count as u64).encode(out);
        self.revision.encode(out);
    }
}

impl Decode for RangeResponse {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            kvs: decode_versions(input)?,
            more: bool::decode(input)?,
            count: decode_usize(input)?,
            revision: Revision::decode(input)?,
        })
    }
}

impl Encode for KeyspaceStats {
    fn encode(&self, out: &mut Vec<u8>) {
        self.revision.encode(out);
        self.compaction.encode(out);
        self.keys.encode(out);
        self.live_bytes.encode(out);
        self.history_bytes.encode(out);
        self.revisions.encode(out);
        self.quota_bytes.encode(out);
        self.held_bytes.encode(out);
    }
}

impl Decode for KeyspaceStats {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            revision: Revision::decode(input)?,
            compaction: Revision::decode(input)?,
            keys: u64::decode(input)?,
            live_bytes: u64::decode(input)?,
            history_bytes: u64::decode(input)?,
            revisions: u64::decode(input)?,
            quota_bytes: u64::decode(input)?,
            held_bytes: u64::decode(input)?,
        })
    }
}

fn encode_versions(versions: &[Arc<KeyValue>], out: &mut Vec<u8>) {
    encode_len(versions.len(), out);
    for kv in versions {
        kv.encode(out);
    }
}

fn decode_versions(input: &mut Reader<'_>) -> Result<Vec<Arc<KeyValue>>, DecodeError> {
    decode_list(input, KEY_VALUE_LEN_MIN, |input| KeyValue::decode(input).map(Arc::new))
}

fn encode_len(len: usize, out: &mut Vec<u8>) {
    u32::try_from(len).expect("lists stay below 4 Gi items").encode(out);
}

impl Encode for Error {
    fn encode(&self, out: &mut Vec<u8>) {
        let (tag, number) = match self {
            Self::Compacted { requested, compacted } => {
                out.push(0);
                requested.encode(out);
                return compacted.encode(out);
            }
            Self::DuplicateKey => return out.push(1),
            Self::EmptyKey => return out.push(2),
            Self::FutureRevision { requested, newest } => {
                out.push(3);
                requested.encode(out);
                return newest.encode(out);
            }
            Self::InvalidName => return out.push(4),
            Self::KeyNotFound => return out.push(5),
            Self::LeaseExists(id) => (6, id.get()),
            Self::LeaseNotFound(id) => (7, id.get()),
            Self::LeaseTtlOutOfRange => return out.push(8),
            Self::NestedTooDeep { max } => (9, *max as u64),
            Self::QuotaExceeded { keyspace, used, quota } => {
                out.push(10);
                keyspace.encode(out);
                used.encode(out);
                return quota.encode(out);
            }
            Self::ResponseEvicted { client, sequence } => {
                out.push(11);
                client.encode(out);
                return sequence.encode(out);
            }
            Self::SessionExpired { client } => (12, client.get()),
            Self::TooManyKeyspaces { max } => (13, *max as u64),
            Self::TooManyOps { max } => (14, *max as u64),
            Self::UnknownKeyspace(id) => {
                out.push(15);
                return id.encode(out);
            }
            Self::FeatureLevelTooLow { needed, level } => {
                out.push(16);
                needed.encode(out);
                return level.encode(out);
            }
            Self::EmptyStreamName => return out.push(17),
            Self::FuturePosition { requested, newest } => {
                out.push(18);
                requested.encode(out);
                return newest.encode(out);
            }
            Self::PositionTooOld { position } => (19, position.get()),
            Self::AppendConflict { position } => (20, position.get()),
            Self::StreamRevisionMismatch { expected, found } => {
                out.push(21);
                expected.encode(out);
                return found.encode(out);
            }
            Self::TooManyTags { max } => (22, *max as u64),
            Self::RecordExists { position } => (23, position.get()),
            Self::RecordQuotaExceeded { keyspace, used, quota } => {
                out.push(24);
                keyspace.encode(out);
                used.encode(out);
                return quota.encode(out);
            }
            Self::RecordsDropped { oldest } => (25, oldest.get()),
        };
        out.push(tag);
        number.encode(out);
    }
}

impl Decode for Error {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let start = input.clone();
        Ok(match u8::decode(input)? {
            0 => Self::Compacted {
                requested: Revision::decode(input)?,
                compacted: Revision::decode(input)?,
            },
            1 => Self::DuplicateKey,
            2 => Self::EmptyKey,
            3 => Self::FutureRevision {
                requested: Revision::decode(input)?,
                newest: Revision::decode(input)?,
            },
            4 => Self::InvalidName,
            5 => Self::KeyNotFound,
            6 => Self::LeaseExists(LeaseId::decode(input)?),
            7 => Self::LeaseNotFound(LeaseId::decode(input)?),
            8 => Self::LeaseTtlOutOfRange,
            9 => Self::NestedTooDeep { max: decode_usize(input)? },
            10 => Self::QuotaExceeded {
                keyspace: KeyspaceId::decode(input)?,
                used: u64::decode(input)?,
                quota: u64::decode(input)?,
            },
            11 => Self::ResponseEvicted {
                client: ClientId::decode(input)?,
                sequence: u64::decode(input)?,
            },
            12 => Self::SessionExpired { client: ClientId::decode(input)? },
            13 => Self::TooManyKeyspaces { max: decode_usize(input)? },
            14 => Self::TooManyOps { max: decode_usize(input)? },
            15 => Self::UnknownKeyspace(KeyspaceId::decode(input)?),
            16 => {
                Self::FeatureLevelTooLow { needed: u32::decode(input)?, level: u32::decode(input)? }
            }
            17 => Self::EmptyStreamName,
            18 => Self::FuturePosition {
                requested: Position::decode(input)?,
                newest: Position::decode(input)?,
            },
            19 => Self::PositionTooOld { position: Position::decode(input)? },
            20 => Self::AppendConflict { position: Position::decode(input)? },
            21 => Self::StreamRevisionMismatch {
                expected: Revision::decode(input)?,
                found: Revision::decode(input)?,
            },
            22 => Self::TooManyTags { max: decode_usize(input)? },
            23 => Self::RecordExists { position: Position::decode(input)? },
            24 => Self::RecordQuotaExceeded {
                keyspace: KeyspaceId::decode(input)?,
                used: u64::decode(input)?,
                quota: u64::decode(input)?,
            },
            25 => Self::RecordsDropped { oldest: Position::decode(input)? },
            _ => return Err(start.error("an error's tag (0 to 25)")),
        })
    }
}

#[cfg(test)]
mod tests;
