//! Log positions and hard state, shared by the write-ahead log and the consensus protocols.

use alloc::vec::Vec;
use core::fmt;

use crate::{Decode, DecodeError, Encode, LogIndex, MemberId, Reader, Term};

/// The term and index of a log entry. Ordered by term, then by index, which is Raft's "up to date"
/// rule (Raft §5.4.1).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogPosition {
    /// The term in which the entry was created.
    pub term: Term,
    pub index: LogIndex,
}

impl LogPosition {
    /// The position before the first entry.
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

/// The state that a member must persist in addition to its log (Raft §5.1, figure 2).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    /// The latest term that the member has seen.
    pub term: Term,
    /// The candidate that the member voted for in `term`.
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
