//! Log entries.

use alloc::vec::Vec;

use synod_base::{Bytes, Decode, DecodeError, Encode, LogIndex, LogPosition, Reader, Term};

use crate::{Membership, RaftToken};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEntry {
    pub position: LogPosition,
    pub payload: EntryPayload,
}

/// A command for the state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftCommand {
    /// Lets the proposing member recognize the command. Zero if no caller waits for it.
    pub token: RaftToken,
    pub bytes: Bytes,
}

/// The content of a log entry. The log and peer messages use the same encoding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EntryPayload {
    /// A command for the state machine.
    Command(RaftCommand),
    /// A new membership, effective as soon as it is appended (Raft §6).
    Membership(Membership),
    /// The empty first entry of a new leader (Raft §8).
    Noop,
}

impl LogEntry {
    #[must_use]
    pub const fn index(&self) -> LogIndex {
        self.position.index
    }

    #[must_use]
    pub const fn term(&self) -> Term {
        self.position.term
    }
}

impl EntryPayload {
    /// Returns the approximate encoded size in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        match self {
            Self::Command(command) => command.bytes.len() + 16,
            Self::Membership(membership) => membership.members().count() * 8 + 16,
            Self::Noop => 8,
        }
    }
}

impl Encode for EntryPayload {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Command(RaftCommand { token, bytes }) => {
                0u8.encode(out);
                token.get().encode(out);
                out.extend_from_slice(bytes);
            }
            Self::Membership(membership) => {
                1u8.encode(out);
                membership.encode(out);
            }
            Self::Noop => 2u8.encode(out),
        }
    }
}

/// A command has no length prefix, so it consumes the rest of the input.
impl Decode for EntryPayload {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let start = input.clone();
        match u8::decode(input)? {
            0 => {
                let token = RaftToken::new(u64::decode(input)?);
                let bytes = Bytes::from(input.take(input.remaining())?);
                Ok(Self::Command(RaftCommand { token, bytes }))
            }
            1 => Membership::decode(input).map(Self::Membership),
            2 => Ok(Self::Noop),
            _ => Err(start.error("the kind of an entry")),
        }
    }
}
