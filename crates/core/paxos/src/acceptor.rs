//! The acceptor, which holds the protocol's persistent state.

use alloc::vec::Vec;
use core::fmt;

use synod_base::{Bytes, Decode, DecodeError, Encode, MemberId, Reader};

/// The number of an attempt to get a value chosen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ballot {
    /// Increases with each attempt.
    pub round: u64,
    /// The proposer, which makes the ballot unique.
    pub member: MemberId,
}

impl fmt::Display for Ballot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.round, self.member.get())
    }
}

/// The state that an acceptor must persist.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AcceptorState {
    /// The highest promised ballot. Lower ballots are rejected.
    pub promised: Ballot,
    /// The last accepted value and its ballot.
    pub accepted: Option<(Ballot, Bytes)>,
}

impl AcceptorState {
    /// Promises a ballot, unless a larger one was promised.
    pub(crate) fn promise(&mut self, ballot: Ballot) -> bool {
        let is_allowed = ballot >= self.promised;
        if is_allowed {
            self.promised = ballot;
        }
        is_allowed
    }

    /// Accepts a value, unless a larger ballot was promised.
    pub(crate) fn accept(&mut self, ballot: Ballot, value: Bytes) -> bool {
        let is_allowed = ballot >= self.promised;
        if is_allowed {
            self.promised = ballot;
            self.accepted = Some((ballot, value));
        }
        is_allowed
    }
}

impl Encode for Ballot {
    fn encode(&self, out: &mut Vec<u8>) {
        self.round.encode(out);
        self.member.encode(out);
    }
}

impl Decode for Ballot {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self { round: u64::decode(input)?, member: MemberId::decode(input)? })
    }
}

impl Encode for AcceptorState {
    fn encode(&self, out: &mut Vec<u8>) {
        self.promised.encode(out);
        self.accepted.is_some().encode(out);
        if let Some((ballot, value)) = &self.accepted {
            ballot.encode(out);
            value.encode(out);
        }
    }
}

impl Decode for AcceptorState {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let promised = Ballot::decode(input)?;
        let accepted = if bool::decode(input)? {
            Some((Ballot::decode(input)?, Bytes::decode(input)?))
        } else {
            None
        };
        Ok(Self { promised, accepted })
    }
}
