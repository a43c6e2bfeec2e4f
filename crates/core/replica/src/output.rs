//! What a replica wants done: the machine's outputs, with Raft's messages among them.

use alloc::vec::Vec;

use synod_raft::RaftMessage;

/// Something to do.
pub type ReplicaOutput = synod_machine::MachineOutput<RaftMessage>;

/// What a step wants done, in order.
pub type ReplicaOutputs = Vec<ReplicaOutput>;

pub(crate) type ReplicaMachine = synod_machine::Machine<RaftMessage>;
