//! How far a member has come.

use alloc::vec::Vec;
use core::fmt;

use synod_base::{Decode, DecodeError, Encode, LogPosition, Reader, Term};

/// A term, and a position in the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemberProgress {
    pub term: Term,
    pub position: LogPosition,
}

impl MemberProgress {
    /// A disk that holds an entry also holds the entry's term.
    #[must_use]
    pub const fn from_entry(position: LogPosition) -> Self {
        Self { term: position.term, position }
    }

    /// The higher term and the later position of both.
    #[must_use]
    pub fn join(self, other: Self) -> Self {
        Self { term: self.term.max(other.term), position: self.position.max(other.position) }
    }

    /// Whether neither the term nor the position is behind `other`'s.
    #[must_use]
    pub fn covers(self, other: Self) -> bool {
        self.join(other) == self
    }
}

impl fmt::Display for MemberProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "term {}, entry {}", self.term, self.position)
    }
}

impl Encode for MemberProgress {
    fn encode(&self, out: &mut Vec<u8>) {
        (self.term, self.position).encode(out);
    }
}

impl Decode for MemberProgress {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self { term: Decode::decode(input)?, position: Decode::decode(input)? })
    }
}
