//! Generates scripts from seeds.
//!
//! This is swarm testing (Groce et al., ISSTA 2012): each seed first samples its own fault rates
//! and disables whole fault classes. Some runs therefore repeat a single kind of fault, which
//! reaches rare states. With every class enabled, faults would mask each other.
//!
//! Durations are sampled in units of the election timeout, the time scale of consensus. Faults come
//! in episodes with gaps between them, so that the cluster makes progress that the next episode can
//! disrupt.

mod byzantine;
mod copies;
mod episodes;
mod identity;
mod lease_ids;
mod membership;
mod params;
mod timeline;
mod workload;
mod zookeeper;

use synod_record::{ConsensusProtocol, RunMode, Script};

use crate::rng::ScriptRng;
use crate::script_file::VERSION;
use crate::{FaultClass, FaultClasses, Profile};

/// A script generator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Swarm {
    pub profile: Profile,
    /// Initial number of voters. Random if `None`.
    pub members: Option<u32>,
    /// Number of clients. Random if `None`.
    pub clients: Option<u32>,
    /// Number of client calls. Random if `None`.
    pub operations: Option<u32>,
    /// Fault classes that a seed may enable.
    pub faults: FaultClasses,
    /// The classes in `faults` that every seed enables, to find bugs that need several at once.
    pub always: FaultClasses,
}

impl Swarm {
    /// Creates a swarm in which every parameter is random.
    #[must_use]
    pub fn new(profile: Profile) -> Self {
        let faults = FaultClasses::all();
        let always = FaultClasses::none();
        Self { profile, members: None, clients: None, operations: None, faults, always }
    }

    /// Generates the script for `seed`. The same swarm and seed always yield the same script.
    #[must_use]
    pub fn script(&self, seed: u64) -> Script {
        let mut rng = ScriptRng::new(self.profile.rng_seed(seed));
        let config = SeedConfig::generate(self, &mut rng.fork(1));
        if self.profile.is_pbft() {
            return byzantine::script(seed, &config, self.operations, &mut rng);
        }
        let tuning = params::tuning(&config, &mut rng.fork(2));
        let network = params::network(&config, &mut rng.fork(3));
        let disk = params::disk(&config, &mut rng.fork(4));
        let clock = params::clock(&config, &mut rng.fork(5));
        let faults = episodes::faults(&config, &mut rng.fork(6));
        let calls = workload::calls(&config, self.operations, &mut rng.fork(7));
        let (protocol, mode) = match self.profile {
            Profile::Byzantine => (ConsensusProtocol::Pbft, RunMode::Safety),
            Profile::ByzantineStore => (ConsensusProtocol::PbftStore, RunMode::Safety),
            Profile::Liveness => (ConsensusProtocol::Raft, RunMode::Liveness),
            Profile::MultiPaxos => (ConsensusProtocol::MultiPaxos, RunMode::Safety),
            Profile::Paxos => (ConsensusProtocol::Paxos, RunMode::Safety),
            Profile::ZooKeeper => (ConsensusProtocol::ZooKeeper, RunMode::Safety),
            Profile::Copies
            | Profile::Disk
            | Profile::Keyspace
            | Profile::Membership
            | Profile::Safety
            | Profile::Snapshots
            | Profile::Storage
            | Profile::Strangers
            | Profile::Streams => (ConsensusProtocol::Raft, RunMode::Safety),
        };
        let mut script = Script {
            version: VERSION,
            seed,
            protocol,
            mode,
            members: config.members,
            clients: config.clients,
            tuning,
            network,
            disk,
            clock,
            calls,
            faults,
            message_faults: Vec::new(),
            duration_us: config.duration_us,
        };
        if self.profile == Profile::ZooKeeper {
            zookeeper::adapt(&mut script, &mut rng.fork(8));
        }
        script
    }
}

/// The per-seed choices that all parts of a script depend on.
#[derive(Clone, Debug)]
struct SeedConfig {
    profile: Profile,
    members: u32,
    clients: u32,
    /// Other durations are sampled as multiples of this timeout. Under PBFT, it is the view-change
    /// timeout.
    election_timeout_us: u64,
    duration_us: u64,
    /// The time at which clients stop calling; at most `duration_us`.
    workload_end_us: u64,
    /// The enabled fault classes.
    classes: FaultClasses,
    /// Whether clients append records and read them.
    has_streams: bool,
}

impl SeedConfig {
    fn generate(swarm: &Swarm, rng: &mut ScriptRng) -> Self {
        let profile = swarm.profile;
        let drawn_members = match profile {
            Profile::ByzantineStore => rng.weighted(&[(4, 80), (5, 10), (7, 10)]),
            Profile::Byzantine => rng.weighted(&[(4, 58), (5, 5), (6, 5), (7, 32)]),
            Profile::Copies => rng.weighted(&[(3, 65), (4, 10), (5, 25)]),
            Profile::Disk => rng.weighted(&[(1, 12), (2, 4), (3, 54), (4, 5), (5, 25)]),
            Profile::Keyspace => rng.weighted(&[(1, 20), (3, 65), (5, 15)]),
            Profile::Liveness => rng.weighted(&[(3, 40), (4, 8), (5, 44), (6, 3), (7, 5)]),
            Profile::Membership => rng.weighted(&[(1, 10), (2, 12), (3, 48), (4, 10), (5, 20)]),
            Profile::MultiPaxos | Profile::Paxos => {
                rng.weighted(&[(1, 4), (2, 6), (3, 50), (4, 10), (5, 30)])
            }
            Profile::Safety => {
                rng.weighted(&[(1, 5), (2, 5), (3, 38), (4, 7), (5, 37), (6, 3), (7, 5)])
            }
            Profile::Snapshots => rng.weighted(&[(3, 75), (5, 25)]),
            Profile::Storage => rng.weighted(&[(1, 25), (2, 5), (3, 50), (5, 20)]),
            Profile::Strangers => rng.weighted(&[(2, 5), (3, 50), (4, 20), (5, 25)]),
            Profile::Streams => rng.weighted(&[(1, 15), (2, 5), (3, 60), (5, 20)]),
            Profile::ZooKeeper => rng.weighted(&[(1, 5), (3, 75), (5, 20)]),
        };
        let members = swarm.members.or(drawn_members).expect("some weight is not zero").max(1);
        let drawn_clients =
            if rng.percent(50) { rng.uniform_u32(1, 4) } else { rng.uniform_u32(3, 10) };
        let is_paxos = profile == Profile::Paxos;
        // A Paxos decision takes only a few messages, so all faults must fit into a short time.
        let election_timeout_us = if is_paxos {
            rng.log_uniform(10_000, 160_000)
        } else if profile == Profile::ZooKeeper {
            // Faults must outlast sessions, whose timeout is at least four seconds.
            rng.uniform(300_000, 1_000_000)
        } else {
            rng.log_uniform(50_000, 800_000)
        };
        let duration_in_timeouts = match profile {
            Profile::Byzantine => rng.uniform(6, 20),
            Profile::ByzantineStore => rng.uniform(10, 30),
            Profile::Liveness => rng.uniform(12, 40),
            Profile::MultiPaxos | Profile::ZooKeeper => rng.uniform(20, 50),
            Profile::Paxos => rng.uniform(10, 40),
            Profile::Copies
            | Profile::Disk
            | Profile::Keyspace
            | Profile::Membership
            | Profile::Safety
            | Profile::Snapshots
            | Profile::Storage
            | Profile::Strangers
            | Profile::Streams => rng.uniform(25, 90),
        };
        // Sometimes stop the workload early, because new requests could hide a stall.
        let workload_percent = if rng.percent(20) { rng.uniform(50, 90) } else { 100 };
        // Only the Byzantine profiles sample the Byzantine class, so that the random sequence of
        // other profiles is unaffected.
        let is_sampled = |class: &FaultClass| *class != FaultClass::Byzantine || profile.is_pbft();
        let classes = FaultClass::ALL.into_iter().filter(is_sampled).filter(|class| {
            // Sample every class, so that disallowing one does not shift the random sequence.
            let is_drawn = rng.percent(enable_percent(profile, *class));
            (is_drawn || swarm.always.contains(*class)) && swarm.faults.contains(*class)
        });
        let classes = classes.collect();
        // Under PBFT every call goes to all members, and a seed must stay cheap.
        let clients_max = if profile.is_pbft() { 5 } else { u32::MAX };
        let clients = swarm.clients.unwrap_or(drawn_clients.min(clients_max)).max(1);
        let duration_us = election_timeout_us * duration_in_timeouts;
        let workload_end_us = duration_us * workload_percent / 100;
        let has_streams =
            profile == Profile::Streams || profile == Profile::Snapshots && rng.percent(50);
        Self {
            profile,
            members,
            clients,
            election_timeout_us,
            duration_us,
            workload_end_us,
            classes,
            has_streams,
        }
    }

    fn is_enabled(&self, class: FaultClass) -> bool {
        self.classes.contains(class)
    }

    fn initial_members(&self) -> Vec<u32> {
        (1..=self.members).collect()
    }
}

/// Returns the percentage of seeds that enable `class`.
const fn enable_percent(profile: Profile, class: FaultClass) -> u32 {
    use FaultClass as F;
    match (profile, class) {
        (Profile::Byzantine | Profile::ByzantineStore, F::Byzantine) => 94,
        (_, F::Byzantine)
        | (Profile::Byzantine | Profile::ByzantineStore, F::Operator | F::Corruption) => 0,
        (Profile::ByzantineStore, F::Crash) => 80,
        (Profile::ByzantineStore, F::Disk) => 50,
        (Profile::Byzantine | Profile::ByzantineStore, F::Crash | F::Partition) => 50,
        (Profile::Byzantine | Profile::ByzantineStore, F::Membership) => 25,
        (Profile::Byzantine | Profile::ByzantineStore, _) => 30,
        (Profile::Copies, F::Membership) => 100,
        (Profile::Copies, F::Crash) => 80,
        (Profile::Copies, F::Disk | F::Operator | F::Partition | F::Corruption) => 40,
        (Profile::Copies, _) => 20,
        (Profile::Disk, F::Crash) => 92,
        (Profile::Disk, F::Corruption) => 60,
        (Profile::Disk, F::Disk) => 70,
        (Profile::Disk, F::Membership) => 8,
        (Profile::Disk, F::Operator) => 50,
        (Profile::Disk, _) => 25,
        (Profile::Keyspace, F::Crash | F::Operator) => 45,
        (Profile::Keyspace, F::Membership | F::Corruption) => 8,
        (Profile::Keyspace, _) => 25,
        (Profile::Liveness, F::Membership | F::Corruption) => 12,
        (Profile::Liveness, F::Links | F::Partition) => 60,
        (Profile::Liveness, F::Crash | F::Operator | F::Pause) => 45,
        (Profile::Liveness, _) => 30,
        (Profile::Membership, F::Membership) => 100,
        (Profile::Membership, F::Operator) => 65,
        (Profile::Membership, F::Crash | F::Partition) => 55,
        (Profile::Membership, F::Disk | F::Corruption) => 12,
        (Profile::Membership, _) => 30,
        (Profile::MultiPaxos | Profile::Paxos, F::Crash | F::Loss) => 75,
        (Profile::MultiPaxos | Profile::Paxos, F::Clock | F::Disk) => 30,
        (
            Profile::MultiPaxos | Profile::Paxos,
            F::Duplicate | F::Links | F::Partition | F::Pause,
        ) => 45,
        (Profile::MultiPaxos | Profile::Paxos, F::Membership | F::Operator | F::Corruption) => 0,
        (Profile::Safety, F::Crash) => 65,
        (Profile::Safety, F::Partition) => 60,
        (Profile::Safety, F::Operator) => 50,
        (Profile::Safety, F::Disk | F::Duplicate | F::Links | F::Loss | F::Pause) => 40,
        (Profile::Safety, F::Clock) => 25,
        (Profile::Safety, F::Membership | F::Corruption) => 12,
        (Profile::Snapshots, F::Loss) => 100,
        (Profile::Snapshots, F::Crash | F::Operator | F::Partition) => 80,
        (Profile::Snapshots, F::Disk | F::Corruption) => 12,
        (Profile::Snapshots, _) => 25,
        (Profile::Storage, F::Crash | F::Disk) => 92,
        (Profile::Storage, F::Operator | F::Corruption) => 50,
        (Profile::Storage, F::Membership) => 8,
        (Profile::Storage, _) => 15,
        (Profile::Strangers, F::Membership) => 100,
        (Profile::Strangers, F::Crash | F::Partition) => 45,
        (Profile::Strangers, F::Disk | F::Corruption) => 0,
        (Profile::Strangers, _) => 25,
        (Profile::Streams, F::Operator) => 85,
        (Profile::Streams, F::Crash) => 75,
        (Profile::Streams, F::Disk | F::Partition) => 45,
        (Profile::Streams, F::Membership | F::Corruption) => 20,
        (Profile::Streams, _) => 30,
        (Profile::ZooKeeper, F::Operator | F::Partition) => 65,
        (Profile::ZooKeeper, F::Crash | F::Links) => 45,
        (Profile::ZooKeeper, F::Disk | F::Membership | F::Corruption) => 12,
        (Profile::ZooKeeper, _) => 25,
    }
}

#[cfg(test)]
mod tests;
