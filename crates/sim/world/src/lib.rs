//! A deterministic, single-threaded simulator of a cluster with its network, disks, clocks and
//! clients.
//!
//! [`run`] executes a [`Script`]. Members run the production code ([`synod_replica::Replica`]) on
//! simulated disks, and an event queue advances time. Choices that the script leaves open, such as
//! a message's delay, derive from the seed and a key for that choice, so editing a script leaves
//! the rest of the run unchanged.
//!
//! The simulator injects only faults that a cluster must tolerate: permanent loss is limited to a
//! minority. [`Observer`]s check the members' behaviour. The simulator itself reports the failures
//! that they cannot see: a panic, an unexplained halt, a healthy disk that is rejected, a busy
//! loop, and a cluster that does not recover.
//!
//! PBFT has a separate simulator in `byzantine`, which shares the clocks, network and scripts.

mod byzantine;
mod clock;
mod disks;
mod drive;
mod keyed_rng;
mod member;
mod network;
mod node;
mod panics;
mod paxos;
mod queue;
mod recorder;
mod run;
mod slab;
mod storage_faults;
mod store;
mod successors;
mod world;
mod zookeeper;

pub use run::{RecordingMode, RunResult, RunStats};
pub use store::message_label;

use synod_record::{ConsensusProtocol, Observer, Script};

/// Runs a script from beginning to end, or to the first violation.
pub fn run(script: &Script, observer: &mut dyn Observer, recording: RecordingMode) -> RunResult {
    match script.protocol {
        ConsensusProtocol::MultiPaxos => {
            world::World::<paxos::multi::MultiPaxosSimNode>::run(script, observer, recording)
        }
        ConsensusProtocol::Paxos => {
            world::World::<paxos::PaxosSimNode>::run(script, observer, recording)
        }
        ConsensusProtocol::Pbft | ConsensusProtocol::PbftStore => byzantine::run(script, recording),
        ConsensusProtocol::Raft => {
            world::World::<store::StoreNode>::run(script, observer, recording)
        }
        ConsensusProtocol::ZooKeeper => {
            world::World::<zookeeper::ZooKeeperNode>::run(script, observer, recording)
        }
    }
}
