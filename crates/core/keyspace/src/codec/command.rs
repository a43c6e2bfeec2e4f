//! Encoding of requests, the payload of log entries.

use alloc::string::String;
use alloc::vec::Vec;

use synod_base::{
    Bytes, ClientId, Decode, DecodeError, Encode, KeyspaceId, LeaseId, Position, Reader, Revision,
    Time,
};

use crate::codec::txn::COMPARE_LEN_MIN;
use crate::codec_util::{decode_duration, decode_list, encode_duration};
use crate::{Command, CommandRequest, Compare, LeaseExpiry, RequestOrigin, Txn};

/// Version of the request format, its first byte.
const VERSION: u8 = 1;

/// Minimum encoded size of a keyspace id and a key.
const ATTACHED_LEN_MIN: usize = 8;

impl Encode for CommandRequest {
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(VERSION);
        self.origin.encode(out);
        self.time.encode(out);
        self.command.encode(out);
    }
}

impl Decode for CommandRequest {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let start = input.clone();
        if u8::decode(input)? != VERSION {
            return Err(start.error("request format version 1"));
        }
        Ok(Self {
            origin: RequestOrigin::decode(input)?,
            time: Time::decode(input)?,
            command: Command::decode(input)?,
        })
    }
}

impl Encode for RequestOrigin {
    fn encode(&self, out: &mut Vec<u8>) {
        self.client.encode(out);
        self.sequence.encode(out);
        self.signature.encode(out);
    }
}

impl Decode for RequestOrigin {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            client: ClientId::decode(input)?,
            sequence: u64::decode(input)?,
            signature: Option::<Bytes>::decode(input)?,
        })
    }
}

impl Encode for Command {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Noop => out.push(0),
            Self::Txn(txn) => {
                out.push(1);
                txn.encode(out);
            }
            Self::Compact { keyspace, revision } => {
                out.push(2);
                keyspace.encode(out);
                revision.encode(out);
            }
            Self::CreateKeyspace { name, quota_bytes } => {
                out.push(3);
                name.encode(out);
                quota_bytes.encode(out);
            }
            Self::LeaseGrant { id, ttl } => {
                out.push(4);
                id.encode(out);
                encode_duration(*ttl, out);
            }
            Self::LeaseRevoke { id } => {
                out.push(5);
                id.encode(out);
            }
            Self::LeaseExpire { expired } => {
                out.push(6);
                expired.encode(out);
            }
            Self::SessionOpen => out.push(7),
            Self::SessionClose { client } => {
                out.push(8);
                client.encode(out);
            }
            Self::RaiseFeatures { level } => {
                out.push(9);
                level.encode(out);
            }
            Self::SkipRevisions { keyspace, past } => {
                out.push(10);
                keyspace.encode(out);
                past.encode(out);
            }
            Self::SetBudgets { keyspace, quota_bytes, history } => {
                out.push(11);
                keyspace.encode(out);
                quota_bytes.encode(out);
                history.encode(out);
            }
            Self::LeaseRevokeIf { id, keys, compares } => {
                out.push(12);
                id.encode(out);
                keys.encode(out);
                compares.encode(out);
            }
            Self::SetRetention { keyspace, quota_bytes, retention } => {
                out.push(13);
                keyspace.encode(out);
                quota_bytes.encode(out);
                retention.encode(out);
            }
            Self::DropRecords { keyspace, from, below, bytes } => {
                out.push(14);
                keyspace.encode(out);
                from.encode(out);
                below.encode(out);
                bytes.encode(out);
            }
            Self::Tree { keyspace, commands } => {
                out.push(15);
                keyspace.encode(out);
                commands.encode(out);
            }
        }
    }
}

impl Decode for Command {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let start = input.clone();
        Ok(match u8::decode(input)? {
            0 => Self::Noop,
            1 => Self::Txn(Txn::decode(input)?),
            2 => Self::Compact {
                keyspace: KeyspaceId::decode(input)?,
                revision: Revision::decode(input)?,
            },
            3 => Self::CreateKeyspace {
                name: String::decode(input)?,
                quota_bytes: u64::decode(input)?,
            },
            4 => Self::LeaseGrant { id: LeaseId::decode(input)?, ttl: decode_duration(input)? },
            5 => Self::LeaseRevoke { id: LeaseId::decode(input)? },
            6 => Self::LeaseExpire { expired: decode_list(input, 16, LeaseExpiry::decode)? },
            7 => Self::SessionOpen,
            8 => Self::SessionClose { client: ClientId::decode(input)? },
            9 => Self::RaiseFeatures { level: u32::decode(input)? },
            10 => Self::SkipRevisions {
                keyspace: KeyspaceId::decode(input)?,
                past: Revision::decode(input)?,
            },
            11 => Self::SetBudgets {
                keyspace: KeyspaceId::decode(input)?,
                quota_bytes: Option::decode(input)?,
                history: Option::decode(input)?,
            },
            12 => Self::LeaseRevokeIf {
                id: LeaseId::decode(input)?,
                keys: decode_list(input, ATTACHED_LEN_MIN, Decode::decode)?,
                compares: decode_list(input, COMPARE_LEN_MIN, Compare::decode)?,
            },
            13 => Self::SetRetention {
                keyspace: KeyspaceId::decode(input)?,
                quota_bytes: Option::decode(input)?,
                retention: Option::decode(input)?,
            },
            14 => Self::DropRecords {
                keyspace: KeyspaceId::decode(input)?,
                from: Position::decode(input)?,
                below: Position::decode(input)?,
                bytes: u64::decode(input)?,
            },
            15 => {
                Self::Tree { keyspace: KeyspaceId::decode(input)?, commands: Vec::decode(input)? }
            }
            _ => return Err(start.error("a command that this release knows (0 to 15)")),
        })
    }
}

impl Encode for LeaseExpiry {
    fn encode(&self, out: &mut Vec<u8>) {
        self.lease.encode(out);
        self.generation.encode(out);
    }
}

impl Decode for LeaseExpiry {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self { lease: LeaseId::decode(input)?, generation: u64::decode(input)? })
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;
    use core::time::Duration;

    use super::*;
    use crate::codec::assert_golden;
    use crate::{HistoryBudget, RecordRetention};

    #[test]
    fn command_encoding_is_stable() {
        assert_golden(&Command::Noop, "00");
        let compact = Command::Compact { keyspace: KeyspaceId::new(1), revision: Revision::new(9) };
        assert_golden(&compact, "02 01000000 0900000000000000");
        let create = Command::CreateKeyspace { name: "kv".into(), quota_bytes: 256 };
        assert_golden(&create, "03 02000000 6b76 0001000000000000");
        let ttl = Duration::new(5, 1);
        let grant = Command::LeaseGrant { id: LeaseId::new(7), ttl };
        assert_golden(&grant, "04 0700000000000000 0500000000000000 01000000");
        assert_golden(&Command::LeaseRevoke { id: LeaseId::new(7) }, "05 0700000000000000");
        let expired = vec![LeaseExpiry { lease: LeaseId::new(7), generation: 2 }];
        let expire = Command::LeaseExpire { expired };
        assert_golden(&expire, "06 01000000 0700000000000000 0200000000000000");
        assert_golden(&Command::SessionOpen, "07");
        let close = Command::SessionClose { client: ClientId::new(7) };
        assert_golden(&close, "08 0700000000000000");
        assert_golden(&Command::RaiseFeatures { level: 2 }, "09 02000000");
        let skip = Command::SkipRevisions { keyspace: KeyspaceId::new(1), past: Revision::new(9) };
        assert_golden(&skip, "0a 01000000 0900000000000000");
        let history = HistoryBudget { bytes: 1, age: Duration::new(2, 3), revisions_min: 4 };
        let budgets = Command::SetBudgets {
            keyspace: KeyspaceId::new(1),
            quota_bytes: Some(256),
            history: Some(history),
        };
        let hex = "0b 01000000 01 0001000000000000 \
                   01 0100000000000000 0200000000000000 03000000 0400000000000000";
        assert_golden(&budgets, hex);
        let keys = vec![(KeyspaceId::new(1), "k".into())];
        let revoke = Command::LeaseRevokeIf { id: LeaseId::new(7), keys, compares: Vec::new() };
        assert_golden(&revoke, "0c 0700000000000000 01000000 01000000 01000000 6b 00000000");
        let keyspace = KeyspaceId::new(1);
        let retention = RecordRetention { age: Some(Duration::new(2, 3)), bytes: 4, records: 5 };
        let set =
            Command::SetRetention { keyspace, quota_bytes: Some(1), retention: Some(retention) };
        let hex = "0d 01000000 01 0100000000000000 01 01 0200000000000000 03000000 \
                   0400000000000000 0500000000000000";
        assert_golden(&set, hex);
        let (from, below) = (Position::new(2), Position::new(3));
        let drop = Command::DropRecords { keyspace, from, below, bytes: 4 };
        assert_golden(&drop, "0e 01000000 0200000000000000 0300000000000000 0400000000000000");
        assert_golden(&Command::Tree { keyspace, commands: Vec::new() }, "0f 01000000 00000000");
        assert_golden(&Command::Txn(Txn::default()), "01 00000000 00000000 00000000");
    }

    #[test]
    fn request_starts_with_version() {
        let mut request = CommandRequest {
            origin: RequestOrigin { client: ClientId::new(3), sequence: 4, signature: None },
            time: Time::from_nanos(5),
            command: Command::Noop,
        };
        let unsigned = "01 0300000000000000 0400000000000000 00 0500000000000000 00";
        assert_golden(&request, unsigned);
        request.origin.signature = Some(Bytes::from("s"));
        let signed = "01 0300000000000000 0400000000000000 01 01000000 73 0500000000000000 00";
        assert_golden(&request, signed);
        let mut bytes = synod_base::encode_to_vec(&request);
        bytes[0] = 2;
        assert!(synod_base::decode_all::<CommandRequest>(&bytes).is_err());
    }

    #[test]
    fn rejects_non_canonical_duration() {
        let mut bytes = Vec::new();
        0_u64.encode(&mut bytes);
        1_000_000_000_u32.encode(&mut bytes);
        assert!(decode_duration(&mut Reader::new(&bytes)).is_err());
    }
}
