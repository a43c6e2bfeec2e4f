//! One life of a member, and how it ends.

use synod_base::{Decode, DecodeError, Encode, Reader};

/// One life of a member: as long as that of its data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Incarnation(u64);

/// Why a member is none any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExclusionReason {
    /// The cluster goes on without it.
    Removed,
    /// It has come back without what it had promised.
    Replaced,
}

impl Incarnation {
    /// Stands in the place of a member's own once its data is known to be lost.
    const LOST: Self = Self(0);
    /// Stands in the place of a removed member's.
    const REMOVED: Self = Self(1);

    /// The one with this number, as it was written down or sent.
    #[must_use]
    pub const fn new(number: u64) -> Self {
        Self(number)
    }

    /// A new life, from a random number.
    #[must_use]
    pub const fn from_random(random: u64) -> Self {
        Self(if random > Self::REMOVED.0 { random } else { random + 2 })
    }

    #[must_use]
    pub const fn get(self) -> u64 {
        self.0
    }

    /// What stands in the place of an incarnation that has ended so.
    #[must_use]
    pub const fn tombstone(reason: ExclusionReason) -> Self {
        match reason {
            ExclusionReason::Removed => Self::REMOVED,
            ExclusionReason::Replaced => Self::LOST,
        }
    }

    /// How it ended, if it did.
    #[must_use]
    pub const fn exclusion(self) -> Option<ExclusionReason> {
        match self {
            Self::LOST => Some(ExclusionReason::Replaced),
            Self::REMOVED => Some(ExclusionReason::Removed),
            _ => None,
        }
    }

    /// Why one that is known by this incarnation and comes with another is refused.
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
