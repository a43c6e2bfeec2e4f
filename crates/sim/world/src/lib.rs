//! The deterministic world: a whole cluster with its network, disks, clocks and clients in one
//! thread, decided by one script.
//!
//! [`run`] plays a [`Script`]. Members are the production code
//! ([`synod_replica::Replica`]), opened from simulated disks; all that surrounds them is here. Time
//! is a queue of happenings. What the script leaves open, such as each message's delay, follows
//! from the script's seed and the name of the thing, so that a script can be edited without
//! changing the rest of the run.
//!
//! The world carries faults out, but never more than a cluster must bear: what is lost for good
//! stays within a minority. It looks at members only from outside; what they may not do is for the
//! [`Observer`]s to say. By itself it reports what nobody else can see: a
//! panic, a halt without cause, a refused disk that is well, a loop that never rests, and a cluster
//! that does not recover.
//!
//! PBFT has a world of its own in `byzantine`, with the same time, network and scripts.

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

pub use run::{RecordingMode, RunResult, RunStats};
pub use store::message_label;

use synod_record::{ConsensusProtocol, Observer, Script};

/// Runs a script from beginning to end, or to the first violation.
pub fn run(script: &Script, observer: &mut dyn Observer, recording: RecordingMode) -> RunResult {
    match script.protocol {
        ConsensusProtocol::Paxos => {
            world::World::<paxos::PaxosSimNode>::run(script, observer, recording)
        }
        ConsensusProtocol::Pbft => byzantine::run(script, recording),
        ConsensusProtocol::Raft => {
            world::World::<store::StoreNode>::run(script, observer, recording)
        }
    }
}
