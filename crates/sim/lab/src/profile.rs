//! Profiles: what a range of seeds is after.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// What a range of seeds is after. The same seed means another script in another profile.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Profile {
    /// PBFT, with as many lying members as it must bear.
    Byzantine,
    /// Members that get old copies of their directories back or are cloned, and clusters that begin anew from them.
    Copies,
    /// Losing power, failing and rotting disks, tiny segments and snapshots.
    Disk,
    /// What the keyspace offers beyond single keys: spans, earlier revisions, lease ids that are used again.
    Keyspace,
    /// Everything but a quorum stays broken: the quorum must make progress.
    Liveness,
    /// Members come and go, join as learners, are replaced jointly, lose their disks.
    Membership,
    /// Single-decree Paxos.
    Paxos,
    /// A bit of everything, mostly the network.
    Safety,
    /// Members fall behind and need snapshots, whose chunks are damaged on the way.
    Snapshots,
    /// Disks as kernels and machines really have them: bytes of failed syncs that pass for written,
    /// sectors that can't be read, slow syncs, no room at any step, power cuts in the very first start.
    Storage,
    /// Members that come back as others than they were: removed, edited, or without their data.
    Strangers,
    /// Records of streams: appended and read back while members lose power, fall behind and are replaced.
    Streams,
}

impl Profile {
    pub const ALL: [Self; 12] = [
        Self::Byzantine,
        Self::Copies,
        Self::Disk,
        Self::Keyspace,
        Self::Liveness,
        Self::Membership,
        Self::Paxos,
        Self::Safety,
        Self::Snapshots,
        Self::Storage,
        Self::Strangers,
        Self::Streams,
    ];

    /// As it is written on command lines and in files.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Byzantine => "byzantine",
            Self::Copies => "copies",
            Self::Disk => "disk",
            Self::Keyspace => "keyspace",
            Self::Liveness => "liveness",
            Self::Membership => "membership",
            Self::Paxos => "paxos",
            Self::Safety => "safety",
            Self::Snapshots => "snapshots",
            Self::Storage => "storage",
            Self::Strangers => "strangers",
            Self::Streams => "streams",
        }
    }

    /// What the dice of a seed begin with. These numbers never change, or pinned seeds would mean other scripts.
    pub(crate) const fn rng_seed(self, seed: u64) -> u64 {
        let offset = match self {
            Self::Byzantine => 3 << 56,
            Self::Copies => 4 << 56,
            Self::Disk => 0,
            Self::Keyspace => 1 << 56,
            Self::Liveness => 1,
            Self::Membership => 2,
            Self::Paxos => 3,
            Self::Safety => 4,
            Self::Snapshots => 2 << 56,
            Self::Storage => 5,
            Self::Strangers => 6,
            Self::Streams => 7,
        };
        seed.wrapping_mul(8).wrapping_add(offset)
    }
}

impl fmt::Display for Profile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// There is no such profile.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "no profile is called {0:?}; there are byzantine, copies, disk, keyspace, liveness, \
     membership, paxos, safety, snapshots, storage, strangers and streams"
)]
pub struct ParseProfileError(String);

impl FromStr for Profile {
    type Err = ParseProfileError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let found = Self::ALL.into_iter().find(|profile| profile.name() == text);
        found.ok_or_else(|| ParseProfileError(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_round_trip() {
        for profile in Profile::ALL {
            assert_eq!(profile.to_string().parse(), Ok(profile));
        }
        assert!("gremlins".parse::<Profile>().is_err());
    }
}
