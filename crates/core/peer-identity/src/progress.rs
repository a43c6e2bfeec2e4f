//! The measure of progress that rollback detection compares.

use alloc::vec::Vec;
use core::fmt;

use synod_base::{Decode, DecodeError, Encode, LogPosition, Reader, Term};

/// A member's term and log position.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemberProgress {
    pub term: Term,
    pub position: LogPosition,
}

impl MemberProgress {
    /// Returns the progress of a member that has stored this entry, and therefore also its term.
    #[must_use]
    pub const fn from_entry(position: LogPosition) -> Self {
        Self { term: position.term, position }
    }

    /// Returns the higher term and the later position of the two.
    #[must_use]
    pub fn join(self, other: Self) -> Self {
        Self { term: self.term.max(other.term), position: self.position.max(other.position) }
    }

    /// Returns whether neither the term nor the position is behind `other`'s.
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
