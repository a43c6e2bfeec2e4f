//! What is done to the members, one kind a file.

mod clock;
mod crowd;
mod delay;
mod disk_full;
mod failed_sync;
mod kill;
mod membership;
mod partition;
mod pause;
mod rolling;
mod strangers;

use std::time::Duration;

use clap::ValueEnum;
use synod_base::Xoshiro256;

use crate::cluster::Cluster;
use crate::consensus::Consensus;
use crate::disk::Disk;
use crate::history::Clock;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Fault {
    /// Wall clocks jump, by seconds or days.
    Clock,
    /// Two members join at once, and are removed again.
    Crowd,
    /// What a member sends comes late.
    Delay,
    /// A member's disk is full.
    DiskFull,
    /// A sync of a member's disk fails, and later its machine restarts.
    FailedSync,
    /// SIGKILL: a member, the leader, or all at once.
    Kill,
    /// A member is removed for good, and an empty one takes its place.
    Membership,
    /// Members don't hear each other, in both directions or in one.
    Partition,
    /// SIGSTOP: a member stands still for seconds and does not know it.
    Pause,
    /// All members are restarted in order, one after the other.
    Rolling,
    /// A removed member comes back, with its old directory, an edited one or another member's.
    Strangers,
}

impl Fault {
    /// The faults that are tried under PBFT.
    pub(crate) const OF_PBFT: [Self; 5] =
        [Self::Delay, Self::Kill, Self::Partition, Self::Pause, Self::Rolling];

    pub(crate) fn name(self) -> String {
        self.to_possible_value().expect("none is hidden").get_name().to_owned()
    }

    /// Why this fault can't be had here.
    pub(crate) fn obstacle(self, cluster: &Cluster) -> Option<&'static str> {
        let ground = &cluster.ground;
        match self {
            _ if ground.consensus == Consensus::Pbft && !Self::OF_PBFT.contains(&self) => {
                Some("they are tried only under Raft")
            }
            Self::Clock if ground.clocks.is_none() => Some("install libfaketime"),
            Self::Delay | Self::Partition if !ground.network.can_be_cut() => {
                Some("it takes root, or user namespaces, and iproute2")
            }
            Self::DiskFull if ground.disk.is_none() => Some("it takes root, or user namespaces"),
            Self::FailedSync if !ground.disk.as_ref().is_some_and(Disk::can_fail) => {
                Some("it takes root and loop devices")
            }
            _ => None,
        }
    }

    /// Strikes, holds on for a while, and lets go.
    pub(crate) async fn strike(self, scene: &mut Scene<'_>) -> anyhow::Result<()> {
        match self {
            Self::Clock => clock::strike(scene).await,
            Self::Crowd => crowd::strike(scene).await,
            Self::Delay => delay::strike(scene).await,
            Self::DiskFull => disk_full::strike(scene).await,
            Self::FailedSync => failed_sync::strike(scene).await,
            Self::Kill => kill::strike(scene).await,
            Self::Membership => membership::strike(scene).await,
            Self::Partition => partition::strike(scene).await,
            Self::Pause => pause::strike(scene).await,
            Self::Rolling => rolling::strike(scene).await,
            Self::Strangers => strangers::strike(scene).await,
        }
    }
}

/// What a fault works with.
pub(crate) struct Scene<'a> {
    pub(crate) cluster: &'a mut Cluster,
    pub(crate) dice: &'a mut Xoshiro256,
    pub(crate) clock: Clock,
    pub(crate) fault: Fault,
}

impl Scene<'_> {
    /// Prints the fault's line.
    fn tell(&self, what: &str) {
        let at = self.clock.now() as f64 / 1e6;
        println!("{at:7.1} s  {:<12}{what}", self.fault.name());
    }

    /// Lets a while pass.
    async fn hold(&mut self, ms: std::ops::Range<u64>) {
        tokio::time::sleep(self.some(ms)).await;
    }

    fn some(&mut self, ms: std::ops::Range<u64>) -> Duration {
        Duration::from_millis(ms.start + self.dice.below(ms.end - ms.start))
    }

    fn place(&mut self) -> usize {
        usize::try_from(self.dice.below(self.cluster.ground.places as u64)).expect("places are few")
    }

    /// One member; every other time the one that leads.
    async fn victim(&mut self) -> usize {
        let place = self.place();
        match self.dice.below(2) {
            0 => self.cluster.leader().await.unwrap_or(place),
            _ => place,
        }
    }

    fn name(&self, place: usize) -> String {
        self.cluster.name(place).to_owned()
    }
}
