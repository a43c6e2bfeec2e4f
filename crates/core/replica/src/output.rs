//! Outputs of a replica: the state machine's outputs, with Raft as the message type.

use alloc::vec::Vec;

use synod_raft::RaftMessage;

/// An action for the caller to perform.
pub type ReplicaOutput = synod_machine::MachineOutput<RaftMessage>;

/// The outputs of one step, in execution order.
pub type ReplicaOutputs = Vec<ReplicaOutput>;

pub(crate) type ReplicaMachine = synod_machine::Machine<RaftMessage>;
