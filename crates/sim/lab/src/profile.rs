//! Profiles, which focus a range of seeds on one kind of failure.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// The focus of a range of seeds. The same seed yields a different script in each profile.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Profile {
    /// PBFT, with up to f Byzantine members.
    Byzantine,
    /// Like `Byzantine`, with whole members: their files, store calls, leases and snapshots.
    ByzantineStore,
    /// Members that are rolled back to old copies of their directories or are cloned, and new
    /// clusters bootstrapped from them.
    Copies,
    /// Power loss, disk errors and corruption, with tiny segments and snapshots.
    Disk,
    /// Keyspace features beyond single keys: spans, historical reads and reused lease ids.
    Keyspace,
    /// Faults outside one quorum are permanent, and that quorum must make progress.
    Liveness,
    /// Members join as learners, leave, are replaced by joint consensus, and lose their disks.
    Membership,
    /// A log on Multi-Paxos.
    MultiPaxos,
    /// Single-decree Paxos.
    Paxos,
    /// A mix of faults, mostly in the network.
    Safety,
    /// Members fall behind and need snapshots, whose chunks are corrupted in transit.
    Snapshots,
    /// Realistic storage faults: failed syncs whose bytes stay cached, unreadable sectors, slow
    /// syncs, a full disk at any step, and power loss during the first start.
    Storage,
    /// Members that return after being removed, edited or wiped.
    Strangers,
    /// Stream appends and reads while members lose power, fall behind and are replaced.
    Streams,
    /// Sessions, watches and locks of ZooKeeper clients, on the front of each member.
    #[serde(rename = "zookeeper")]
    ZooKeeper,
}

impl Profile {
    pub const ALL: [Self; 15] = [
        Self::Byzantine,
        Self::ByzantineStore,
        Self::Copies,
        Self::Disk,
        Self::Keyspace,
        Self::Liveness,
        Self::Membership,
        Self::MultiPaxos,
        Self::Paxos,
        Self::Safety,
        Self::Snapshots,
        Self::Storage,
        Self::Strangers,
        Self::Streams,
        Self::ZooKeeper,
    ];

    /// Returns the name used on the command line and in files.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Byzantine => "byzantine",
            Self::ByzantineStore => "byzantine-store",
            Self::Copies => "copies",
            Self::Disk => "disk",
            Self::Keyspace => "keyspace",
            Self::Liveness => "liveness",
            Self::Membership => "membership",
            Self::MultiPaxos => "multi-paxos",
            Self::Paxos => "paxos",
            Self::Safety => "safety",
            Self::Snapshots => "snapshots",
            Self::Storage => "storage",
            Self::Strangers => "strangers",
            Self::Streams => "streams",
            Self::ZooKeeper => "zookeeper",
        }
    }

    /// Returns whether the profile runs Paxos or Multi-Paxos.
    pub(crate) const fn is_paxos(self) -> bool {
        matches!(self, Self::MultiPaxos | Self::Paxos)
    }

    #[must_use]
    pub const fn is_pbft(self) -> bool {
        matches!(self, Self::Byzantine | Self::ByzantineStore)
    }

    /// Returns the RNG seed for `seed` in this profile. The offsets must never change, or pinned
    /// seeds would yield different scripts.
    pub(crate) const fn rng_seed(self, seed: u64) -> u64 {
        let offset = match self {
            Self::Byzantine => 3 << 56,
            Self::ByzantineStore => 8 << 56,
            Self::Copies => 4 << 56,
            Self::Disk => 0,
            Self::Keyspace => 1 << 56,
            Self::Liveness => 1,
            Self::Membership => 2,
            Self::MultiPaxos => 8 << 56,
            Self::Paxos => 3,
            Self::Safety => 4,
            Self::Snapshots => 2 << 56,
            Self::Storage => 5,
            Self::Strangers => 6,
            Self::Streams => 7,
            Self::ZooKeeper => 9 << 56,
        };
        seed.wrapping_mul(8).wrapping_add(offset)
    }
}

impl fmt::Display for Profile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "unknown profile {0:?}; the profiles are byzantine, byzantine-store, copies, disk, keyspace, \
     liveness, membership, multi-paxos, paxos, safety, snapshots, storage, strangers, streams and \
     zookeeper"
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
