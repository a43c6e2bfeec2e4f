//! Log entries.

use alloc::vec::Vec;

use synod_base::{Bytes, Decode, DecodeError, Encode, LogIndex, LogPosition, Reader, Term};

use crate::{Membership, RaftToken};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEntry {
    /// Its place, and the term that made it.
    pub position: LogPosition,
    pub payload: EntryPayload,
}

/// A command for the state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftCommand {
    /// By it the member that proposed the command knows it again; zero when nobody waits for it.
    pub token: RaftToken,
    pub bytes: Bytes,
}

/// What an entry says. The canonical bytes are those of the log and of peer messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EntryPayload {
    /// A command for the state machine.
    Command(RaftCommand),
    /// Who belongs to the cluster from here on, effective as soon as it is appended (Raft §6).
    Membership(Membership),
    /// Nothing: a new leader's first entry (Raft §8).
    Noop,
}

impl LogEntry {
    #[must_use]
    pub const fn index(&self) -> LogIndex {
        self.position.index
    }

    /// The term that made it.
    #[must_use]
    pub const fn term(&self) -> Term {
        self.position.term
    }
}

impl EntryPayload {
    /// Bytes that it takes in the log and on the wire, roughly.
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

/// A payload fills its input: a command has no length of its own.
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
