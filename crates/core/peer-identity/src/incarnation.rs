//! Incarnations, and the tombstones that replace them when a member is excluded.

use synod_base::{Decode, DecodeError, Encode, Reader};

/// The random identity of a member's data directory. A replaced disk starts a new incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Incarnation(u64);

/// The reason why a member no longer belongs to its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExclusionReason {
    /// A membership change removed the member.
    Removed,
    /// The member returned without its votes and acknowledged entries.
    Replaced,
}

impl Incarnation {
    /// The tombstone of a member that lost its data.
    const LOST: Self = Self(0);
    /// The tombstone of a removed member.
    const REMOVED: Self = Self(1);

    /// Wraps a stored or received value, which may be a tombstone.
    #[must_use]
    pub const fn new(number: u64) -> Self {
        Self(number)
    }

    /// Creates an incarnation from a random number, avoiding the tombstone values.
    #[must_use]
    pub const fn from_random(random: u64) -> Self {
        Self(if random > Self::REMOVED.0 { random } else { random + 2 })
    }

    #[must_use]
    pub const fn get(self) -> u64 {
        self.0
    }

    /// Returns the value that is stored for a member excluded for `reason`.
    #[must_use]
    pub const fn tombstone(reason: ExclusionReason) -> Self {
        match reason {
            ExclusionReason::Removed => Self::REMOVED,
            ExclusionReason::Replaced => Self::LOST,
        }
    }

    /// Returns the reason for the exclusion if this is a tombstone.
    #[must_use]
    pub const fn exclusion(self) -> Option<ExclusionReason> {
        match self {
            Self::LOST => Some(ExclusionReason::Replaced),
            Self::REMOVED => Some(ExclusionReason::Removed),
            _ => None,
        }
    }

    /// Returns the reason for rejecting a peer that is recorded with this incarnation but presents
    /// another.
    pub(crate) fn mismatch_reason(self) -> ExclusionReason {
        if self == Self::REMOVED { ExclusionReason::Removed } else { ExclusionReason::Replaced }
    }
}

impl Encode for Incarnation {
    fn encode(&self, out: &mut alloc::vec::Vec<u8>) {
        self.0.encode(out);
    }
}

impl Decode for Incarnation {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        u64::decode(input).map(Self)
    }
}
