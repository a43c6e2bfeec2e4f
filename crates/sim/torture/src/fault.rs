//! The faults that the nemesis injects, one per module.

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

use crate::cluster::ProcessCluster;
use crate::consensus::ConsensusProtocol;
use crate::disk::SmallDisk;
use crate::history::RunClock;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum ClusterFault {
    /// Wall clocks jump, by seconds or days.
    Clock,
    /// Two members join at once, and are removed again.
    Crowd,
    /// A member's outgoing packets are delayed.
    Delay,
    /// A member's disk is full.
    DiskFull,
    /// A sync of a member's disk fails, and later its machine restarts.
    FailedSync,
    /// SIGKILL: a member, the leader, or all at once.
    Kill,
    /// A member is removed and replaced by an empty one.
    Membership,
    /// Links between members are cut, in one or both directions.
    Partition,
    /// SIGSTOP: a member is suspended for a few seconds.
    Pause,
    /// All members are restarted gracefully, one at a time.
    Rolling,
    /// A removed member comes back, with its old directory, an edited one or another member's.
    Strangers,
}

impl ClusterFault {
    pub(crate) const SUPPORTED_BY_PBFT: [Self; 5] =
        [Self::Delay, Self::Kill, Self::Partition, Self::Pause, Self::Rolling];

    pub(crate) fn name(self) -> String {
        self.to_possible_value().expect("no variant is hidden").get_name().to_owned()
    }

    /// Returns the reason if this fault cannot be injected into `cluster`.
    pub(crate) fn unsupported_reason(self, cluster: &ProcessCluster) -> Option<&'static str> {
        let env = &cluster.env;
        match self {
            _ if env.consensus == ConsensusProtocol::Pbft
                && !Self::SUPPORTED_BY_PBFT.contains(&self) =>
            {
                Some("supported only under Raft")
            }
            Self::Clock if env.clocks.is_none() => Some("install libfaketime"),
            Self::Delay | Self::Partition if !env.network.can_be_cut() => {
                Some("requires root, or user namespaces, and iproute2")
            }
            Self::DiskFull if env.disk.is_none() => Some("requires root, or user namespaces"),
            Self::FailedSync if !env.disk.as_ref().is_some_and(SmallDisk::can_fail_writes) => {
                Some("requires root and loop devices")
            }
            _ => None,
        }
    }

    /// Injects the fault, keeps it for a while, and heals it.
    pub(crate) async fn inject(self, ctx: &mut FaultContext<'_>) -> anyhow::Result<()> {
        match self {
            Self::Clock => clock::inject(ctx).await,
            Self::Crowd => crowd::inject(ctx).await,
            Self::Delay => delay::inject(ctx).await,
            Self::DiskFull => disk_full::inject(ctx).await,
            Self::FailedSync => failed_sync::inject(ctx).await,
            Self::Kill => kill::inject(ctx).await,
            Self::Membership => membership::inject(ctx).await,
            Self::Partition => partition::inject(ctx).await,
            Self::Pause => pause::inject(ctx).await,
            Self::Rolling => rolling::inject(ctx).await,
            Self::Strangers => strangers::inject(ctx).await,
        }
    }
}

pub(crate) struct FaultContext<'a> {
    pub(crate) cluster: &'a mut ProcessCluster,
    pub(crate) rng: &'a mut Xoshiro256,
    pub(crate) clock: RunClock,
    pub(crate) fault: ClusterFault,
}

impl FaultContext<'_> {
    /// Prints a timestamped line for the current fault.
    fn log(&self, message: &str) {
        let seconds = self.clock.now() as f64 / 1e6;
        println!("{seconds:7.1} s  {:<12}{message}", self.fault.name());
    }

    async fn sleep_random(&mut self, ms: std::ops::Range<u64>) {
        tokio::time::sleep(self.random_duration(ms)).await;
    }

    fn random_duration(&mut self, ms: std::ops::Range<u64>) -> Duration {
        Duration::from_millis(ms.start + self.rng.below(ms.end - ms.start))
    }

    fn random_member(&mut self) -> usize {
        usize::try_from(self.rng.below(self.cluster.env.member_count as u64))
            .expect("index fits usize")
    }

    /// Picks the leader half of the time, and a random member otherwise.
    async fn pick_victim(&mut self) -> usize {
        let index = self.random_member();
        match self.rng.below(2) {
            0 => self.cluster.leader().await.unwrap_or(index),
            _ => index,
        }
    }

    fn member_name(&self, index: usize) -> String {
        self.cluster.name(index).to_owned()
    }
}
