//! The wire format of Raft messages.
//!
//! A message consists of a version, a kind, the term and the body. An entry is its position
//! followed by its length-prefixed payload. The encoding is canonical, like the rest of
//! `synod_base`'s codec.

use alloc::vec::Vec;

use synod_base::{
    Bytes, Decode, DecodeError, Encode, LogIndex, LogPosition, Reader, Term, decode_all,
};

use crate::{
    AppendOutcome, EntryPayload, LogEntry, MessageBody, RaftCommand, RaftMessage, RaftToken,
};

const VERSION: u8 = 1;

/// Minimum encoded size of an entry: position, length and payload kind.
const ENTRY_BYTES_MIN: usize = 16 + 4 + 1;

/// Minimum encoded size of a command: token and length.
const COMMAND_BYTES_MIN: usize = 8 + 4;

impl Encode for LogEntry {
    fn encode(&self, out: &mut Vec<u8>) {
        self.position.encode(out);
        let start = out.len();
        0_u32.encode(out);
        self.payload.encode(out);
        let len = out.len() - start - 4;
        let len = u32::try_from(len).expect("entries stay below 4 GiB");
        out[start..start + 4].copy_from_slice(&len.to_le_bytes());
    }
}

impl Decode for LogEntry {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let position = LogPosition::decode(input)?;
        let start = input.clone();
        let payload: EntryPayload =
            decode_all(input.byte_string()?).map_err(|error| start.error(error.expected))?;
        Ok(Self { position, payload })
    }
}

impl Encode for RaftCommand {
    fn encode(&self, out: &mut Vec<u8>) {
        self.token.get().encode(out);
        self.bytes.encode(out);
    }
}

impl Decode for RaftCommand {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self { token: RaftToken::new(u64::decode(input)?), bytes: Bytes::decode(input)? })
    }
}

impl Encode for AppendOutcome {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Matched { last } => {
                0_u8.encode(out);
                last.encode(out);
            }
            Self::Mismatch { prev, hint, has_lost_entries } => {
                1_u8.encode(out);
                prev.encode(out);
                hint.encode(out);
                has_lost_entries.encode(out);
            }
        }
    }
}

impl Decode for AppendOutcome {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let start = input.clone();
        match u8::decode(input)? {
            0 => Ok(Self::Matched { last: Decode::decode(input)? }),
            1 => Ok(Self::Mismatch {
                prev: Decode::decode(input)?,
                hint: Decode::decode(input)?,
                has_lost_entries: Decode::decode(input)?,
            }),
            _ => Err(start.error("an append outcome (0 or 1)")),
        }
    }
}

impl Encode for RaftMessage {
    fn encode(&self, out: &mut Vec<u8>) {
        VERSION.encode(out);
        kind(&self.body).encode(out);
        self.term.encode(out);
        match &self.body {
            MessageBody::AppendEntries { prev, entries, commit, fully_replicated, round } => {
                prev.encode(out);
                commit.encode(out);
                fully_replicated.encode(out);
                round.encode(out);
                entries.encode(out);
            }
            MessageBody::AppendResponse { outcome, round } => {
                outcome.encode(out);
                round.encode(out);
            }
            MessageBody::Committed { last } | MessageBody::PreVote { last } => last.encode(out),
            MessageBody::Forward { stream, first, commands } => {
                stream.encode(out);
                first.encode(out);
                commands.encode(out);
            }
            MessageBody::ForwardMissing { stream, next } => {
                stream.encode(out);
                next.encode(out);
            }
            MessageBody::PreVoteResponse { granted } | MessageBody::VoteResponse { granted } => {
                granted.encode(out);
            }
            MessageBody::ReadIndex { id } => id.encode(out),
            MessageBody::ReadIndexResponse { id, index } => {
                id.encode(out);
                index.encode(out);
            }
            MessageBody::Records { keyspace, first, offset, bytes } => {
                keyspace.encode(out);
                first.encode(out);
                offset.encode(out);
                bytes.encode(out);
            }
            MessageBody::RecordsWanted { keyspace, first, offset } => {
                keyspace.encode(out);
                first.encode(out);
                offset.encode(out);
            }
            MessageBody::RequestVote { last, is_transfer } => {
                last.encode(out);
                is_transfer.encode(out);
            }
            MessageBody::SnapshotChunk { snapshot, offset, digest, bytes } => {
                snapshot.encode(out);
                offset.encode(out);
                digest.encode(out);
                bytes.encode(out);
            }
            MessageBody::SnapshotResponse { snapshot, next, is_done } => {
                snapshot.encode(out);
                next.encode(out);
                is_done.encode(out);
            }
            MessageBody::TimeoutNow => {}
        }
    }
}

impl Decode for RaftMessage {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let start = input.clone();
        if u8::decode(input)? != VERSION {
            return Err(start.error("a Raft message of version 1"));
        }
        let start = input.clone();
        let kind = u8::decode(input)?;
        let term = Term::decode(input)?;
        let body = match kind {
            1 => {
                let prev = Decode::decode(input)?;
                let commit = LogIndex::decode(input)?;
                let fully_replicated = LogIndex::decode(input)?;
                let round = u64::decode(input)?;
                let entries = decode_list(input, ENTRY_BYTES_MIN)?;
                MessageBody::AppendEntries { prev, entries, commit, fully_replicated, round }
            }
            2 => MessageBody::AppendResponse {
                outcome: Decode::decode(input)?,
                round: Decode::decode(input)?,
            },
            3 => MessageBody::PreVote { last: Decode::decode(input)? },
            4 => MessageBody::PreVoteResponse { granted: Decode::decode(input)? },
            5 => MessageBody::ReadIndex { id: Decode::decode(input)? },
            6 => MessageBody::ReadIndexResponse {
                id: Decode::decode(input)?,
                index: Decode::decode(input)?,
            },
            7 => MessageBody::RequestVote {
                last: Decode::decode(input)?,
                is_transfer: Decode::decode(input)?,
            },
            8 => MessageBody::SnapshotChunk {
                snapshot: Decode::decode(input)?,
                offset: Decode::decode(input)?,
                digest: Decode::decode(input)?,
                bytes: Bytes::decode(input)?,
            },
            9 => MessageBody::SnapshotResponse {
                snapshot: Decode::decode(input)?,
                next: Decode::decode(input)?,
                is_done: Decode::decode(input)?,
            },
            10 => MessageBody::TimeoutNow,
            11 => MessageBody::VoteResponse { granted: Decode::decode(input)? },
            12 => MessageBody::Committed { last: Decode::decode(input)? },
            13 => MessageBody::Forward {
                stream: Decode::decode(input)?,
                first: Decode::decode(input)?,
                commands: decode_list(input, COMMAND_BYTES_MIN)?,
            },
            14 => MessageBody::ForwardMissing {
                stream: Decode::decode(input)?,
                next: Decode::decode(input)?,
            },
            15 => MessageBody::RecordsWanted {
                keyspace: Decode::decode(input)?,
                first: Decode::decode(input)?,
                offset: Decode::decode(input)?,
            },
            16 => MessageBody::Records {
                keyspace: Decode::decode(input)?,
                first: Decode::decode(input)?,
                offset: Decode::decode(input)?,
                bytes: Bytes::decode(input)?,
            },
            _ => return Err(start.error("a kind of Raft message (1 to 16)")),
        };
        Ok(Self { term, body })
    }
}

const fn kind(body: &MessageBody) -> u8 {
    match body {
        MessageBody::AppendEntries { .. } => 1,
        MessageBody::AppendResponse { .. } => 2,
        MessageBody::Committed { .. } => 12,
        MessageBody::Forward { .. } => 13,
        MessageBody::ForwardMissing { .. } => 14,
        MessageBody::PreVote { .. } => 3,
        MessageBody::PreVoteResponse { .. } => 4,
        MessageBody::ReadIndex { .. } => 5,
        MessageBody::ReadIndexResponse { .. } => 6,
        MessageBody::Records { .. } => 16,
        MessageBody::RecordsWanted { .. } => 15,
        MessageBody::RequestVote { .. } => 7,
        MessageBody::SnapshotChunk { .. } => 8,
        MessageBody::SnapshotResponse { .. } => 9,
        MessageBody::TimeoutNow => 10,
        MessageBody::VoteResponse { .. } => 11,
    }
}

/// Decodes a list whose items take at least `bytes_min` bytes each. Items are larger in memory than
/// encoded, so this preallocates no more of them than the message can hold.
fn decode_list<T: Decode>(input: &mut Reader<'_>, bytes_min: usize) -> Result<Vec<T>, DecodeError> {
    let count = u32::decode(input)? as usize;
    let mut items = Vec::with_capacity(count.min(input.remaining() / bytes_min));
    for _ in 0..count {
        items.push(T::decode(input)?);
    }
    Ok(items)
}
