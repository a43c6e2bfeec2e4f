//! What a log and a protocol core tell each other: a place in the log, and term and vote.

use alloc::vec::Vec;
use core::fmt;

use crate::{Decode, DecodeError, Encode, LogIndex, MemberId, Reader, Term};

/// An entry's place and the term that made it. Positions compare as Raft's "up to date" does: by
/// term first, then by index (Raft §5.4.1).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogPosition {
    /// The term that made the entry.
    pub term: Term,
    /// The entry's index.
    pub index: LogIndex,
}

impl LogPosition {
    /// The place before the first entry.
    pub const ZERO: Self = Self { term: Term::ZERO, index: LogIndex::ZERO };

    #[must_use]
    pub const fn new(term: Term, index: LogIndex) -> Self {
        Self { term, index }
    }
}

impl fmt::Display for LogPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.index, self.term)
    }
}

impl Encode for LogPosition {
    fn encode(&self, out: &mut Vec<u8>) {
        self.term.encode(out);
        self.index.encode(out);
    }
}

impl Decode for LogPosition {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self { term: Term::decode(input)?, index: LogIndex::decode(input)? })
    }
}

/// What a member must never forget besides its entries (Raft §5.1, figure 2).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    /// The newest term that it has seen.
    pub term: Term,
    /// Whom it voted for in that term.
    pub vote: Option<MemberId>,
}

impl Encode for HardState {
    fn encode(&self, out: &mut Vec<u8>) {
        self.term.encode(out);
        self.vote.encode(out);
    }
}

impl Decode for HardState {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self { term: Term::decode(input)?, vote: Option::decode(input)? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn orders_by_term_then_index() {
        let long = LogPosition::new(Term::new(1), LogIndex::new(9));
        let new = LogPosition::new(Term::new(2), LogIndex::new(3));
        assert!(new > long);
        assert!(long > LogPosition::new(Term::new(1), LogIndex::new(8)));
    }
}
